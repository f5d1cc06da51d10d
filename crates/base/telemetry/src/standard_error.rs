//! A standard error writer that drops lines instead of blocking a single-threaded process.
//!
//! A container runtime that is being replaced reads no logs for minutes. Meanwhile the child fills
//! the pipe that it shares with the supervisor.

use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

/// How long a line waits for a busy reader. Probes must still be answered within a second.
const WRITE_TIMEOUT_MS: u8 = 250;

/// Set if the last line was dropped. The next line then does not wait.
static STALLED: AtomicBool = AtomicBool::new(false);

#[derive(Debug, Clone, Copy)]
pub(crate) struct StandardError;

impl Write for StandardError {
    /// Writes a line, or fails if standard error does not become writable in time. A writable pipe
    /// accepts 4096 bytes (`PIPE_BUF`) without blocking. Few lines are longer.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut stderr = io::stderr().lock();
        let timeout = if STALLED.load(Ordering::Relaxed) { 0 } else { WRITE_TIMEOUT_MS };
        let writable = loop {
            let mut descriptors = [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)];
            match poll(&mut descriptors, PollTimeout::from(timeout)) {
                Err(Errno::EINTR) => {}
                result => break result? > 0,
            }
        };

        STALLED.store(!writable, Ordering::Relaxed);
        if writable { stderr.write(line) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
