//! A running child process. It is awaited and signaled through its pidfd, and killed on drop.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use nix::sys::signal::Signal;
use tokio::io::unix::AsyncFd;

use crate::identity::{IdentityError, ProcessIdentity};
use crate::pidfd::ChildExit;
use crate::{orphans, pidfd};

/// The exit status of a child is unknown. The process itself is certainly gone.
#[derive(Debug, thiserror::Error)]
#[error("process {pid} has exited, but its exit status was already reaped")]
pub struct WaitError {
    /// The child's process ID.
    pub pid: u32,
    /// The operating system's error.
    #[source]
    pub source: io::Error,
}

/// A spawned child process. Only [`Child::wait`] takes its exit status. Dropping it sends SIGKILL.
#[derive(Debug)]
pub struct Child {
    pid: i32,
    /// `None` once [`Child::wait`] has returned, even with an error.
    pidfd: Option<AsyncFd<OwnedFd>>,
    /// The status that [`Child::wait`] has returned.
    exit: Option<ChildExit>,
}

impl Child {
    /// Wraps a child that was just spawned and registered in `orphans`.
    pub(crate) fn adopt(pid: i32) -> io::Result<Self> {
        // The child is not reaped yet, so its PID cannot have been reused.
        let descriptor = pidfd::open(pid)?.ok_or(io::ErrorKind::NotFound)?;
        let pidfd = pidfd::awaitable(descriptor)?;
        Ok(Self { pid, pidfd: Some(pidfd), exit: None })
    }

    /// Returns the process ID. It is valid until [`Child::wait`] returns.
    pub fn pid(&self) -> u32 {
        self.pid.unsigned_abs()
    }

    /// Returns the identity to store in a PID file.
    pub fn identity(&self) -> Result<ProcessIdentity, IdentityError> {
        ProcessIdentity::of(self.pid())?.ok_or(IdentityError::Gone { pid: self.pid() })
    }

    /// Waits for the child to exit and reaps it. Later calls return the same status. Cancel-safe.
    pub async fn wait(&mut self) -> Result<ChildExit, WaitError> {
        if let Some(exit) = self.exit {
            return Ok(exit);
        }

        let exited = self.exited().await;
        orphans::forget(self.pid);
        self.pidfd = None;

        let exit = exited.map_err(|source| WaitError { pid: self.pid(), source })?;
        self.exit = Some(exit);
        Ok(exit)
    }

    /// Sends a signal. Returns `false` if the child has already exited.
    pub fn signal(&self, signal: Signal) -> io::Result<bool> {
        match &self.pidfd {
            Some(pidfd) => pidfd::signal(pidfd.get_ref().as_fd(), signal),
            None => Ok(false),
        }
    }

    /// Waits for the exit and reaps the child. Fails at once if an earlier wait has failed.
    async fn exited(&self) -> io::Result<ChildExit> {
        let Some(pidfd) = &self.pidfd else { return Err(io::ErrorKind::NotFound.into()) };
        loop {
            let mut readable = pidfd.readable().await?;
            if let Some(exit) = pidfd::reap(pidfd.get_ref().as_fd())? {
                return Ok(exit);
            }
            readable.clear_ready();
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let Some(pidfd) = self.pidfd.take() else { return };
        let descriptor = pidfd.into_inner();
        // An error cannot be reported here. The death signal kills the child when the parent exits.
        drop(pidfd::signal(descriptor.as_fd(), Signal::SIGKILL));
        orphans::abandon(self.pid, descriptor);
    }
}
