//! Identifies a process by PID, start time and boot ID, so that a PID file is safe against PID
//! reuse.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use crate::pidfd;

/// A unique identity of a process. It is serialized in PID files.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProcessIdentity {
    /// The process ID.
    pub pid: u32,
    /// The start time in clock ticks since boot (field 22 of `/proc/<pid>/stat`).
    pub start_time: u64,
    /// The kernel's boot ID. Ticks and PIDs restart at every boot.
    pub boot: String,
}

/// A process cannot be identified.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum IdentityError {
    /// A file in `/proc` cannot be read.
    #[error("cannot read {path}")]
    Unreadable {
        path: String,
        #[source]
        source: io::Error,
    },
    /// A file in `/proc` has an unknown format.
    #[error("cannot parse {path}: {content}")]
    Malformed { path: String, content: String },
    /// The pidfd cannot be opened.
    #[error("cannot open a pidfd for process {pid}")]
    Descriptor {
        pid: u32,
        #[source]
        source: io::Error,
    },
    /// The process has exited.
    #[error("process {pid} has exited")]
    Gone { pid: u32 },
}

impl ProcessIdentity {
    /// Returns the identity of the live process with this PID, if there is one.
    pub fn of(pid: u32) -> Result<Option<Self>, IdentityError> {
        let Some(stat) = stat_of(pid)?.filter(|stat| !stat.exited) else { return Ok(None) };
        let boot = read_proc("/proc/sys/kernel/random/boot_id")?.unwrap_or_default().trim().to_owned();
        Ok(Some(Self { pid, start_time: stat.start_time, boot }))
    }

    /// Returns the identity of the current process.
    pub fn own() -> Result<Self, IdentityError> {
        let pid = std::process::id();
        Self::of(pid)?.ok_or(IdentityError::Gone { pid })
    }

    /// Returns whether this process is alive. A zombie is not.
    pub fn is_alive(&self) -> Result<bool, IdentityError> {
        Ok(Self::of(self.pid)?.as_ref() == Some(self))
    }

    /// Opens a handle to signal and await this process. Returns `None` if it has exited.
    pub fn open(&self) -> Result<Option<ProcessHandle>, IdentityError> {
        let descriptor = pidfd::open(self.pid.cast_signed())
            .map_err(|source| IdentityError::Descriptor { pid: self.pid, source })?;
        let Some(descriptor) = descriptor else { return Ok(None) };
        // Check after opening. If the identity still matches, the pidfd refers to this process.
        Ok(self.is_alive()?.then_some(ProcessHandle { pid: self.pid, descriptor }))
    }
}

/// A pidfd for a process that does not have to be a child.
#[derive(Debug)]
pub struct ProcessHandle {
    pid: u32,
    descriptor: OwnedFd,
}

impl ProcessHandle {
    /// Returns the process ID, for use in messages.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Sends a signal. Returns `false` if the process has already exited.
    pub fn signal(&self, signal: Signal) -> io::Result<bool> {
        pidfd::signal(self.descriptor.as_fd(), signal)
    }

    /// Returns whether the process has exited.
    pub fn has_exited(&self) -> io::Result<bool> {
        pidfd::has_exited(self.descriptor.as_fd())
    }

    /// Waits until the process has exited. Cancel-safe. Requires a tokio runtime.
    pub async fn exited(&self) -> io::Result<()> {
        let descriptor = pidfd::awaitable(self.descriptor.as_fd())?;
        descriptor.readable().await?.retain_ready();
        Ok(())
    }
}

/// Selected fields of `/proc/<pid>/stat`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Stat {
    /// Whether the process is a zombie or being reaped.
    pub(crate) exited: bool,
    /// Whether the thread is running or waiting for a CPU.
    runnable: bool,
    pub(crate) parent: i32,
    /// In clock ticks since boot.
    pub(crate) start_time: u64,
    /// User and system time, in clock ticks.
    cpu_time: u64,
}

