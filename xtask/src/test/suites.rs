//! The test suites, which are named by what they need.
//!
//! The system suites are the top-level modules of one executable, tests/system, which plain
//! `cargo test` skips. There, `#[ignore]` marks long tests. Elsewhere it marks tests that need root.

use std::collections::BTreeMap;
use std::env;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::fixtures::{Fixture, fixtures_of, requirements_of};
use super::runner::{self, Runner};
use super::selection::{self, Long, Selection, Test};
use super::{install, lint, macos, release, stores, unit};
use crate::cargo_metadata::Workspace;
use crate::components::{self, DEFAULT_KUBERNETES, Origin, Release};
use crate::requirements::Need;
use crate::steps::Step;
use crate::{chart, products, program, scratch};

const ROUNDS: &str = "PILOTHOUSE_ROUNDS";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(super) enum Suite {
    /// Unit and property tests, the same as `cargo test`
    Unit,
    /// Formatting, conventions, shellcheck, clippy, rustdoc and licenses
    Lint,
    /// Start, failover and restart of a real control plane
    Smoke,
    /// Helm chart checks without nodes. Needs Go
    Chart,
    /// Control planes on this machine, with faults. Needs root and Go, and for some backup tests
    /// micromamba and npm
    Local,
    /// Control planes in Pods on real nodes. Needs root and Go, and for some tests micromamba
    Hosted,
    /// Each claim of the README's feature list, on real nodes. Needs root, Go and micromamba
    Release,
    /// `cargo install --git` of the last commit, and the release's archive. Needs Go
    Install,
    /// Type check of the command for macOS. Needs micromamba
    Macos,
}

impl Suite {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Unit => "unit",
            Self::Lint => "lint",
            Self::Smoke => "smoke",
            Self::Chart => "chart",
            Self::Local => "local",
            Self::Hosted => "hosted",
            Self::Release => "release",
            Self::Install => "install",
            Self::Macos => "macos",
        }
    }

    /// The other suites run only checks, which no filter selects.
    fn has_tests(self) -> bool {
        !matches!(self, Self::Lint | Self::Install | Self::Macos)
    }

    /// The time is that of the whole suite, without its long tests.
    pub(super) fn step(self) -> Step {
        match self {
            Self::Unit => Step { title: "Run the unit suite", minutes: 3 },
            Self::Lint => Step { title: "Run the lint suite", minutes: 8 },
            Self::Smoke => Step { title: "Run the smoke suite", minutes: 2 },
            Self::Chart => Step { title: "Run the chart suite", minutes: 15 },
            Self::Local => Step { title: "Run the local suite", minutes: 120 },
            Self::Release => Step { title: "Run the release suite", minutes: 110 },
            Self::Hosted => Step { title: "Run the hosted suite", minutes: 150 },
            Self::Install => Step { title: "Run the install suite", minutes: 10 },
            Self::Macos => Step { title: "Run the macos suite", minutes: 4 },
        }
    }
}

/// A suite with its selected tests.
pub(super) struct Plan {
    pub(super) suite: Suite,
    pub(super) tests: Vec<Test>,
}

impl Plan {
    pub(super) fn is_empty(&self) -> bool {
        self.tests.is_empty() && self.suite.has_tests()
    }

    pub(super) fn requirements(&self) -> Vec<Need> {
        match self.suite {
            Suite::Unit if self.tests.iter().any(|test| test.is_long) => vec![Need::Root, Need::Images],
            Suite::Unit | Suite::Macos => Vec::new(),
            Suite::Lint => vec![Need::Shellcheck],
            Suite::Install => vec![Need::Protobuf],
            _ => requirements_of(&fixtures_of(names(&self.tests))),
        }
    }
}

/// The settings that all suites of a run share.
pub(super) struct Context<'a> {
    pub(super) release: Release,
    pub(super) origin: &'a Origin,
    pub(super) workspace: Workspace,
    /// The directory for the temporary files of tests.
    pub(super) scratch: &'a Path,
    pub(super) selection: &'a Selection,
    /// Whether to compile the other system suites too. They take far longer than the smoke suite.
    pub(super) needs_all_suites: bool,
}

