//! A hold on a process that a test is about to hurt. Refuses to fail for one that has ended: faults meet each other.

use base_process::{ProcessHandle, ProcessIdentity};

/// Whoever has this pid now, and nobody who gets it later. None if there is nobody.
#[must_use]
pub fn open_process(pid: u32) -> Option<ProcessHandle> {
    ProcessIdentity::of(pid).ok()??.open().ok()?
}
