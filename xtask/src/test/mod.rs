//! `cargo xtask test`: runs test suites by name and reports the result and time of each (ADR 31).

mod lint;
mod previous;
mod routes;
mod selection;
mod stores;
mod suites;

use anyhow::{Result, ensure};
use clap::builder::{PossibleValue, PossibleValuesParser};
pub(crate) use routes::use_traefik;
pub(crate) use stores::use_minio;
pub(crate) use suites::use_static_binaries;
use suites::{Context, SUITES, Suite};

use crate::components::{DEFAULT_KUBERNETES, Release};
use crate::requirements;
use crate::scratch::Scratch;
use crate::stopwatch::Stopwatch;

const ALL: &str = "all";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Suites to run, separated by commas. The times are for 2 cores and warm caches.
    #[arg(
        long = "suite",
        value_name = "NAME",
        value_delimiter = ',',
        default_value = "unit,smoke",
        value_parser = suite_names(),
    )]
    suites: Vec<String>,
    /// Kubernetes version: 1.35, 1.36 or 1.37. Suites that use nodes always run the newest.
    #[arg(long, default_value = DEFAULT_KUBERNETES, value_name = "VERSION")]
    kubernetes: String,
    /// Arguments for the test binaries, such as part of a test name.
    #[arg(last = true, value_name = "TEST ARGUMENTS")]
    harness_options: Vec<String>,
}

fn suite_names() -> PossibleValuesParser {
    let suites = SUITES.iter().map(|suite| PossibleValue::new(suite.name).help(suite.help));
    PossibleValuesParser::new(suites.chain([PossibleValue::new(ALL).help("Every suite above")]))
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let release = Release::pinned(&arguments.kubernetes)?;
    let suites = select(&arguments.suites);
    requirements::ensure(&suites.iter().flat_map(|suite| suite.needs).copied().collect::<Vec<_>>())?;
    if suites.iter().any(|suite| suite.needs_go) {
        requirements::ensure_go(&release.minimum_go())?;
    }
    let scratch = Scratch::claim()?;
    let context = Context::new(release, scratch.path(), &arguments.harness_options)?;
    let outcomes = run_suites(&suites, |suite| context.run_suite(suite));
    println!("\n{}", summary(&outcomes));
    let failed: Vec<_> =
        outcomes.iter().filter(|outcome| !outcome.passed).map(|outcome| outcome.name).collect();
    ensure!(failed.is_empty(), "to repeat what failed, run: cargo xtask test --suite {}", failed.join(","));
    Ok(())
}

/// The named suites, fastest first.
fn select(names: &[String]) -> Vec<&'static Suite> {
    SUITES.iter().filter(|suite| names.iter().any(|name| name == suite.name || name == ALL)).collect()
}

struct Outcome {
    name: &'static str,
    passed: bool,
    time: String,
}

/// Continues after a failure, so that one run shows every failing suite.
fn run_suites(suites: &[&Suite], run: impl Fn(&Suite) -> Result<()>) -> Vec<Outcome> {
    let run_one = |suite: &&Suite| {
        eprintln!("\n=== {}: {}", suite.name, suite.help);
        let stopwatch = Stopwatch::start();
        let result = run(suite).inspect_err(|error| eprintln!("=== {} failed: {error:#}", suite.name));
        Outcome { name: suite.name, passed: result.is_ok(), time: stopwatch.to_string() }
    };
    suites.iter().map(run_one).collect()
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
    use clap::Parser;

    use super::*;
    use crate::requirements::Need;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        test: Arguments,
    }

    fn selected(line: &[&str]) -> Vec<&'static Suite> {
        select(&Line::try_parse_from([&["test"], line].concat()).unwrap().test.suites)
    }

    fn names(suites: &[&Suite]) -> Vec<&'static str> {
        suites.iter().map(|suite| suite.name).collect()
    }

    #[test]
    fn the_default_suites_need_only_protoc_and_go() {
        let suites = selected(&[]);
        assert_eq!(names(&suites), ["unit", "smoke"]);
        assert!(suites.iter().all(|suite| suite.needs == [Need::Protoc]));
    }

    #[test]
    fn every_suite_runs_in_ci_at_night_or_on_request() {
        let listed = |file: &str, prefix: &str| {
            let text = std::fs::read_to_string(crate::checkout::root().join(file)).unwrap();
            text.lines()
                .find_map(|line| line.trim().strip_prefix(prefix))
                .unwrap()
                .replace(['[', ']', ' '], "")
        };
        let in_ci = listed(".ci/run", "cargo --locked xtask test --suite");
        let at_night = listed(".github/workflows/nightly.yaml", "suite: [");
        let on_request = "cgroup-v2,soak".to_owned();
        let all = [names(&selected(&[])).join(","), in_ci, at_night, on_request].join(",");
        assert_eq!(names(&selected(&["--suite", &all])), names(&selected(&["--suite", ALL])));
    }

    #[test]
    fn suites_run_in_a_fixed_order() {
        assert_eq!(
            names(&selected(&["--suite", "chart,unit", "--suite", "lint"])),
            ["unit", "lint", "chart"]
        );
        assert_eq!(selected(&["--suite", "all"]).len(), SUITES.len());
    }

    #[test]
    fn the_help_of_a_suite_says_whether_it_needs_root_and_go() {
        for suite in &SUITES {
            assert_eq!(suite.help.contains("root"), suite.needs.contains(&Need::Root), "{}", suite.name);
            assert_eq!(suite.help.contains("Go"), suite.needs_go, "{}", suite.name);
        }
    }

    #[test]
    fn a_failed_suite_is_counted_and_later_suites_still_run() {
        let outcomes = run_suites(&selected(&[]), |suite| {
            ensure!(suite.name != "unit", "a test failed");
            Ok(())
        });
        let summary = summary(&outcomes);
        assert!(summary.starts_with("unit         FAILED"), "{summary}");
        assert!(summary.ends_with("\nsuites: 1 passed, 1 failed"), "{summary}");
    }
}