impl Context<'_> {
    /// Builds the test executables of a suite, and selects its tests.
    pub(super) fn plan(&self, suite: Suite) -> Result<Plan> {
        if !suite.has_tests() {
            return Ok(Plan { suite, tests: Vec::new() });
        }
        program::run(self.cargo_test(suite).arg("--no-run"))?;

        let list = |options: &[&str]| program::output(self.cargo_test(suite).arg("--").args(options));
        let mut tests = match suite {
            Suite::Release => release::steps(),
            Suite::Unit => {
                let programs = unit::programs(&mut self.cargo_test(suite))?;
                programs.iter().map(unit::Program::tests).collect::<Result<Vec<_>>>()?.concat()
            }
            _ => selection::parse_lists(&list(&["--list"])?, &list(&["--list", "--ignored"])?),
        };

        let module = if suite == Suite::Unit { String::new() } else { format!("{}::", suite.name()) };
        tests.retain(|test| test.name.starts_with(&module) && self.selection.includes(test));
        Ok(Plan { suite, tests })
    }

    pub(super) fn run(&self, plan: &Plan) -> Result<()> {
        match plan.suite {
            Suite::Lint => return lint::run(&self.workspace),
            Suite::Install => return install::run(&self.workspace, &self.release, self.scratch),
            Suite::Macos => return macos::run(&self.workspace),
            Suite::Unit => return self.run_unit(&plan.tests),
            Suite::Release => {
                let prepare = |steps: &[Test]| self.with_fixtures(plan.suite, steps);
                return release::run(&plan.tests, &self.workspace.target_directory, prepare);
            }
            Suite::Chart if !self.selection.is_narrowed() => chart::check()?,
            _ => {}
        }

        // All batches run even if one fails.
        let batches = batches(&plan.tests, &stores::selected(self.selection.long != Long::Excluded));
        let results: Vec<_> = batches.iter().map(|batch| self.run_batch(plan.suite, batch)).collect();
        results.into_iter().collect()
    }

    /// Always selects the whole workspace. Fewer packages would mean other features and a rebuild.
    fn cargo_test(&self, suite: Suite) -> Command {
        let mut command = program::cargo();
        command.args(["test", "--workspace", "--no-fail-fast"]).env(scratch::VARIABLE, self.scratch);
        if suite != Suite::Unit {
            command.args(["--test", "system"]);
            // No other package of the workspace has default features.
            command.args((!self.needs_all_suites).then_some("--no-default-features"));
            if self.selection.long != Long::Excluded {
                command.env(ROUNDS, env::var_os(ROUNDS).unwrap_or_else(|| "full".into()));
            }
        }
        command
    }

    fn run_unit(&self, tests: &[Test]) -> Result<()> {
        let programs = unit::programs(&mut self.cargo_test(Suite::Unit))?;
        unit::run(&programs, tests, &self.selection.options, self.scratch)
    }

    /// Builds what the `tests` need, and returns a `cargo test` command that finds it.
    fn with_fixtures(&self, suite: Suite, tests: &[Test]) -> Result<Command> {
        let default = Release::pinned(DEFAULT_KUBERNETES)?;
        let release = if matches!(suite, Suite::Hosted | Suite::Release) { &default } else { &self.release };
        let mut command = self.cargo_test(suite);
        let fixtures = fixtures_of(names(tests));
        for fixture in &fixtures {
            fixture.provide(&mut command, &self.workspace, release)?;
        }

        if fixtures.contains(&Fixture::DebugBinaries) {
            let downloaded = self.origin.download(&products::debug_command(&self.workspace), release)?;
            self.origin.pass_on(&mut command, downloaded.is_some());
            command.env(
                "PILOTHOUSE_COMPONENTS",
                downloaded.map_or_else(|| components::ensure_minimal(release), Ok)?,
            );
        }
        Ok(command)
    }

    fn run_batch(&self, suite: Suite, batch: &Batch) -> Result<()> {
        let mut command = self.with_fixtures(suite, &batch.tests)?;
        if let Some(store) = &batch.store {
            stores::select(&mut command, store)?;
            eprintln!("\n=== With {store}");
        }

        let options = &self.selection.options;
        // Cargo starts the emulator.
        let is_emulated = fixtures_of(names(&batch.tests)).contains(&Fixture::Emulator);
        if matches!(suite, Suite::Local | Suite::Hosted) && !is_emulated {
            let runner = Runner {
                executable: runner::executable(&mut self.cargo_test(suite))?,
                environment: &command,
                options,
                scratch: self.scratch,
                has_more_rounds: self.selection.long != Long::Excluded || env::var_os(ROUNDS).is_some(),
                cluster_tool: products::static_directory(&self.workspace).join(products::MANAGEMENT_CLUSTER),
            };
            let result = runner.run(&batch.tests);
            let Some(store) = &batch.store else { return result };
            return result.with_context(|| format!("with {store}"));
        }

        // A second control plane on two cores would cause timeouts.
        let defaults = [("--test-threads", "--test-threads=1"), ("--nocapture", "--nocapture")];
        let is_set = |name: &str| options.iter().any(|option| option.starts_with(name));
        command.arg("--").args(options);
        command.args(defaults.iter().filter(|(name, _)| !is_set(name)).map(|(_, default)| default));
        run_exactly(&mut command, &batch.tests)
    }
}

