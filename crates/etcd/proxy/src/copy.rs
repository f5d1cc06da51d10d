//! Copies one direction of a call, no faster than its receiver reads.

use std::future::poll_fn;
use std::mem::take;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::{RecvStream, SendStream};

/// A frame below this size is copied if it has to wait. It would keep a whole read buffer alive.
const SMALL_FRAME_BYTES: usize = 4096;

/// The side that has ended a copy early.
#[derive(Debug)]
pub(crate) enum Broken {
    Sender(h2::Error),
    Receiver,
}

/// The data that has arrived, and that the receiver has not taken yet.
#[derive(Default)]
struct Backlog {
    /// Its size, by which the sender's window is smaller.
    bytes: usize,
    /// Its small frames. The others wait in the receiver's stream.
    small: Vec<u8>,
}

/// Copies all data, but not the trailers.
///
/// The sender's window opens only while the receiver takes data, so a receiver that stalls costs about one
/// window of memory.
pub(crate) async fn copy(from: &mut RecvStream, to: &mut SendStream<Bytes>) -> Result<(), Broken> {
    let mut backlog = Backlog::default();
    poll_fn(|context| poll_copy(context, from, to, &mut backlog)).await
}

fn poll_copy(
    context: &mut Context<'_>,
    from: &mut RecvStream,
    to: &mut SendStream<Bytes>,
    backlog: &mut Backlog,
) -> Poll<Result<(), Broken>> {
    if to.poll_reset(context).is_ready() {
        return Poll::Ready(Err(Broken::Receiver));
    }

    loop {
        if backlog.bytes > 0 && has_room(context, to)? {
            backlog.flush(to)?;
            from.flow_control().release_capacity(take(&mut backlog.bytes)).map_err(Broken::Sender)?;
        }

        let Some(data) = ready!(from.poll_data(context)).transpose().map_err(Broken::Sender)? else {
            return Poll::Ready(backlog.flush(to));
        };

        backlog.bytes += data.len();
        if data.len() < SMALL_FRAME_BYTES && !has_room(context, to)? {
            backlog.small.extend_from_slice(&data);
        } else {
            backlog.flush(to)?;
            to.send_data(data, false).map_err(|_| Broken::Receiver)?;
        }
    }
}

impl Backlog {
    /// Passes on the small frames.
    fn flush(&mut self, to: &mut SendStream<Bytes>) -> Result<(), Broken> {
        if self.small.is_empty() {
            return Ok(());
        }
        to.send_data(take(&mut self.small).into(), false).map_err(|_| Broken::Receiver)
    }
}

/// Returns whether the receiver takes more data. If not, the task wakes when it does.
fn has_room(context: &mut Context<'_>, to: &mut SendStream<Bytes>) -> Result<bool, Broken> {
    to.reserve_capacity(1);
    if to.capacity() > 0 {
        return Ok(true);
    }

    match to.poll_capacity(context) {
        Poll::Pending => Ok(false),
        Poll::Ready(Some(Ok(_))) => Ok(true),
        Poll::Ready(Some(Err(_)) | None) => Err(Broken::Receiver),
    }
}
