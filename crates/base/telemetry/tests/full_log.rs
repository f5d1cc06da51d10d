//! A log that cannot be written, or that nobody reads, costs its lines and nothing else.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "test code: a broken expectation is a failed test"
)]

use std::fs::File;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use base_telemetry::{LogArguments, LogFormat, tell};

const IS_CHILD: &str = "PILOTHOUSE_TEST_LOGS_TO_NOBODY";

/// Runs one of these tests as a process of its own with this standard error.
fn run(test: &str, stderr: impl Into<Stdio>) -> ExitStatus {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture"])
        .env(IS_CHILD, "1")
        .stdout(Stdio::null())
        .stderr(stderr)
        .status()
        .unwrap()
}

fn is_child() -> bool {
    let is_child = std::env::var_os(IS_CHILD).is_some();
    if is_child {
        LogArguments { log_format: LogFormat::Text, log_level: "info".to_owned() }.install().unwrap();
    }
    is_child
}

#[test]
fn a_process_whose_log_is_full_goes_on() {
    if is_child() {
        tracing::info!("nobody will read this");
        tell("nor this");
        return;
    }
    let full = File::options().write(true).open("/dev/full").unwrap();
    let status = run("a_process_whose_log_is_full_goes_on", full);
    assert!(status.success(), "{status}");
}

#[test]
fn a_process_whose_log_nobody_reads_goes_on() {
    if is_child() {
        let (_ends, never) = mpsc::channel::<()>();
        std::thread::spawn(move || {
            if never.recv_timeout(Duration::from_secs(30)) == Err(mpsc::RecvTimeoutError::Timeout) {
                std::process::abort();
            }
        });
        // Many times what a pipe holds.
        let line = "x".repeat(1000);
        for _ in 0..1000 {
            tracing::info!(line);
        }
        return;
    }
    // The pipe is open until the process has ended, and never read.
    let status = run("a_process_whose_log_nobody_reads_goes_on", Stdio::piped());
    assert!(status.success(), "{status}");
}
