//! System calls on pidfds. A pidfd always refers to the same process, even if its PID is reused.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use nix::errno::Errno;
use nix::libc;
use nix::sys::signal::Signal;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

#[cfg(not(target_os = "linux"))]
pub(crate) use self::unsupported::{open, reap, signal};

/// The exit status of a reaped child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChildExit {
    /// The child exited with this code.
    Exited(i32),
    /// This signal terminated the child.
    Signaled(i32),
}

/// Opens a close-on-exec pidfd for `pid`. Returns `None` if there is no such process.
#[cfg(target_os = "linux")]
pub(crate) fn open(pid: i32) -> io::Result<Option<OwnedFd>> {
    // SAFETY: The call takes two integers and accesses no memory.
    let result = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
    match Errno::result(result) {
        // SAFETY: The kernel just created this descriptor, so it has no other owner.
        Ok(descriptor) => Ok(Some(unsafe { OwnedFd::from_raw_fd(descriptor as RawFd) })),
        Err(Errno::ESRCH) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// Registers a descriptor with tokio. Panics outside a tokio runtime.
pub(crate) fn awaitable<T: AsFd + AsRawFd>(descriptor: T) -> io::Result<AsyncFd<T>> {
    // SAFETY: `AsFd` guarantees an open descriptor, and no caller replaces it while it is awaited.
    unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) }.map_err(io::Error::from)
}

/// Sends a signal. Returns `false` if the process has already been reaped.
#[cfg(target_os = "linux")]
pub(crate) fn signal(pidfd: BorrowedFd<'_>, signal: Signal) -> io::Result<bool> {
    let no_information = std::ptr::null::<libc::siginfo_t>();
    // SAFETY: The descriptor is borrowed for the call. A null siginfo behaves like kill(2).
    let result = unsafe {
        libc::syscall(
            libc::SYS_pidfd_send_signal,
            pidfd.as_raw_fd(),
            signal as libc::c_int,
            no_information,
            0,
        )
    };
    match Errno::result(result) {
        Ok(_) => Ok(true),
        Err(Errno::ESRCH) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Returns whether the process has exited. It may still be a zombie.
pub(crate) fn has_exited(pidfd: BorrowedFd<'_>) -> io::Result<bool> {
    let mut descriptors = [nix::poll::PollFd::new(pidfd, nix::poll::PollFlags::POLLIN)];
    Ok(nix::poll::poll(&mut descriptors, nix::poll::PollTimeout::ZERO)? > 0)
}

/// Reaps a child without blocking. Returns `None` while it is running.
#[cfg(target_os = "linux")]
pub(crate) fn reap(pidfd: BorrowedFd<'_>) -> io::Result<Option<ChildExit>> {
    let found = wait_without_blocking(libc::P_PIDFD, pidfd.as_raw_fd() as libc::id_t, libc::WEXITED)?;
    Ok(found.map(|(_pid, exit)| exit))
}

/// Reaps the zombie that [`peek_at_any_zombie`] just returned.
pub(crate) fn reap_zombie(pid: i32) -> io::Result<()> {
    wait_without_blocking(libc::P_PID, pid as libc::id_t, libc::WEXITED).map(drop)
}

/// Returns the PID of any zombie child without reaping it.
pub(crate) fn peek_at_any_zombie() -> io::Result<Option<i32>> {
    match wait_without_blocking(libc::P_ALL, 0, libc::WEXITED | libc::WNOWAIT) {
        Ok(found) => Ok(found.map(|(pid, _exit_status)| pid)),
        Err(error) if error.raw_os_error() == Some(libc::ECHILD) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Calls waitid(2), and returns the PID and the status of an exited child, or `None` if none has
/// exited.
///
/// Uses libc, because nix's `waitid` loses a child that a real-time signal terminated.
fn wait_without_blocking(
    kind: libc::idtype_t,
    id: libc::id_t,
    flags: libc::c_int,
) -> io::Result<Option<(i32, ChildExit)>> {
    let information = loop {
        // SAFETY: siginfo_t is plain data, and all zeros is a valid value.
        let mut information: libc::siginfo_t = unsafe { std::mem::zeroed() };
        // SAFETY: `information` is writable and outlives the call.
        let result = unsafe { libc::waitid(kind, id, &raw mut information, flags | libc::WNOHANG) };
        match Errno::result(result) {
            Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno.into()),
            Ok(_) => break information,
        }
    };

    // SAFETY: After waitid, the SIGCHLD fields are valid, or zero if no child was found.
    let (pid, status) = unsafe { (information.si_pid(), information.si_status()) };
    if pid == 0 {
        return Ok(None);
    }

    let exit = match information.si_code {
        libc::CLD_EXITED => ChildExit::Exited(status),
        _ => ChildExit::Signaled(status),
    };
    Ok(Some((pid, exit)))
}

/// Only Linux has pidfds.
#[cfg(not(target_os = "linux"))]
mod unsupported {
    use super::{BorrowedFd, ChildExit, OwnedFd, Signal, io};

    pub(crate) fn open(_pid: i32) -> io::Result<Option<OwnedFd>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn signal(_pidfd: BorrowedFd<'_>, _signal: Signal) -> io::Result<bool> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn reap(_pidfd: BorrowedFd<'_>) -> io::Result<Option<ChildExit>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
