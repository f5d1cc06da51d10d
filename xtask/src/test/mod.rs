//! `cargo xtask test`: runs test suites by name and reports the result and time of each
//! (`docs/design/builds-and-tests.md#test-suites`).

mod fixtures;
mod install;
mod lint;
mod macos;
mod previous;
mod release;
mod routes;
mod runner;
mod schedule;
mod selection;
mod stores;
mod suites;
mod unit;

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
pub(crate) use fixtures::{Fixture, requirements_of};
use selection::{Long, Selection};
use suites::{Context, Plan, Suite};

use crate::cargo_metadata::Workspace;
use crate::components::{self, DEFAULT_KUBERNETES, Origin, Release};
use crate::requirements::{self, Need};
use crate::scratch::Scratch;
use crate::steps::{self, Steps};
use crate::stopwatch::Stopwatch;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Suites to run, separated by commas.
    #[arg(long = "suite", value_name = "NAME", value_delimiter = ',', default_value = "unit,smoke")]
    suites: Vec<Suite>,
    /// Add the long tests, and repeat faults more often. For `unit`, add the tests that need root.
    #[arg(long)]
    long: bool,
    /// Kubernetes version: 1.35 to 1.38. The hosted and release suites always run the default.
    #[arg(long, default_value = DEFAULT_KUBERNETES, value_name = "VERSION")]
    kubernetes: String,
    #[command(flatten)]
    origin: Origin,
    /// Parts of test names, such as `etcd::`, and options such as --skip, --list and --ignored.
    #[arg(last = true, value_name = "TEST ARGUMENTS")]
    words: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let release = Release::pinned(&arguments.kubernetes)?;
    let long = if arguments.long { Long::Included } else { Long::Excluded };
    let selection = Selection::parse(&arguments.words, long)?;
    let suites: BTreeSet<_> = arguments.suites.iter().copied().collect();

    ensure!(
        selection.options.is_empty() || !suites.contains(&Suite::Release),
        "the release suite does not support {}: use only filters, --skip, --exact and --list",
        selection.options.join(" ")
    );
    if !selection.only_lists {
        check_before_building(&suites, &release, &arguments.origin)?;
    }

    let mut steps = Steps::new(if selection.only_lists { 1 } else { 1 + suites.len() });
    steps.start(steps::BUILD_TESTS);
    let scratch = Scratch::claim()?;
    let workspace = Workspace::read()?;
    let needs_all_suites = [Suite::Chart, Suite::Local, Suite::Hosted, Suite::Release]
        .iter()
        .any(|suite| suites.contains(suite));
    let context = Context {
        release,
        origin: &arguments.origin,
        workspace,
        scratch: scratch.path(),
        selection: &selection,
        needs_all_suites,
    };

    let build_tests = || suites.iter().map(|suite| context.plan(*suite)).collect::<Result<Vec<_>>>();
    // With a filter, only the built tests show whether a control plane is needed.
    let runs_smoke = suites.contains(&Suite::Smoke) && !selection.is_narrowed() && !selection.only_lists;
    let needs_build = runs_smoke && arguments.origin.from_source;
    let build_components = || needs_build.then(|| components::ensure_minimal(&context.release)).transpose();
    let (plans, _) = steps::in_parallel(build_tests, build_components)?;

    let selected: Vec<_> = plans.iter().flat_map(|plan| &plan.tests).collect();
    selection.check(&selected)?;
    ensure!(!plans.iter().all(Plan::is_empty), "no test is selected");

    if selection.only_lists {
        for test in selected {
            println!("{}", test.name);
        }
        return Ok(());
    }

    requirements::ensure(&plans.iter().flat_map(Plan::requirements).collect::<Vec<_>>())?;

    let outcomes = run_suites(&plans, &mut steps, |plan| context.run(plan));
    println!("\n{}", summary(&outcomes));
    let failed: Vec<_> =
        outcomes.iter().filter(|outcome| !outcome.passed).map(|outcome| outcome.name).collect();
    ensure!(failed.is_empty(), "to repeat what failed, run the command with --suite {}", failed.join(","));
    Ok(())
}

/// Checks what xtask cannot install, so that the error does not come after minutes of compiling.
fn check_before_building(suites: &BTreeSet<Suite>, release: &Release, origin: &Origin) -> Result<()> {
    if [Suite::Local, Suite::Hosted, Suite::Release].iter().any(|suite| suites.contains(suite)) {
        requirements::ensure(&[Need::Root])?;
    }
    let needs_go = |suite: &Suite| match suite {
        Suite::Unit | Suite::Lint | Suite::Macos => false,
        Suite::Smoke => origin.from_source,
        _ => true,
    };
    if suites.iter().any(needs_go) {
        requirements::ensure_go(&components::minimum_go(release)?)?;
    }
    Ok(())
}

struct Outcome {
    name: &'static str,
    passed: bool,
    time: String,
}

/// Continues after a failure, so that one run shows every failing suite.
fn run_suites(plans: &[Plan], steps: &mut Steps, run: impl Fn(&Plan) -> Result<()>) -> Vec<Outcome> {
    let run_one = |plan: &Plan| {
        let name = plan.suite.name();
        steps.start(plan.suite.step());
        if plan.is_empty() {
            eprintln!("No test of this suite is selected.");
            return None;
        }
        let stopwatch = Stopwatch::start();
        let result = run(plan).inspect_err(|error| eprintln!("=== {name} failed: {error:#}"));
        Some(Outcome { name, passed: result.is_ok(), time: stopwatch.to_string() })
    };
    plans.iter().filter_map(run_one).collect()
}

fn summary(outcomes: &[Outcome]) -> String {
    let row = |outcome: &Outcome| {
        format!("{:12} {}   {}", outcome.name, if outcome.passed { "passed" } else { "FAILED" }, outcome.time)
    };
    let passed = outcomes.iter().filter(|outcome| outcome.passed).count();
    let total = format!("suites: {passed} passed, {} failed", outcomes.len() - passed);
    outcomes.iter().map(row).chain([total]).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    #[test]
    fn every_suite_runs_in_ci_or_at_night() {
        let read = |file: &str| std::fs::read_to_string(crate::checkout::root().join(file)).unwrap();
        let (ci, nightly) = (read(".ci/run"), read(".github/workflows/nightly.yaml"));
        assert!(ci.contains("xtask test\n"), "CI runs the default suites");

        for suite in Suite::value_variants() {
            let is_run = match suite {
                Suite::Unit | Suite::Smoke => true,
                Suite::Lint | Suite::Chart => ci.contains("--suite lint,chart "),
                Suite::Release => nightly.contains("--suite release\n"),
                Suite::Install => nightly.contains("--suite install\n"),
                Suite::Macos => nightly.contains("--suite macos\n"),
                Suite::Local => nightly.contains("--suite local\n"),
                Suite::Hosted => nightly.contains("--suite hosted\n"),
            };
            assert!(is_run, "{suite:?}");
        }
    }

    #[test]
    fn a_failed_suite_is_counted_and_later_suites_still_run() {
        let test = selection::Test { name: "any".into(), is_long: false };
        let plans = [Suite::Unit, Suite::Smoke].map(|suite| Plan { suite, tests: vec![test.clone()] });

        let outcomes = run_suites(&plans, &mut Steps::new(2), |plan| {
            ensure!(plan.suite != Suite::Unit, "a test failed");
            Ok(())
        });

        let summary = summary(&outcomes);
        assert!(summary.starts_with("unit         FAILED"), "{summary}");
        assert!(summary.ends_with("\nsuites: 1 passed, 1 failed"), "{summary}");
    }
}
