//! The temporary directory of a test run. When the run finishes, the directory is removed and the
//! processes that still use it are killed. A lock file marks a live run, so that the next run can
//! clean up after one that was killed.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::stopwatch::Stopwatch;

/// The variable that passes the directory to child processes and identifies them later.
pub(crate) const VARIABLE: &str = "TMPDIR";
const PREFIX: &str = "pilothouse-run-";
const LOCK: &str = "lock";
/// A killed process exits within milliseconds, unless it is waiting for a disk.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// This run's directory.
pub(crate) struct Scratch {
    directory: tempfile::TempDir,
    _lock: File,
}

impl Scratch {
    /// Creates the directory and removes those of killed runs.
    pub(crate) fn claim() -> Result<Self> {
        Self::claim_in(&std::env::temp_dir())
    }

    fn claim_in(parent: &Path) -> Result<Self> {
        for left in left_behind(parent)? {
            eprintln!("Removing {}, which a killed run left behind", left.display());
            remove(&left)?;
        }
        Self::create_in(parent)
    }

    /// Creates another directory, for a part of a run that has called [`Self::claim`].
    pub(crate) fn create() -> Result<Self> {
        Self::create_in(&std::env::temp_dir())
    }

    fn create_in(parent: &Path) -> Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix(PREFIX)
            .tempdir_in(parent)
            .with_context(|| format!("cannot create a directory in {}", parent.display()))?;

        let path = directory.path().join(LOCK);
        let lock = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        lock.lock().with_context(|| format!("cannot lock {}", path.display()))?;
        Ok(Self { directory, _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// Also kills leftover processes, because a killed test cannot stop its own nodes.
impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = remove(self.path()) {
            eprintln!("warning: cleanup failed and the next run will retry it: {error:#}");
        }
    }
}

/// Skips directories without a lock file: a run that is just starting has not created it yet.
fn left_behind(parent: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(parent).with_context(|| format!("cannot list {}", parent.display()))?;
    let ours = |path: &PathBuf| {
        path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with(PREFIX))
    };
    let abandoned = |path: &PathBuf| {
        let lock = File::open(path.join(LOCK));
        lock.is_ok_and(|lock| !matches!(lock.try_lock(), Err(TryLockError::WouldBlock)))
    };
    Ok(entries.flatten().map(|entry| entry.path()).filter(ours).filter(abandoned).collect())
}

fn remove(directory: &Path) -> Result<()> {
    let stopwatch = Stopwatch::start();
    loop {
        kill_processes_of(directory)?;
        match delete(directory) {
            // Containers exit shortly after their node and may write until then.
            Err(_not_empty) if stopwatch.elapsed() < CLEANUP_TIMEOUT => std::thread::yield_now(),
            deleted => return deleted.with_context(|| format!("cannot remove {}", directory.display())),
        }
    }
}

/// Deletes the lock file last. After an interruption, the next run still recognizes the leftovers.
fn delete(directory: &Path) -> io::Result<()> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };

    for entry in entries {
        let entry = entry?;
        if entry.file_name() == LOCK {
            continue;
        }
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        } else {
            std::fs::remove_file(entry.path())?;
        }
    }

    std::fs::remove_dir_all(directory)
}

/// Kills the processes that the run started. Nodes and detached control planes survive Ctrl-C, and
/// their namespaces, mounts and cgroups would block the next run.
fn kill_processes_of(directory: &Path) -> Result<()> {
    let stopwatch = Stopwatch::start();
    loop {
        let left = processes_of(directory);
        if left.is_empty() {
            return Ok(());
        }
        if stopwatch.elapsed() > CLEANUP_TIMEOUT {
            bail!("processes {left:?} still use {} and do not exit after SIGKILL", directory.display());
        }

        for process in left {
            let _gone = kill(process, Signal::SIGKILL);
        }
        std::thread::yield_now();
    }
}

/// Finds processes by their initial environment. Zombies have none and are not listed.
fn processes_of(directory: &Path) -> Vec<Pid> {
    let wanted = [VARIABLE.as_bytes(), b"=", directory.as_os_str().as_bytes()].concat();
    let belongs = |pid: &i32| {
        let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable == wanted)
    };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(belongs).map(Pid::from_raw).collect()
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::{Child, Command, Stdio};

    use super::*;

    /// Starts a process that exits with the test. Waits for an echo, because /proc shows the
    /// environment only after the exec.
    fn works_for(directory: &Path) -> Child {
        let mut command = Command::new("cat");
        command.env(VARIABLE, directory).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.as_mut().unwrap().write_all(b"?").unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        child
    }

    #[test]
    fn leftovers_of_a_killed_run_are_removed_and_a_live_run_is_not_touched() {
        let parent = tempfile::tempdir().unwrap();
        let living = Scratch::claim_in(parent.path()).unwrap();
        let killed = parent.path().join("pilothouse-run-killed");
        std::fs::create_dir_all(killed.join("state")).unwrap();
        File::create(killed.join(LOCK)).unwrap();
        let (mut left, mut used) = (works_for(&killed), works_for(living.path()));
        let unrelated = parent.path().join("unrelated");
        std::fs::create_dir(&unrelated).unwrap();

        let second = Scratch::claim_in(parent.path()).unwrap();
        assert!(living.path().is_dir() && second.path().is_dir() && unrelated.is_dir());
        assert!(!killed.exists());
        assert_eq!(left.wait().unwrap().signal(), Some(Signal::SIGKILL as i32));
        assert_eq!(used.try_wait().unwrap(), None, "the process of a live run must survive");

        drop(living);
        assert_eq!(used.wait().unwrap().signal(), Some(Signal::SIGKILL as i32), "killed with its run");

        let gone = second.path().to_owned();
        drop(second);
        assert!(!gone.exists());
    }
}
