//! Runs one Pilothouse binary by itself, and signals or runs other processes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::{Child, ChildExit, Output, Signal, Spawn, capture};
use base_status::StatusDocument;
use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use serde_json::Value;

use crate::wait::eventually;

/// So long that only a stopped or frozen process misses it, even on a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const TAIL_LINES: usize = 60;

/// Fields of `/statusz` that tests read. [`StatusDocument`] is the product's own type, so it would not
/// notice that one of them was renamed.
const STATUS_FIELDS: [&str; 9] = [
    "/state",
    "/reason",
    "/lastObservation",
    "/ready",
    "/notReadyReason",
    "/pid",
    "/supervisorPid",
    "/restarts",
    "/signals/agents",
];

/// A supervisor or service that the test starts and stops, as the kubelet would.
///
/// Dropping it kills the process, and prints the end of the log if the test has failed. Drop it before
/// the directory that holds the log.
#[derive(Debug)]
pub struct Process {
    name: String,
    spawn: Spawn,
    log: PathBuf,
    health_address: String,
    child: Option<Child>,
}

impl Process {
    /// Prepares a process for [`Self::start`].
    ///
    /// `spawn` has the binary, its arguments and its environment. `health_address` is the `HOST:PORT` at
    /// which these make it serve `/statusz`. Every start appends to `log`.
    #[must_use]
    pub fn new(name: &str, spawn: Spawn, log: &Path, health_address: &str) -> Self {
        net::tls::install_provider();
        Self {
            name: name.to_owned(),
            // Tests do not run on the main thread, but their thread outlives the process.
            spawn: spawn.output(Output::Append(log.to_owned())).allow_any_thread(),
            log: log.to_owned(),
            health_address: health_address.to_owned(),
            child: None,
        }
    }

    /// The name of the instance.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Starts the process, for the first time or after [`Self::kill`] or [`Self::exited`].
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "{} is already started", self.name);
        self.child = Some(self.spawn.start().expect("the process starts"));
    }

    /// The pid of the Pilothouse binary. The status has the pid of its child.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the process is started").pid()
    }

    /// Sends a signal. Panics if the exit of the process has already been awaited.
    pub fn signal(&self, signal: Signal) {
        send_signal(self.pid(), signal);
    }

    /// Sends SIGKILL if the process is started, and blocks until it is gone. Its child dies with it.
    pub fn kill(&mut self) {
        if let Some(child) = self.child.take() {
            kill_if_running(child.pid());
            wait_without_reaping(&child, WaitPidFlag::empty());
        }
    }

    /// Whether the process has exited, and the test has neither killed it nor awaited the exit.
    #[must_use]
    pub fn has_exited(&self) -> bool {
        let state = self.child.as_ref().map(|child| wait_without_reaping(child, WaitPidFlag::WNOHANG));
        state.is_some_and(|state| state != WaitStatus::StillAlive)
    }

    /// Waits for the process to exit.
    pub async fn exited(&mut self, timeout: Duration) -> ChildExit {
        let child = self.child.as_mut().expect("the process is started");
        let Ok(exit) = tokio::time::timeout(timeout, child.wait()).await else {
            panic!("{} did not exit within {timeout:?}", self.name);
        };
        self.child = None;
        exit.expect("waiting for the process")
    }

    /// Sends SIGTERM, and asserts that the process was still running and exits with code 0.
    pub async fn stop(&mut self, timeout: Duration) {
        assert!(!self.has_exited(), "{} has already exited", self.name);
        self.signal(Signal::SIGTERM);
        assert_eq!(self.exited(timeout).await, ChildExit::Exited(0), "{}", self.name);
    }

    /// The status, or `None` if the process does not respond.
    pub async fn status(&self) -> Option<StatusDocument> {
        let text = self.get("/statusz").await.ok()?;
        let document: Value = serde_json::from_str(&text).expect("the status is JSON");
        for field in STATUS_FIELDS {
            assert!(document.pointer(field).is_some(), "the status has no {field}: {document}");
        }
        Some(serde_json::from_value(document).expect("a status document"))
    }

    /// Waits until the status satisfies `wanted`.
    pub async fn until(
        &self,
        what: &str,
        timeout: Duration,
        wanted: impl Fn(&StatusDocument) -> bool,
    ) -> StatusDocument {
        eventually(&format!("{}: {what}", self.name), timeout, async || match self.status().await {
            Some(status) if wanted(&status) => Ok(status),
            other => Err(format!("{other:?}")),
        })
        .await
    }

    /// Waits until the instance is ready.
    pub async fn until_ready(&self, timeout: Duration) -> StatusDocument {
        self.until("the instance is ready", timeout, |status| status.ready).await
    }

    /// The response of `/metrics`.
    pub async fn metrics(&self) -> String {
        self.get("/metrics").await.expect("the process serves its metrics")
    }

    /// The output of the process and its children, from all starts.
    #[must_use]
    pub fn log(&self) -> String {
        String::from_utf8_lossy_owned(std::fs::read(&self.log).unwrap_or_default())
    }

    /// The end of the log, without etcd's info lines.
    #[must_use]
    pub fn tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().filter(|line| !line.starts_with(r#"{"level":"info""#)).collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }

    /// Each request has its own connection, because the process may have restarted since the last one.
    async fn get(&self, path: &str) -> reqwest::Result<String> {
        let builder = reqwest::Client::builder().tls_certs_only([]).no_proxy().timeout(REQUEST_TIMEOUT);
        let request =
            builder.build().expect("an HTTP client").get(format!("http://{}{path}", self.health_address));
        request.send().await?.error_for_status()?.text().await
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            println!("--- end of the log of {}\n{}", self.name, self.tail());
        }
    }
}

/// Leaves the exit status to `child`, which reaps the process when it is awaited or dropped.
fn wait_without_reaping(child: &Child, flags: WaitPidFlag) -> WaitStatus {
    let id = Id::Pid(Pid::from_raw(child.pid().cast_signed()));
    waitid(id, flags | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT).expect("the process is not reaped yet")
}

/// Sends a signal. Panics if there is no such process.
pub fn send_signal(pid: u32, signal: Signal) {
    if let Err(error) = kill(Pid::from_raw(pid.cast_signed()), signal) {
        panic!("cannot send {signal} to process {pid}: {error}");
    }
}

/// Sends SIGKILL to a process that may not have started, or may have exited already.
pub fn kill_if_running(pid: impl Into<Option<u32>>) {
    let Some(pid) = pid.into() else { return };
    match kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL) {
        Ok(()) | Err(Errno::ESRCH) => {}
        Err(error) => panic!("cannot kill process {pid}: {error}"),
    }
}

/// Runs a command. Returns its exit code, and its stdout followed by its stderr. Panics if a signal
/// terminates it.
pub async fn output_of(spawn: Spawn, timeout: Duration) -> (i32, String) {
    let captured = capture(&spawn.allow_any_thread(), timeout).await.expect("the command finishes");
    let output = String::from_utf8_lossy_owned([captured.stdout, captured.stderr].concat());
    match captured.exit {
        ChildExit::Exited(code) => (code, output),
        ChildExit::Signaled(signal) => panic!("signal {signal} terminated the command: {output}"),
    }
}
