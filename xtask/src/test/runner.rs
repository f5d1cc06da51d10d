//! Runs each test of `local` and `hosted` in its own process, and prints its result and time.
//!
//! Each test has a time limit, so that one hang cannot take a whole run.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};

use super::schedule::{Group, group_of};
use super::selection::Test;
use crate::scratch::{self, Scratch};
use crate::stopwatch::Stopwatch;
use crate::{checkout, program};

/// The number of parallel tests. They wait most of the time, so this is more than two cores suggest.
const PARALLEL: usize = 3;
/// The time limit of a test. Its own waits have shorter timeouts, which explain a failure better.
const TIME_LIMIT: Duration = Duration::from_mins(30);
/// The time limit of a long test, and of any test that repeats its scenario more often than by default.
const LONG_TIME_LIMIT: Duration = Duration::from_hours(3);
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
    /// Whether `--long` or `PILOTHOUSE_ROUNDS` makes the tests repeat their scenarios.
    pub(super) has_more_rounds: bool,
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
    pub(super) fn run(&self, tests: &[Test]) -> Result<()> {
        let threads = self.threads()?;
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for test in tests {
            groups.entry(group_of(&test.name)).or_default().push(test);
        }

        let stopwatch = Stopwatch::start();
        let mut outcomes = Vec::new();
        for (group, tests) in &groups {
            outcomes.extend(match group {
                Group::Parallel if tests.len().min(threads) > 1 => self.in_parallel(tests, threads)?,
                Group::SharedCluster(_) if tests.len() > 1 => self.on_one_cluster(tests)?,
                _ => self.one_at_a_time(tests)?,
            });
        }

        println!("\nResults after {:.1} s:", stopwatch.elapsed().as_secs_f64());
        for outcome in &outcomes {
            println!("  {}", outcome.row);
        }

        let failed = outcomes.iter().filter(|outcome| !outcome.passed).count();
        ensure!(failed == 0, "{failed} of {} tests failed, as listed above", outcomes.len());
        Ok(())
    }

    fn threads(&self) -> Result<usize> {
        let Some(count) = self.options.iter().find_map(|option| option.strip_prefix(THREADS)) else {
            return Ok(PARALLEL);
        };
        count.parse().map(NonZeroUsize::get).context("--test-threads needs a positive number")
    }

    fn one_at_a_time(&self, tests: &[&Test]) -> Result<Vec<Outcome>> {
        let mut outcomes = Vec::new();
        for test in tests {
            let outcome = self.run_and_clean_up(test, &mut self.command(test))?;
            println!("=== {}", outcome.row);
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    fn in_parallel(&self, tests: &[&Test], threads: usize) -> Result<Vec<Outcome>> {
        let next = AtomicUsize::new(0);
        let (sender, outcomes) = mpsc::channel();
        thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    while let Some(test) = tests.get(next.fetch_add(1, Ordering::Relaxed)) {
                        let _receiver_is_alive = sender.send(self.run_captured(test));
                    }
                });
            }
        });
        outcomes.try_iter().collect::<Result<_>>().context("cannot capture the output of a test")
    }

    /// Prints the output of a test in one piece, when the test has finished.
    fn run_captured(&self, test: &Test) -> Result<Outcome> {
        // A pipe would stay open as long as a process that the test has leaked.
        let log = tempfile::NamedTempFile::new_in(self.scratch)?;
        let mut command = self.command(test);
        command.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?);

        println!("=== started {}", test.name);
        let outcome = self.run_and_clean_up(test, &mut command)?;
        println!("{}=== {}", String::from_utf8_lossy(&fs::read(&log)?), outcome.row);
        Ok(outcome)
    }

    /// The cluster outlives each test, so these tests use the temporary directory of the run.
    fn on_one_cluster(&self, tests: &[&Test]) -> Result<Vec<Outcome>> {
        let directory = self.scratch.join("shared");
        let mut outcomes = Vec::new();
        for test in tests {
            let mut command = self.command(test);
            command.env(SHARED_CLUSTER, &directory);
            let outcome = Outcome::of(&test.name, &mut command, self.time_limit(test));
            println!("=== {}", outcome.row);
            outcomes.push(outcome);
        }

        let mut down = program::program(&self.cluster_tool);
        program::run(down.args(["down", "--name=shared", "--state-dir"]).arg(&directory))?;
        Ok(outcomes)
    }

    /// A test that is killed at its time limit cannot stop its processes, and they would slow all later
    /// tests down. They are killed when the test's own temporary directory is dropped.
    fn run_and_clean_up(&self, test: &Test, command: &mut Command) -> Result<Outcome> {
        let scratch = Scratch::create()?;
        command.env(scratch::VARIABLE, scratch.path());
        Ok(Outcome::of(&test.name, command, self.time_limit(test)))
    }

    fn time_limit(&self, test: &Test) -> Duration {
        if test.is_long || self.has_more_rounds { LONG_TIME_LIMIT } else { TIME_LIMIT }
    }

    fn command(&self, test: &Test) -> Command {
        let mut command = killed_after(self.time_limit(test));
        if test.name.starts_with("local::") {
            command.arg("unshare").args(ISOLATED);
        }

        command.arg(&self.executable).arg(&test.name);
        command.args(["--exact", "--include-ignored", "--nocapture", "--test-threads=1"]);
        command.args(self.options.iter().filter(|it| !it.starts_with(THREADS) && *it != "--nocapture"));

        command.envs(self.environment.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.current_dir(checkout::root().join("tests/system")).stdin(Stdio::null());
        command
    }
}

/// Returns timeout(1), to which the caller appends a command line.
fn killed_after(limit: Duration) -> Command {
    let mut command = Command::new("timeout");
    // Without --foreground, Ctrl-C would not reach the test.
    command.args(["--foreground", "--signal=KILL"]).arg(limit.as_secs_f64().to_string());
    command
}

struct Outcome {
    passed: bool,
    row: String,
}

impl Outcome {
    /// Runs `command`, which must come from [`killed_after`] with the same `limit`.
    fn of(test: &str, command: &mut Command, limit: Duration) -> Self {
        let stopwatch = Stopwatch::start();
        let passed = program::run(command).inspect_err(|error| eprintln!("{error:#}")).is_ok();
        let elapsed = stopwatch.elapsed();

        let result = if passed { "passed" } else { "FAILED" };
        let note = if !passed && elapsed >= limit { " (killed at its time limit)" } else { "" };
        Self { passed, row: format!("{result} {:6.1} s  {test}{note}", elapsed.as_secs_f64()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(script: &str, limit: Duration) -> Outcome {
        Outcome::of("name", killed_after(limit).args(["sh", "-c", script]), limit)
    }

    #[test]
    fn a_hung_test_fails_at_its_time_limit_even_if_it_ignores_sigterm() {
        let outcome = run("trap '' TERM; exec sleep 600", Duration::from_millis(200));

        assert!(!outcome.passed);
        assert!(outcome.row.ends_with("name (killed at its time limit)"), "{}", outcome.row);
    }

    #[test]
    fn a_test_that_exits_in_time_keeps_its_result() {
        assert!(run("exit 0", TIME_LIMIT).passed);

        let failed = run("exit 101", TIME_LIMIT);
        assert!(!failed.passed);
        assert!(failed.row.ends_with("name"), "{}", failed.row);
    }
}
