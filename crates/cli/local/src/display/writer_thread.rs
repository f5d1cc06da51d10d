//! Writes on a thread of its own: a terminal that was stopped (Ctrl-S), or a program that reads slowly, holds up nobody else.
//! Refuses to remember without end: who is far behind misses something.

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

/// Texts that may wait to be written. A start has about a hundred, of 2 KiB at most.
const LONGEST_QUEUE: usize = 256;
/// How long the last ones may take once nobody has more to say.
const LAST_WORDS_LIMIT: Duration = Duration::from_secs(1);

/// Takes each text at once and whole, or not at all.
pub(super) struct WriterThread {
    /// None once nothing more comes.
    texts: Option<SyncSender<Vec<u8>>>,
    /// Closed when the thread ends.
    ended: Receiver<()>,
}

impl WriterThread {
    pub(super) fn start(mut output: impl Write + Send + 'static) -> io::Result<Self> {
        let (texts, received) = sync_channel::<Vec<u8>>(LONGEST_QUEUE);
        let (ends, ended) = sync_channel(0);
        std::thread::Builder::new().name("display".to_owned()).spawn(move || {
            let _closed_at_the_end = ends;
            for text in received {
                if output.write_all(&text).and_then(|()| output.flush()).is_err() {
                    return;
                }
            }
        })?;
        Ok(Self { texts: Some(texts), ended })
    }
}

impl Write for WriterThread {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let texts = self.texts.as_ref().ok_or(io::ErrorKind::BrokenPipe)?;
        match texts.try_send(text.to_vec()) {
            Ok(()) => Ok(text.len()),
            Err(TrySendError::Full(_)) => Err(io::ErrorKind::WouldBlock.into()),
            Err(TrySendError::Disconnected(_)) => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for WriterThread {
    fn drop(&mut self) {
        self.texts = None;
        // A thread that still hangs ends with the process.
        let _ended = self.ended.recv_timeout(LAST_WORDS_LIMIT);
    }
}
