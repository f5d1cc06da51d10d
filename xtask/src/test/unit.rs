//! Runs the test programs of the unit suite side by side.
//!
//! Cargo would run one after the other, and leave the CPUs idle while one of them only waits.

use std::collections::BTreeSet;
use std::io::{Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use super::selection::{self, Test};
use crate::stopwatch::Stopwatch;
use crate::{checkout, program, scratch};

/// These take longest, so they start first.
const SLOWEST: [&str; 3] = ["supervision", "backup", "simulation"];
/// Many unit tests wait for a process or a socket, so even two cores run several at once.
const MIN_PARALLEL: usize = 3;

/// One executable with tests.
#[derive(Deserialize)]
pub(super) struct Program {
    executable: PathBuf,
    manifest_path: PathBuf,
    target: Target,
    profile: Profile,
}

#[derive(Deserialize)]
struct Target {
    name: String,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Returns the programs that `cargo_test` builds.
pub(super) fn programs(cargo_test: &mut Command) -> Result<Vec<Program>> {
    let output = program::output(cargo_test.args(["--no-run", "--message-format=json-render-diagnostics"]))?;
    // Cargo's other messages lack these fields.
    let executables = output.lines().filter_map(|line| serde_json::from_str::<Program>(line).ok());
    let mut programs: Vec<_> = executables.filter(|program| program.profile.test).collect();
    programs.sort_by_key(|program| {
        (!SLOWEST.contains(&program.target.name.as_str()), program.executable.clone())
    });
    Ok(programs)
}

/// Runs those of the `tests` that each program has. All programs run, even if one fails.
pub(super) fn run(programs: &[Program], tests: &[Test], options: &[String], scratch: &Path) -> Result<()> {
    let selected: BTreeSet<_> = tests.iter().map(|test| &test.name).collect();
    let mut runs = Vec::new();
    for program in programs {
        let mut own = program.tests()?;
        own.retain(|test| selected.contains(&test.name));
        if !own.is_empty() {
            runs.push((program, own));
        }
    }

    let parallel = thread::available_parallelism().map_or(0, usize::from).max(MIN_PARALLEL);
    let waiting = Mutex::new(runs.iter());
    let work = || -> Result<Vec<String>> {
        let mut failed = Vec::new();
        while let Some((program, tests)) = waiting.lock().ok().and_then(|mut waiting| waiting.next()) {
            if !program.run(tests, options, parallel, scratch)? {
                failed.push(program.title());
            }
        }
        Ok(failed)
    };

    let failed = thread::scope(|scope| {
        let workers: Vec<_> = (0..MIN_PARALLEL).map(|_| scope.spawn(work)).collect();
        let results = workers
            .into_iter()
            .map(|worker| worker.join().unwrap_or_else(|it| std::panic::resume_unwind(it)));
        results.collect::<Result<Vec<_>>>()
    })?;
    let failed = failed.concat();
    ensure!(failed.is_empty(), "tests failed in {}, as listed above", failed.join(" and "));
    Ok(())
}

impl Program {
    pub(super) fn tests(&self) -> Result<Vec<Test>> {
        let list = |options: &[&str]| program::output(self.command().args(options));
        Ok(selection::parse_lists(&list(&["--list"])?, &list(&["--list", "--ignored"])?))
    }

    /// Prints the output in one piece at the end, and returns whether all tests have passed.
    fn run(&self, tests: &[Test], options: &[String], threads: usize, scratch: &Path) -> Result<bool> {
        // A pipe would stay open as long as a process that a test has leaked.
        let mut log = tempfile::tempfile_in(scratch)?;
        let mut command = self.command();
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?);
        command.env(scratch::VARIABLE, scratch);
        if std::env::var_os("RUST_TEST_THREADS").is_none() {
            command.env("RUST_TEST_THREADS", threads.to_string());
        }
        command.args(["--quiet", "--include-ignored", "--exact"]).args(options);
        command.args(tests.iter().map(|test| &test.name));

        let stopwatch = Stopwatch::start();
        let status =
            command.status().with_context(|| format!("cannot start {}", self.executable.display()))?;
        let mut output = Vec::new();
        log.rewind()?;
        log.read_to_end(&mut output)?;
        println!("--- {} ({stopwatch})\n{}\n", self.title(), String::from_utf8_lossy(&output).trim());
        Ok(status.success())
    }

    /// Returns the program with the directory and the variables that cargo would give it.
    fn command(&self) -> Command {
        let mut command = program::program(&self.executable);
        command.current_dir(self.package()).env("CARGO_MANIFEST_DIR", self.package());
        // Without this, each program with snapshots runs `cargo metadata`.
        command.env("INSTA_WORKSPACE_ROOT", checkout::root());
        command
    }

    fn package(&self) -> &Path {
        self.manifest_path.parent().unwrap_or(&self.manifest_path)
    }

    fn title(&self) -> String {
        let package = self.package().strip_prefix(checkout::root()).unwrap_or(self.package());
        format!("{}: {}", package.display(), self.target.name)
    }
}
