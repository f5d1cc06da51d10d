//! Standard error for a process that does everything on one thread: a line that nobody takes is lost, and holds nothing up.
//! Refuses to wait for long. A container runtime that is being replaced reads no logs for minutes, while the child fills the
//! pipe that it shares with us.

use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

/// How long a line waits for a reader that is only busy, in milliseconds: probes are to be answered within a second.
const PATIENCE: u8 = 250;

/// Whether the last line was not taken: then the next one waits for nobody.
static STANDS_STILL: AtomicBool = AtomicBool::new(false);

#[derive(Debug, Clone, Copy)]
pub(crate) struct StandardError;

impl Write for StandardError {
    /// What is told to have room takes 4096 bytes (`PIPE_BUF`) at once; few lines are longer.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut stderr = io::stderr().lock();
        let patience = if STANDS_STILL.load(Ordering::Relaxed) { 0 } else { PATIENCE };
        let has_room = loop {
            let mut asked = [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)];
            match poll(&mut asked, PollTimeout::from(patience)) {
                Err(Errno::EINTR) => {}
                answer => break answer? > 0,
            }
        };
        STANDS_STILL.store(!has_room, Ordering::Relaxed);
        if has_room { stderr.write(line) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