/// Returns the CPU time that a process has used, in steps of 10 ms (`USER_HZ`). Returns `None` if
/// the process is gone or `/proc` cannot be read.
pub fn cpu_time(pid: u32) -> Option<std::time::Duration> {
    let Ok(Some(stat)) = stat_of(pid) else { return None };
    Some(std::time::Duration::from_millis(stat.cpu_time.saturating_mul(10)))
}

/// Returns whether a thread of the process is running or waiting for a CPU at this moment. That
/// includes a thread that its cgroup throttles. Returns `false` if `/proc` cannot be read.
pub fn is_runnable(pid: u32) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{pid}/task")) else { return false };
    // A thread that cannot be read is skipped. It may have exited since the listing.
    threads
        .flatten()
        .filter_map(|thread| parse_stat(&std::fs::read_to_string(thread.path().join("stat")).ok()?))
        .any(|stat| stat.runnable)
}

/// Reads `/proc/<pid>/stat`. Returns `None` if the process is gone.
pub(crate) fn stat_of(pid: u32) -> Result<Option<Stat>, IdentityError> {
    let path = format!("/proc/{pid}/stat");
    let Some(content) = read_proc(&path)? else { return Ok(None) };
    parse_stat(&content).map(Some).ok_or(IdentityError::Malformed { path, content })
}

/// The numbers of the fields of `/proc/<pid>/stat`, under their names in proc(5).
mod stat_field {
    /// The first field after the command name.
    pub(super) const STATE: usize = 3;
    pub(super) const PPID: usize = 4;
    pub(super) const UTIME: usize = 14;
    pub(super) const STIME: usize = 15;
    pub(super) const STARTTIME: usize = 22;
}

fn parse_stat(content: &str) -> Option<Stat> {
    // The command name may contain spaces and parentheses, so split at the last parenthesis.
    let (_name, rest) = content.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split_ascii_whitespace().collect();

    let field = |number: usize| fields.get(number - stat_field::STATE).copied();
    let state = field(stat_field::STATE)?;
    let user_time: u64 = field(stat_field::UTIME)?.parse().ok()?;
    let system_time: u64 = field(stat_field::STIME)?.parse().ok()?;
    Some(Stat {
        exited: matches!(state, "Z" | "X" | "x"),
        runnable: state == "R",
        parent: field(stat_field::PPID)?.parse().ok()?,
        start_time: field(stat_field::STARTTIME)?.parse().ok()?,
        cpu_time: user_time + system_time,
    })
}

/// Reads a file in `/proc`. Returns `None` if its process is gone. ESRCH means that the process
/// exited during the read.
fn read_proc(path: &str) -> Result<Option<String>, IdentityError> {
    match std::fs::read(path) {
        Ok(content) => Ok(Some(String::from_utf8_lossy_owned(content))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.raw_os_error() == Some(nix::libc::ESRCH) => Ok(None),
        Err(source) => Err(IdentityError::Unreadable { path: path.to_owned(), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_spaces_and_parentheses_does_not_shift_the_fields() {
        let line = "42 (a) b) (c)) Z 7 42 42 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 123456 9 10 11";
        assert_eq!(
            parse_stat(line),
            Some(Stat { exited: true, runnable: false, parent: 7, start_time: 123_456, cpu_time: 11 })
        );
    }

    #[test]
    fn another_start_time_or_boot_is_another_process() {
        let own = ProcessIdentity::own().unwrap();
        assert!(own.is_alive().unwrap());
        assert!(own.open().unwrap().is_some_and(|handle| !handle.has_exited().unwrap()));

        for other in [
            ProcessIdentity { start_time: own.start_time + 1, ..own.clone() },
            ProcessIdentity { boot: "another".into(), ..own.clone() },
        ] {
            assert!(!other.is_alive().unwrap());
            assert!(other.open().unwrap().is_none());
        }
    }

    #[test]
    fn identity_round_trips_through_json() {
        let own = ProcessIdentity::own().unwrap();
        let text = serde_json::to_string(&own).unwrap();
        assert!(text.contains("startTime"), "{text}");
        assert_eq!(serde_json::from_str::<ProcessIdentity>(&text).unwrap(), own);
    }
}
