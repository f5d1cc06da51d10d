//! Child setup between fork and exec: signal dispositions, session, hostname and death signal.
//!
//! Only async-signal-safe calls are allowed after the fork, so this code must not allocate or lock.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::libc;
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigSet, SigmaskHow, Signal, sigprocmask};
use nix::sys::stat::Mode;
use nix::unistd::{Pid, getppid, setsid, write};

/// The inputs of the child's setup, allocated before the fork.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) death_signal: Option<Signal>,
    pub(crate) own_session: bool,
    pub(crate) hostname: Option<OwnHostname>,
    /// The parent's process ID as the child sees it.
    pub(crate) parent: Pid,
    /// The pipe on which the child reports a failed step. The errno goes through std's own pipe.
    pub(crate) failed_step: OwnedFd,
}

/// A hostname, and the ID maps of the user namespace that an unprivileged process needs to set it.
#[derive(Debug)]
pub(crate) struct OwnHostname {
    name: String,
    user_map: String,
    group_map: String,
}

/// A setup step that can fail. An error without a step came from exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Step {
    Session = b's',
    Hostname = b'h',
    DeathSignal = b'd',
}

impl OwnHostname {
    pub(crate) fn new(name: &str) -> Self {
        let user = nix::unistd::geteuid();
        let group = nix::unistd::getegid();
        Self {
            name: name.to_owned(),
            user_map: format!("{user} {user} 1\n"),
            group_map: format!("{group} {group} 1\n"),
        }
    }

    /// Sets the hostname in a new UTS namespace. Without privileges, also creates a user namespace.
    fn set(&self) -> nix::Result<()> {
        match unshare(CloneFlags::CLONE_NEWUTS) {
            Err(Errno::EPERM) => {
                unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWUTS)?;
                // The kernel requires this before an unprivileged process writes a group map.
                write_file(c"/proc/self/setgroups", b"deny")?;
                write_file(c"/proc/self/uid_map", self.user_map.as_bytes())?;
                write_file(c"/proc/self/gid_map", self.group_map.as_bytes())?;
            }
            result => result?,
        }

        // SAFETY: The pointer and the length describe the same live string.
        Errno::result(unsafe { libc::sethostname(self.name.as_ptr().cast(), self.name.len()) }).map(drop)
    }
}

impl Plan {
    /// Runs in the child, after fork and before exec.
    pub(crate) fn run(&self) -> io::Result<()> {
        reset_signals()?;
        if self.own_session {
            self.step(Step::Session, setsid().map(drop))?;
        }
        if let Some(hostname) = &self.hostname {
            self.step(Step::Hostname, hostname.set())?;
        }

        // This must be last: a change of credentials, such as a new user namespace, clears it.
        if let Some(signal) = self.death_signal {
            self.step(Step::DeathSignal, nix::sys::prctl::set_pdeathsig(signal))?;
            if getppid() != self.parent {
                // The parent died before the death signal was set. Exit with the code that a shell
                // reports for that signal.
                // SAFETY: `_exit` does not run the parent's exit handlers.
                unsafe { libc::_exit(128 + signal as i32) };
            }
        }
        Ok(())
    }

    /// Passes on the `result` of a step. If it is an error, tells the parent which step has failed.
    fn step(&self, step: Step, result: nix::Result<()>) -> io::Result<()> {
        result.map_err(|errno| {
            // If this write fails too, the parent reports an exec error.
            let _ = write(&self.failed_step, &[step as u8]);
            errno.into()
        })
    }
}

/// Reads in the parent which setup step failed. Returns `None` if exec itself failed.
pub(crate) fn read_failed_step(pipe: BorrowedFd<'_>) -> Option<Step> {
    let mut byte = [0_u8];
    if nix::unistd::read(pipe, &mut byte) != Ok(1) {
        return None;
    }
    [Step::Session, Step::Hostname, Step::DeathSignal].into_iter().find(|step| *step as u8 == byte[0])
}

/// Resets all dispositions and the signal mask, because ignored and blocked signals survive exec.
///
/// This uses the raw system call. libc rejects the two or three signals that it reserves, but an
/// ancestor process may still have ignored them.
fn reset_signals() -> io::Result<()> {
    // Larger than any kernel's `struct sigaction`. All zeros mean SIG_DFL, no flags, an empty mask.
    let default = [0_u64; 8];
    let previous = std::ptr::null_mut::<u64>();
    for signal in 1..=LAST_SIGNAL {
        // SAFETY: The kernel reads within `default` and does not write to a null pointer. The call
        // fails harmlessly for SIGKILL and SIGSTOP.
        unsafe {
            libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), previous, SIGNAL_SET_BYTES)
        };
    }
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None).map_err(io::Error::from)
}

fn write_file(path: &CStr, content: &[u8]) -> nix::Result<()> {
    let file = open(path, OFlag::O_WRONLY | OFlag::O_CLOEXEC, Mode::empty())?;
    debug_assert!(file.as_raw_fd() > 2);
    write(&file, content).map(drop)
}

const LAST_SIGNAL: libc::c_int = 64;
/// The size of the kernel's signal set, with one bit for each signal.
const SIGNAL_SET_BYTES: usize = 8;