/// The error leaves out the command line, which names every test.
fn run_exactly(command: &mut Command, tests: &[Test]) -> Result<()> {
    command.args(["--include-ignored", "--exact"]).args(names(tests));
    let status = command.status().context("cannot start cargo")?;
    ensure!(status.success(), "tests failed, as listed above");
    Ok(())
}

fn names(tests: &[Test]) -> impl Iterator<Item = &str> {
    tests.iter().map(|test| test.name.as_str())
}

/// Tests that run with the same environment.
struct Batch {
    tests: Vec<Test>,
    store: Option<String>,
}

/// A long test runs only with the first of the `stores`.
fn batches(tests: &[Test], stores: &[String]) -> Vec<Batch> {
    let mut groups: BTreeMap<_, Vec<Test>> = BTreeMap::new();
    for test in tests {
        let fixtures = fixtures_of([test.name.as_str()]);
        let exclusive = fixtures.iter().copied().find(|fixture| fixture.needs_own_process());
        let count = if test.is_long { 1 } else { stores.len() };
        let stores: Vec<_> = if fixtures.contains(&Fixture::EveryStore) {
            stores.iter().take(count).cloned().map(Some).collect()
        } else {
            vec![None]
        };
        for store in stores {
            groups.entry((exclusive, store)).or_default().push(test.clone());
        }
    }
    groups.into_iter().map(|((_, store), tests)| Batch { tests, store }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(tests: &[(&str, bool)]) -> Vec<String> {
        let tests: Vec<_> =
            tests.iter().map(|&(name, is_long)| Test { name: name.into(), is_long }).collect();
        let describe = |batch: Batch| {
            let names: Vec<_> = names(&batch.tests).filter_map(|name| name.rsplit("::").next()).collect();
            format!("{}:{}", batch.store.unwrap_or_default(), names.join(","))
        };
        batches(&tests, &["minio".into(), "seaweedfs".into()]).into_iter().map(describe).collect()
    }

    #[test]
    fn short_store_tests_are_repeated_with_each_store() {
        let tests = [
            ("local::backup::drill::a", false),
            ("local::backup::outages::b", false),
            ("local::backup::outages::c", true),
        ];

        assert_eq!(split(&tests), [":a", "minio:b,c", "seaweedfs:b"]);
    }

    #[test]
    fn other_tests_see_neither_the_emulator_nor_the_previous_servers() {
        let tests = [
            ("hosted::cgroup_v2::a", false),
            ("hosted::older_nodes::b", true),
            ("hosted::readme::c", false),
            ("hosted::upgrade::an_emulated_upgrade", false),
        ];

        assert_eq!(split(&tests), [":b,c", ":an_emulated_upgrade", ":a"]);
    }
}
