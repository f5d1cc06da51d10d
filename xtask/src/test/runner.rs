//! Runs each test of `local` and `hosted` in its own process, and prints its result and time.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};

use super::schedule::{Group, group_of};
use crate::stopwatch::Stopwatch;
use crate::{checkout, program};

/// The number of parallel tests. They wait most of the time, so this is more than two cores suggest.
const PARALLEL: usize = 3;
const THREADS: &str = "--test-threads=";
/// The state directory of the shared cluster. Without it, every test starts a cluster.
const SHARED_CLUSTER: &str = "PILOTHOUSE_SHARED_CLUSTER";
/// Arguments of unshare(1). In one network, a test could take the ports of another test's stopped
/// control plane.
const ISOLATED: [&str; 6] = ["--net", "--mount", "sh", "-ec", r#"ip link set lo up; exec "$@""#, "sh"];

pub(super) struct Runner<'a> {
    pub(super) executable: PathBuf,
    /// The command whose environment locates the fixtures.
    pub(super) environment: &'a Command,
    /// The user's options for libtest.
    pub(super) options: &'a [String],
    pub(super) scratch: &'a Path,
    /// The `management-cluster` binary.
    pub(super) cluster_tool: PathBuf,
}

/// Returns the executable of tests/system, which `cargo_test` builds.
pub(super) fn executable(cargo_test: &mut Command) -> Result<PathBuf> {
    let output = program::output(cargo_test.args(["--no-run", "--message-format=json-render-diagnostics"]))?;
    let messages = output.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let mut artifacts = messages.filter(|message| message["target"]["name"] == "system");
    let path = artifacts.find_map(|artifact| artifact["executable"].as_str().map(PathBuf::from));
    path.context("cargo reported no executable for tests/system")
}

impl Runner<'_> {
    /// Runs all tests, even if one fails.
    pub(super) fn run<'a>(&self, tests: impl Iterator<Item = &'a str>) -> Result<()> {
        let threads = self.options.iter().find_map(|option| option.strip_prefix(THREADS));
        let threads = threads.map_or(Ok(PARALLEL), |count| count.parse().map(NonZeroUsize::get));
        let threads = threads.context("--test-threads needs a positive number")?;
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for test in tests {
            groups.entry(group_of(test)).or_default().push(test);
        }
        let (stopwatch, mut outcomes) = (Stopwatch::start(), Vec::new());
        for (group, tests) in &groups {
            match group {
                Group::Parallel if tests.len().min(threads) > 1 => {
                    outcomes.extend(self.in_parallel(tests, threads)?);
                }
                Group::SharedCluster(_) if tests.len() > 1 => outcomes.extend(self.on_one_cluster(tests)?),
                _ => outcomes.extend(tests.iter().map(|test| run_one(test, &mut self.command(test)))),
            }
        }
        println!("\nResults after {:.1} s:", stopwatch.elapsed().as_secs_f64());
        for outcome in &outcomes {
            println!("  {}", outcome.row);
        }
        let failed = outcomes.iter().filter(|outcome| !outcome.passed).count();
        ensure!(failed == 0, "{failed} of {} tests failed, as listed above", outcomes.len());
        Ok(())
    }

    /// Prints the output of a test in one piece, when the test has finished.
    fn in_parallel(&self, tests: &[&str], threads: usize) -> Result<Vec<Outcome>> {
        let run_captured = |test: &str| {
            // A pipe would stay open as long as a process that the test has leaked.
            let log = tempfile::NamedTempFile::new_in(self.scratch)?;
            let mut command = self.command(test);
            command.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?);
            println!("=== started {test}");
            let outcome = Outcome::of(test, &mut command);
            println!("{}=== {}", String::from_utf8_lossy(&fs::read(&log)?), outcome.row);
            anyhow::Ok(outcome)
        };
        let (next, (sender, outcomes)) = (AtomicUsize::new(0), mpsc::channel());
        thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    while let Some(test) = tests.get(next.fetch_add(1, Ordering::Relaxed)) {
                        let _receiver_is_alive = sender.send(run_captured(test));
                    }
                });
            }
        });
        outcomes.try_iter().collect::<Result<_>>().context("cannot capture the output of a test")
    }

    fn on_one_cluster(&self, tests: &[&str]) -> Result<Vec<Outcome>> {
        let directory = self.scratch.join("shared");
        let run = |test: &&str| run_one(test, self.command(test).env(SHARED_CLUSTER, &directory));
        let outcomes = tests.iter().map(run).collect();
        let mut down = program::program(&self.cluster_tool);
        program::run(down.args(["down", "--name=shared", "--state-dir"]).arg(&directory))?;
        Ok(outcomes)
    }

    fn command(&self, test: &str) -> Command {
        let mut command = Command::new(&self.executable);
        if test.starts_with("local::") {
            command = Command::new("unshare");
            command.args(ISOLATED).arg(&self.executable);
        }
        command.envs(self.environment.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.current_dir(checkout::root().join("tests/system")).stdin(Stdio::null());
        command.args([test, "--exact", "--include-ignored", "--nocapture", "--test-threads=1"]);
        command.args(self.options.iter().filter(|it| !it.starts_with(THREADS) && *it != "--nocapture"));
        command
    }
}

fn run_one(test: &str, command: &mut Command) -> Outcome {
    let outcome = Outcome::of(test, command);
    println!("=== {}", outcome.row);
    outcome
}

struct Outcome {
    passed: bool,
    row: String,
}

impl Outcome {
    fn of(test: &str, command: &mut Command) -> Self {
        let stopwatch = Stopwatch::start();
        let passed = program::run(command).inspect_err(|error| eprintln!("{error:#}")).is_ok();
        let result = if passed { "passed" } else { "FAILED" };
        Self { passed, row: format!("{result} {:6.1} s  {test}", stopwatch.elapsed().as_secs_f64()) }
    }
}
