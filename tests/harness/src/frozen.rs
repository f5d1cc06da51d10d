//! Freezes a process with SIGSTOP.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::Instance;

/// A frozen process. It resumes when this is dropped, so that it can exit after a failed test.
#[derive(Debug)]
pub struct Frozen(Pid);

impl Frozen {
    /// Freezes the child of `instance`. Panics if the child is not running.
    #[must_use]
    pub fn of(instance: &Instance) -> Self {
        Self::new(instance.pid)
    }

    /// Freezes the supervisor of `instance`, so that it cannot restart its child. Panics if the
    /// supervisor is not running.
    #[must_use]
    pub fn supervisor_of(instance: &Instance) -> Self {
        Self::new(instance.supervisor_pid)
    }

    fn new(pid: Option<u32>) -> Self {
        let pid = Pid::from_raw(pid.expect("the process is running").cast_signed());
        kill(pid, Signal::SIGSTOP).expect("sending SIGSTOP");
        Self(pid)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _gone = kill(self.0, Signal::SIGCONT);
    }
}
