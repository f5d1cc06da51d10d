//! Finds the supervisors that a killed `pilothouse` left running, and stops them in shutdown order.

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context as _, Result};
use base_names::{Component, ShutdownStage};
use base_process::{ProcessHandle, Signal};

use crate::local::paths::{SELF, StatePaths};
use crate::local::pid_file::PidFile;
use crate::local::plan::{SHUTDOWN_STAGES, stop_timeout};

/// A running process that matches a pid file.
#[derive(Debug)]
pub(crate) struct Leftover {
    pub(crate) instance: String,
    stage: ShutdownStage,
    handle: ProcessHandle,
}

impl Leftover {
    /// Opens the process in the instance's pid file. Returns `None` if it has exited, or if it
    /// cannot be inspected: a process whose identity is not verified must not get a signal.
    fn open(file: &PidFile, instance: String) -> Option<Self> {
        let handle = file.process.open().ok().flatten()?;
        let stage = match component_of(&instance) {
            Some(component) => component.descriptor().shutdown_stage,
            // Nothing depends on an unknown component, so it stops first.
            None => SHUTDOWN_STAGES[0],
        };
        Some(Self { instance, stage, handle })
    }
}

/// Returns all running processes that match a pid file, except `pilothouse` itself.
pub(crate) fn find(paths: &StatePaths) -> Result<Vec<Leftover>> {
    let failed = || format!("cannot list {}; run the command as its owner", paths.run().display());
    let entries = match std::fs::read_dir(paths.run()) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.with_context(failed)?,
    };

    let mut leftovers = Vec::new();
    for entry in entries {
        let name = entry.with_context(failed)?.file_name();
        let instance = name.to_str().and_then(|it| it.strip_suffix(".json")).filter(|it| *it != SELF);
        if let Some(instance) = instance
            && let Some(file) = PidFile::try_read(paths, instance)?
        {
            leftovers.extend(Leftover::open(&file, instance.to_owned()));
        }
    }
    Ok(leftovers)
}

/// Stops the processes stage by stage. Calls `report` with a message for each one.
pub(crate) async fn stop(leftovers: &[Leftover], paths: &StatePaths, mut report: impl FnMut(&str)) {
    for stage in SHUTDOWN_STAGES {
        let in_stage: Vec<&Leftover> = leftovers.iter().filter(|leftover| leftover.stage == stage).collect();

        // All get the signal before the first wait, so that they shut down at the same time.
        for leftover in &in_stage {
            report(&format!("{}: stopping leftover process {}", leftover.instance, leftover.handle.pid()));
            signal(leftover, Signal::SIGTERM);
        }

        for leftover in in_stage {
            wait_or_kill(leftover, stop_timeout(stage)).await;
            PidFile::remove(paths, &leftover.instance);
        }
    }
}

async fn wait_or_kill(leftover: &Leftover, timeout: Duration) {
    if tokio::time::timeout(timeout, leftover.handle.exited()).await.is_ok() {
        return;
    }

    tracing::warn!(
        instance = leftover.instance,
        ?timeout,
        "leftover process did not exit in time; killing it"
    );
    signal(leftover, Signal::SIGKILL);

    // Only a process in uninterruptible sleep survives SIGKILL, and nothing can stop that one.
    let _gone = tokio::time::timeout(Duration::from_secs(5), leftover.handle.exited()).await;
}

fn signal(leftover: &Leftover, signal: Signal) {
    if let Err(error) = leftover.handle.signal(signal) {
        tracing::error!(instance = leftover.instance, %signal, %error, "cannot send signal");
    }
}

/// Returns the component in an instance name such as `etcd-0`.
fn component_of(instance: &str) -> Option<Component> {
    let (name, _ordinal) = instance.rsplit_once('-')?;
    Component::from_name(name)
}

#[cfg(test)]
mod tests {
    use base_process::{Child, ProcessIdentity, Spawn};
    use tempfile::TempDir;

    use super::*;

    fn sleeper() -> Child {
        Spawn::new("/bin/sleep").arguments(["600"]).allow_any_thread().start().unwrap()
    }

    fn record_process(paths: &StatePaths, instance: &str, process: ProcessIdentity) {
        PidFile { process, restarts: 0, ready: false }.write(paths, instance).unwrap();
    }

    #[tokio::test]
    async fn only_the_recorded_processes_are_stopped() {
        let state = TempDir::new().unwrap();
        let paths = StatePaths::new(state.path().to_owned());
        base_fs::create_private_directory(&paths.run()).unwrap();
        let (mut etcd, mut apiserver, unrelated) = (sleeper(), sleeper(), sleeper());
        record_process(&paths, "etcd-0", etcd.identity().unwrap());
        record_process(&paths, "kube-apiserver-0", apiserver.identity().unwrap());
        let mut recycled = unrelated.identity().unwrap();
        recycled.start_time -= 1;
        record_process(&paths, "kube-scheduler-0", recycled);
        record_process(&paths, SELF, ProcessIdentity::own().unwrap());

        let (mut message, leftovers) = (Vec::new(), find(&paths).unwrap());
        let stopped = stop(&leftovers, &paths, |line| message.push(line.to_owned()));
        tokio::time::timeout(Duration::from_secs(20), stopped).await.unwrap();
        etcd.wait().await.unwrap();
        apiserver.wait().await.unwrap();

        assert_eq!(message.len(), 2, "{message:?}");
        assert!(
            message[0].starts_with("kube-apiserver-0") && message[1].starts_with("etcd-0"),
            "{message:?}"
        );
        assert!(unrelated.identity().unwrap().is_alive().unwrap());
        assert!(PidFile::read(&paths, "etcd-0").is_none());
    }
}
