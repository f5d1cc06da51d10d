//! Implements `pilothouse down`: stops a control plane and optionally removes its data.
//!
//! A process is signaled only if its full identity matches its pid file, because pids are reused.

use std::io;
use std::time::Duration;

use base_fs::{FileError, FileLock};
use base_process::{IdentityError, ProcessHandle, Signal};
use net::health::HealthClientError;

use crate::local::cluster_name::ClusterName;
use crate::local::display::{Display, Row};
use crate::local::leftovers;
use crate::local::paths::{SELF, StatePaths};
use crate::local::pid_file::PidFile;
use crate::local::plan::{Plan, SHUTDOWN_STAGES, stop_timeout};
use crate::local::state_directory::{StateDirectory, StateError, read_manifest};
use crate::local::status::collect_status;

/// A control plane could not be stopped or removed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DownError {
    /// The state directory cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The lock file cannot be read.
    #[error(transparent)]
    Lock(#[from] FileError),
    /// The process that runs the control plane cannot be inspected.
    #[error("cannot inspect the pilothouse process that runs the control plane")]
    Identity(#[from] IdentityError),
    /// The process cannot be signaled.
    #[error("cannot signal pilothouse (process id {pid}); check whether it belongs to another user")]
    Signal {
        /// The process ID.
        pid: u32,
        /// The cause.
        source: io::Error,
    },
    /// The lock is held by a process that has no matching pid file.
    #[error(
        "cannot find the process that runs the control plane; if it runs in a container or on another machine \
         that shares the state directory, stop it there, otherwise kill it manually"
    )]
    UnknownHolder,
    /// The health client cannot be created.
    #[error(transparent)]
    Status(#[from] HealthClientError),
}

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Added to the sum of the timeouts of all shutdown stages.
const MARGIN: Duration = Duration::from_secs(15);
/// The longest wait for the lock holder's pid file, which the holder writes right after locking.
const PID_FILE_TIMEOUT: Duration = Duration::from_secs(5);

/// Stops the control plane and any leftover processes. With `purge`, also removes the state
/// directory.
pub(crate) async fn down(
    paths: &StatePaths,
    name: &ClusterName,
    purge: bool,
    display: &mut Display,
) -> Result<(), DownError> {
    let holder = holder(paths).await?;
    let manifest = match read_manifest(paths, name) {
        Ok(manifest) => Some(manifest),
        // An `up` that has just started holds the lock but has not written the manifest yet.
        Err(StateError::Absent { .. }) if holder.is_some() => None,
        Err(StateError::Absent { .. }) if purge && paths.root().exists() => None,
        Err(StateError::Absent { .. }) => {
            display.message(&format!("There is no control plane {name} in {}.", paths.root().display()));
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    let external =
        manifest.as_ref().map(|it| &it.settings.config().etcd.external).filter(|it| it.is_enabled());
    let removed = match external {
        Some(etcd) => format!(
            "its keys are removed. To remove its data from the external etcd, run `etcdctl del --prefix {}/`",
            etcd.prefix()
        ),
        None => "all its data is removed".to_owned(),
    };
    let plan = manifest.map(|manifest| Plan::recorded(&manifest, paths));
    let was_running = holder.is_some();
    if let Some(holder) = holder {
        display.message(&format!(
            "Stopping the control plane {name} (pilothouse has process id {}).",
            holder.pid()
        ));
        stop(&holder, plan.as_ref(), paths, display).await?;
    }
    let left = leftovers::find(paths);
    let any_left = !left.is_empty();
    leftovers::stop(&left, paths, |line| display.message(line)).await;
    let stopped = if was_running || any_left { "is stopped" } else { "was not running" };
    if purge {
        // This creates at most the lock file, if a first start failed very early.
        StateDirectory::open_or_create(paths.clone(), name)?.remove()?;
        display.message(&format!("The control plane {name} {stopped} and {removed}."));
    } else {
        display.message(&format!(
            "The control plane {name} {stopped}; its data is kept in {}.",
            paths.root().display()
        ));
    }
    Ok(())
}

/// Finds the process that holds the lock through its pid file. The pid in the lock file is not
/// enough: if the holder runs in a container or on another machine, that pid is an unrelated
/// process here.
async fn holder(paths: &StatePaths) -> Result<Option<ProcessHandle>, DownError> {
    let lock = paths.lock();
    let named = async {
        loop {
            let Some(pid) = FileLock::holder(&lock)? else { return Ok(None) };
            if let Some(file) = PidFile::read(paths, SELF).filter(|file| file.process.pid == pid)
                && let Some(handle) = file.process.open()?
            {
                return Ok(Some(handle));
            }
            // The holder has just started, or is another command that holds the lock briefly.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    match tokio::time::timeout(PID_FILE_TIMEOUT, named).await {
        Ok(found) => found,
        Err(_elapsed) => Err(DownError::UnknownHolder),
    }
}

async fn stop(
    holder: &ProcessHandle,
    plan: Option<&Plan>,
    paths: &StatePaths,
    display: &mut Display,
) -> Result<(), DownError> {
    let signal =
        |signal| holder.signal(signal).map_err(|source| DownError::Signal { pid: holder.pid(), source });
    signal(Signal::SIGTERM)?;
    let longest = |stage| {
        let instances = plan
            .iter()
            .flat_map(|it| &it.instances)
            .filter(|it| it.component.descriptor().shutdown_stage == stage);
        instances.map(|it| it.stop_timeout).fold(stop_timeout(stage), Duration::max)
    };
    let timeout = SHUTDOWN_STAGES.into_iter().map(longest).sum::<Duration>() + MARGIN;
    let wait = async {
        let (mut exited, mut has_exited) = (std::pin::pin!(holder.exited()), false);
        loop {
            if let Some(plan) = plan {
                display.show(collect_status(plan, paths).await?.iter().map(Row::stopping).collect());
            }
            if has_exited {
                return Ok(());
            }
            has_exited = tokio::time::timeout(POLL_INTERVAL, &mut exited).await.is_ok();
        }
    };
    if let Ok(result) = tokio::time::timeout(timeout, wait).await {
        return result;
    }
    display.message(&format!("pilothouse did not exit within {timeout:?}; killing it."));
    signal(Signal::SIGKILL)?;
    let _ = tokio::time::timeout(MARGIN, holder.exited()).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use base_process::ProcessIdentity;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pid_in_the_lock_file_does_not_identify_the_holder() {
        let directory = tempfile::tempdir().unwrap();
        let paths = StatePaths::new(directory.path().to_owned());
        base_fs::create_private_directory(&paths.run()).unwrap();
        assert!(holder(&paths).await.unwrap().is_none());
        let _held = FileLock::acquire(&paths.lock()).unwrap();
        assert!(matches!(holder(&paths).await, Err(DownError::UnknownHolder)));
        // A process in a container or on another machine can have the same pid.
        let own = ProcessIdentity::own().unwrap();
        let elsewhere = ProcessIdentity { start_time: own.start_time + 1, ..own.clone() };
        for (process, found) in [(elsewhere, false), (own, true)] {
            PidFile { process, restarts: 0, ready: true }.write(&paths, SELF).unwrap();
            assert_eq!(holder(&paths).await.is_ok_and(|holder| holder.is_some()), found);
        }
    }
}
