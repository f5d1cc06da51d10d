//! Long-running operator actions. They run in the background, so that faults hit in the middle of
//! them, and they keep waiting through those faults.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base_process::{ChildExit, Signal, Spawn, capture};
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use crate::explorer::event::Process;
use crate::explorer::faults::open;
use crate::explorer::members::etcdctl;
use crate::explorer::network::number;
use crate::{Instance, LocalPlane, binary, component, pilothouse};

/// A restarted API server may wait for etcd, which may wait for all other faults to pass.
const ROLL_TIMEOUT: Duration = Duration::from_secs(240);
/// Longer than the timeouts of all shutdown stages together.
const DOWN_TIMEOUT: Duration = Duration::from_secs(240);
/// Allows for a member that is frozen or partitioned in the meantime.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The actions in progress.
pub(crate) struct Operations {
    state: PathBuf,
    /// Each task returns the invariant violations that it found.
    tasks: JoinSet<Vec<String>>,
    /// A `pilothouse down` that is still running.
    down: Option<JoinHandle<Result<(), String>>>,
}

impl Operations {
    pub(crate) fn of(state: PathBuf) -> Self {
        Self { state, tasks: JoinSet::new(), down: None }
    }

    /// Restarts API servers, one after the other.
    pub(crate) fn roll(&mut self) {
        self.tasks.spawn(roll(self.state.clone()));
    }

    /// Starts stopping the control plane, unless a stop is in progress. [`Self::until`] and
    /// [`Self::up_again`] restart it.
    pub(crate) fn down(&mut self) {
        let down = Spawn::new(binary("pilothouse"))
            .arguments(["down", "--name", "test"])
            .arguments([Path::new("--state-dir"), &self.state])
            .allow_any_thread();
        self.down.get_or_insert_with(|| tokio::spawn(run_command(down, DOWN_TIMEOUT)));
    }

    /// Defragments a member.
    pub(crate) fn defragment(&mut self, member: &str, url: &str) {
        let defragment = etcdctl(&self.state, member, url).arguments([
            "defrag",
            "--command-timeout",
            &format!("{}s", MAINTENANCE_TIMEOUT.as_secs()),
        ]);
        let name = member.to_owned();
        self.tasks.spawn(async move {
            println!("  defragmented {name}: {:?}", run_command(defragment, MAINTENANCE_TIMEOUT * 2).await);
            Vec::new()
        });
    }

    /// Saves a snapshot of a member.
    pub(crate) fn snapshot(&mut self, member: &str, url: &str) {
        self.tasks.spawn(snapshot(self.state.clone(), member.to_owned(), url.to_owned()));
    }

    /// Waits until `moment`. Restarts the control plane if it finishes stopping before then.
    pub(crate) async fn until(&mut self, moment: Instant, plane: &mut LocalPlane) {
        if let Some(down) = &mut self.down {
            tokio::select! {
                stopped = down => self.up(stopped, plane).await,
                () = sleep_until(moment) => {}
            }
        }
        sleep_until(moment).await;
    }

    /// Waits for a stop in progress and then restarts the control plane.
    pub(crate) async fn up_again(&mut self, plane: &mut LocalPlane) {
        if let Some(down) = &mut self.down {
            let stopped = down.await;
            self.up(stopped, plane).await;
        }
    }

    async fn up(&mut self, stopped: Result<Result<(), String>, JoinError>, plane: &mut LocalPlane) {
        self.down = None;
        stopped.expect("the task finishes").expect("pilothouse down stops everything");
        // `down` returns only after `up` has exited.
        let ending = plane.wait_for_exit().await;
        println!("  the control plane stopped ({ending:?}); restarting it");
        plane.start();
    }

    /// Waits for all actions and returns the invariant violations that they found.
    pub(crate) async fn finish(&mut self) -> Vec<String> {
        let mut violations = Vec::new();
        while let Some(finished) = self.tasks.join_next().await {
            violations.extend(finished.expect("the action finishes"));
        }
        violations
    }
}

async fn roll(state: PathBuf) -> Vec<String> {
    let servers = ready_servers(&state, None).await;
    for server in servers {
        let all = ready_servers(&state, None).await;
        let Some(supervisor) = open(&all, &server.name, Process::Supervisor) else { continue };
        let _gone = supervisor.signal(Signal::SIGTERM);
        let now = all.into_iter().find(|now| now.name == server.name);
        ready_servers(&state, now.as_ref()).await;
    }
    println!("  all API servers were restarted");
    Vec::new()
}

/// Waits until all API servers are ready and `restarted` has a new supervisor, and returns them.
async fn ready_servers(state: &Path, restarted: Option<&Instance>) -> Vec<Instance> {
    let until = Instant::now() + ROLL_TIMEOUT;
    loop {
        let (_code, output, _error) = pilothouse(&["status", "-o", "json"], state).await;
        let mut servers: Vec<Instance> = crate::status_rows(&output).unwrap_or_default();
        servers.retain(|instance| instance.component == "kube-apiserver");
        let not_restarted = |now: &Instance| {
            restarted.is_some_and(|old| now.name == old.name && now.supervisor_pid == old.supervisor_pid)
        };
        if !servers.is_empty() && servers.iter().all(|now| now.ready && !not_restarted(now)) {
            return servers;
        }
        assert!(
            Instant::now() < until,
            "API servers are not all ready within {ROLL_TIMEOUT:?}: {servers:#?}"
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// Saves a snapshot. A snapshot that was saved successfully must be restorable.
async fn snapshot(state: PathBuf, member: String, url: String) -> Vec<String> {
    let file = state.with_extension(format!("{}.db", number()));
    let runtime = state.join("instances").join(&member).join("runtime");
    let save = Spawn::new("/bin/sh")
        .arguments(["-c", "file=$0 && exec \"$@\" > \"$file\""])
        .arguments([&file, &binary("etcd-supervisor")])
        .arguments(["snapshot", "--endpoint", &url])
        .arguments([Path::new("--runtime-directory"), &runtime])
        .allow_any_thread();
    let saved = run_command(save, MAINTENANCE_TIMEOUT).await;
    println!("  saved a snapshot of {member}: {saved:?}");
    let mut violations = Vec::new();
    if saved.is_ok() {
        let restored = file.with_extension("restored");
        let restore = Spawn::new(component("etcdutl"))
            .arguments(["snapshot", "restore"])
            .arguments([&file])
            .arguments([Path::new("--data-dir"), &restored])
            .allow_any_thread();
        let unusable = run_command(restore, MAINTENANCE_TIMEOUT).await.err();
        violations.extend(unusable.map(|why| format!("a snapshot of {member} cannot be restored: {why}")));
        let _gone = std::fs::remove_dir_all(restored);
    }
    let _gone = std::fs::remove_file(file);
    violations
}

/// Runs a command. The error has its exit status and the last line of its stderr.
async fn run_command(spawn: Spawn, timeout: Duration) -> Result<(), String> {
    let result = capture(&spawn, timeout).await.map_err(|error| error.to_string())?;
    if result.exit == ChildExit::Exited(0) {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&result.stderr);
    Err(format!("{:?}: {}", result.exit, text.lines().last().unwrap_or_default()))
}
