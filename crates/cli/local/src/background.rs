//! `up --detach`: the same command once more in a session of its own, watched until everything is ready.
//! Refuses to take a control plane down again: once the daemon runs, only `down` stops it.

use std::ffi::OsString;
use std::mem::ManuallyDrop;
use std::path::PathBuf;
use std::time::Duration;

use base_process::{ChildEnding, Output, Signal, Spawn, SpawnError, WaitError};
use net_health::HealthClientError;

use crate::cluster_name::ClusterName;
use crate::display::{Display, Row};
use crate::log_files;
use crate::paths::{SELF, StatePaths};
use crate::pid_file::PidFile;
use crate::plan::Plan;
use crate::state_directory::{StateDirectory, StateError, read_manifest};
use crate::status::gather;

/// The daemon to be started.
#[derive(Debug, Clone)]
pub struct Daemon {
    /// Our own binary.
    pub program: PathBuf,
    /// Arguments for an `up` in the foreground that writes no block of lines.
    pub arguments: Vec<OsString>,
    /// The control plane's name.
    pub name: ClusterName,
    /// Its state directory.
    pub paths: StatePaths,
    /// How long everything may take to become ready.
    pub limit: Duration,
}

/// Why nothing runs in the background, or is not ready.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    /// The state directory.
    #[error(transparent)]
    State(#[from] StateError),
    /// A directory in it.
    #[error(transparent)]
    File(#[from] base_fs::FileError),
    /// It cannot be started.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// It ended, and it cannot be told how.
    #[error(transparent)]
    Wait(#[from] WaitError),
    /// It ended by itself.
    #[error("{said}")]
    Ended {
        /// Its last words, or else the last lines of its log.
        said: String,
    },
    /// Somebody ended it: `down`, or the kernel for want of memory.
    #[error("the control plane {name} was {how} before everything was ready; `{}` tells more", paths.command(LOGS))]
    Stopped {
        /// Which one.
        name: ClusterName,
        /// Where it lies.
        paths: StatePaths,
        /// Politely or not.
        how: String,
    },
    /// It did not become ready in time. It goes on.
    #[error(
        "the control plane {name} is not ready after {limit:?}; it goes on in the background: \
         `{}` tells what it waits for, `{}` what happened, `{}` stops it",
        paths.command("status"), paths.command(LOGS), paths.command("down")
    )]
    NotReady {
        /// Which one.
        name: ClusterName,
        /// Where it lies.
        paths: StatePaths,
        /// How long was waited.
        limit: Duration,
    },
    /// Status cannot be asked.
    #[error(transparent)]
    Status(#[from] HealthClientError),
}

/// How often the display is brought up to date.
const LOOK_EVERY: Duration = Duration::from_millis(300);
/// Lines of the daemon's log that are shown when it ends.
const TAIL_LINES: usize = 40;
/// The command that prints the daemon's own log.
const LOGS: &str = "logs pilothouse";

/// Starts the daemon and waits until everything is ready. Whoever drops this ends the waiting alone.
pub async fn start_in_background(daemon: &Daemon, display: &mut Display) -> Result<(), DaemonError> {
    // Taken and given back: a directory that is not ours or that is in use is refused before anything is started.
    drop(StateDirectory::open_or_create(daemon.paths.clone(), &daemon.name)?);
    base_fs::create_private_directory(&daemon.paths.instance(SELF))?;
    let log = daemon.paths.log(SELF);
    let begins_at = std::fs::metadata(&log).map_or(0, |metadata| metadata.len());
    let child = Spawn::new(&daemon.program)
        .arguments(&daemon.arguments)
        .output(Output::Append(log.clone()))
        .own_session()
        .death_signal(None)
        .start()?;
    // Dropping a child kills it, and this one is to stay.
    let mut child = ManuallyDrop::new(child);
    let ready = tokio::time::timeout(daemon.limit, until_ready(child.pid(), daemon, display));
    tokio::select! {
        ready = ready => ready.unwrap_or_else(|_elapsed| {
            let (name, paths) = (daemon.name.clone(), daemon.paths.clone());
            Err(DaemonError::NotReady { name, paths, limit: daemon.limit })
        }),
        ending = child.wait() => {
            let tail = log_files::tail(&log, begins_at, TAIL_LINES);
            Err(why_ended(ending?, &tail, daemon))
        }
    }
}

async fn until_ready(pid: u32, daemon: &Daemon, display: &mut Display) -> Result<(), DaemonError> {
    loop {
        // Until it has written its pid file, all that is there tells of an earlier one.
        let own = PidFile::read_living(&daemon.paths, SELF).filter(|file| file.process.pid == pid);
        if let Some(own) = own
            && let Ok(manifest) = read_manifest(&daemon.paths, &daemon.name)
        {
            let plan = Plan::recorded(&manifest, &daemon.paths);
            let statuses = gather(&plan, &daemon.paths).await?;
            display.show(&statuses.iter().map(Row::of_status).collect::<Vec<_>>());
            if own.ready {
                display.say(&crate::up::announcement(&plan, &daemon.paths, &daemon.name));
                return Ok(());
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn why_ended(ending: ChildEnding, tail: &str, daemon: &Daemon) -> DaemonError {
    let how = match ending {
        // It does so only when it was asked to stop.
        ChildEnding::Exited(0) => "stopped".to_owned(),
        ChildEnding::Exited(_) => return DaemonError::Ended { said: last_words(tail) },
        ChildEnding::Signalled(number) => {
            let signal =
                Signal::try_from(number).map_or_else(|_| number.to_string(), |signal| signal.to_string());
            format!("ended by signal {signal}")
        }
    };
    DaemonError::Stopped { name: daemon.name.clone(), paths: daemon.paths.clone(), how }
}

/// The daemon is this command too: what it told to its standard error begins as ours will. Without that, all of it.
fn last_words(tail: &str) -> String {
    const BEGINNING: &str = "pilothouse: ";
    let told =
        tail.starts_with(BEGINNING).then_some(0).or_else(|| tail.rfind("\npilothouse: ").map(|at| at + 1));
    told.map_or(tail, |at| &tail[at + BEGINNING.len()..]).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_log_only_the_error_is_told() {
        assert_eq!(last_words("pilothouse: no\nbecause"), "no\nbecause");
        assert_eq!(last_words("INFO a\nINFO b\npilothouse: no\nbecause"), "no\nbecause");
        assert_eq!(last_words("INFO a\nINFO b"), "INFO a\nINFO b");
    }

    #[test]
    fn whoever_was_ended_by_somebody_else_did_not_fail() {
        let daemon = Daemon {
            program: "/pilothouse".into(),
            arguments: Vec::new(),
            name: "other".parse().unwrap(),
            paths: StatePaths::new("/state".into()).found_by(" --name other".to_owned()),
            limit: Duration::from_secs(1),
        };
        let told = |ending| why_ended(ending, "INFO supervisor stopped", &daemon).to_string();
        let more = "before everything was ready; `pilothouse logs pilothouse --name other` tells more";
        assert_eq!(told(ChildEnding::Exited(0)), format!("the control plane other was stopped {more}"));
        assert_eq!(
            told(ChildEnding::Signalled(9)),
            format!("the control plane other was ended by signal SIGKILL {more}")
        );
        assert_eq!(told(ChildEnding::Exited(1)), "INFO supervisor stopped");
    }
}
