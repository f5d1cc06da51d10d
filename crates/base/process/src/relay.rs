//! Relays a child's standard error to its destination, and shows each line to an observer.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::process::Stdio;

use nix::fcntl::{FcntlArg, fcntl};
use tokio::sync::oneshot;

/// A longer line is relayed in parts.
const MAX_LINE_BYTES: u64 = 64 * 1024;
/// The largest pipe that needs no privileges. It keeps the child from blocking while the parent gets
/// no CPU time, and uses memory only when it fills.
const PIPE_BYTES: i32 = 1024 * 1024;

/// The relay of one child's standard error. It keeps running when this handle is dropped.
#[derive(Debug)]
pub struct Relay(oneshot::Receiver<()>);

impl Relay {
    /// Returns the relay and the child's standard error.
    ///
    /// The relay has its own thread. If the destination stalls, it blocks the child as a direct
    /// write would, but never the parent.
    pub(crate) fn start(
        mut destination: File,
        mut observe: impl FnMut(&[u8]) + Send + 'static,
    ) -> io::Result<(Self, Stdio)> {
        let (reads, writes) = io::pipe()?;
        // If this fails, the pipe keeps its default size.
        #[cfg(target_os = "linux")]
        let _best_effort = fcntl(&writes, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES));

        let (running, finished) = oneshot::channel();
        std::thread::Builder::new().name("stderr-relay".to_owned()).spawn(move || {
            // Dropped when the thread ends, which resolves `finished`.
            let _running = running;
            let mut reader = BufReader::new(reads);
            let mut line = Vec::new();
            while (&mut reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|read| read > 0) {
                observe(&line);
                // One write per line keeps the parent's own lines from landing inside it. A full
                // disk loses the line, but must not stop the child.
                let _lost = destination.write_all(&line);
                line.clear();
            }
        })?;
        Ok((Self(finished), writes.into()))
    }

    /// Waits until the child and its descendants have closed the stream and all lines are written.
    pub async fn finished(self) {
        let _closed = self.0.await;
    }
}
