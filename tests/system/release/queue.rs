//! The steps that `cargo xtask test` has selected, and the file in which it expects their results.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Write as _;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use serde_json::json;
use test_harness::SlowDisk;
use tokio::time::{Instant, timeout};

/// About three times as long as the slowest step. A hung step must not hide the results of later ones.
const STEP_TIMEOUT: Duration = Duration::from_mins(15);

/// The only step whose fault needs a kernel feature that Kubernetes does not.
pub(super) const SLOW_DISK: &str = "slow_disk";

pub(super) struct Queue {
    pending: VecDeque<String>,
    results: File,
    /// The end of the previous step. A step's time therefore includes its setup.
    since: Instant,
}

impl Queue {
    pub(super) fn from_environment() -> Self {
        let variable = |name| std::env::var(name).expect("run `cargo xtask test --suite release`");
        Self {
            pending: variable("PILOTHOUSE_STEPS").split(',').map(str::to_owned).collect(),
            results: File::options().create(true).append(true).open(variable("PILOTHOUSE_RESULTS")).unwrap(),
            since: Instant::now(),
        }
    }

    /// Returns the first step without a result.
    pub(super) fn current(&self) -> Option<&str> {
        self.pending.front().map(String::as_str)
    }

    /// Runs the current step, and records its result. If `check` panics, the step stays current.
    pub(super) async fn run(&mut self, check: LocalBoxFuture<'_, ()>) {
        if self.current() == Some(SLOW_DISK) && !SlowDisk::is_available() {
            println!("\nThis machine cannot throttle a disk: its cgroups have no io or blkio controller.");
            self.finish("skipped");
            return;
        }
        println!("\n=== {}: started after {:.0?} of setup", self.pending[0], self.since.elapsed());
        timeout(STEP_TIMEOUT, check).await.expect("the step finishes before its timeout");
        self.finish("passed");
    }

    /// Records the result of the current step, which is `passed`, `skipped` or `failed`. Returns its name.
    pub(super) fn finish(&mut self, result: &str) -> String {
        let step = self.pending.pop_front().expect("a current step");
        let seconds = std::mem::replace(&mut self.since, Instant::now()).elapsed().as_secs();
        println!("=== {step}: {result} after {seconds}s");
        let line = format!("{}\n", json!({"step": step, "result": result, "seconds": seconds}));
        self.results.write_all(line.as_bytes()).unwrap();
        step
    }
}
