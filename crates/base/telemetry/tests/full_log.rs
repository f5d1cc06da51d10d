//! A full or unread log loses lines, but does not block or kill the process.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]

use std::fs::File;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use base_telemetry::{LogFormat, Logging, print_stderr};

const IS_CHILD: &str = "PILOTHOUSE_TEST_IS_CHILD";

/// Runs one of these tests in a child process with the given standard error.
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
        Logging { format: LogFormat::Text, level: "info".to_owned() }.install().unwrap();
    }
    is_child
}

#[test]
fn a_full_log_does_not_kill_the_process() {
    if is_child() {
        tracing::info!("this line is lost");
        print_stderr("this line is lost too");
        return;
    }

    let full = File::options().write(true).open("/dev/full").unwrap();
    let status = run("a_full_log_does_not_kill_the_process", full);
    assert!(status.success(), "{status}");
}

#[test]
fn an_unread_log_does_not_block_the_process() {
    if is_child() {
        let (_ends, never) = mpsc::channel::<()>();
        std::thread::spawn(move || {
            if never.recv_timeout(Duration::from_secs(30)) == Err(mpsc::RecvTimeoutError::Timeout) {
                std::process::abort();
            }
        });
        // Many times the capacity of a pipe.
        let line = "x".repeat(1000);
        for _ in 0..1000 {
            tracing::info!(line);
        }
        return;
    }

    // The pipe stays open until the process exits, and is never read.
    let status = run("an_unread_log_does_not_block_the_process", Stdio::piped());
    assert!(status.success(), "{status}");
}
