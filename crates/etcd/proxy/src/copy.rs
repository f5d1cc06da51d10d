//! Copies one direction of a call, no faster than its receiver reads.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::{RecvStream, SendStream};

/// The side that has ended a copy early.
#[derive(Debug)]
pub(crate) enum Broken {
    Sender(h2::Error),
    Receiver,
}

/// Copies all data, but not the trailers.
///
/// The sender's window opens only for data that has been passed on, so a receiver that stalls costs at most
/// one window of memory.
pub(crate) async fn copy(from: &mut RecvStream, to: &mut SendStream<Bytes>) -> Result<(), Broken> {
    let mut backlog = Vec::new();
    poll_fn(|context| poll_copy(context, from, to, &mut backlog)).await
}

/// `backlog` holds the data that waits for the receiver. Left in the stream, each small frame would keep a
/// whole read buffer of its connection alive.
fn poll_copy(
    context: &mut Context<'_>,
    from: &mut RecvStream,
    to: &mut SendStream<Bytes>,
    backlog: &mut Vec<u8>,
) -> Poll<Result<(), Broken>> {
    if to.poll_reset(context).is_ready() {
        return Poll::Ready(Err(Broken::Receiver));
    }

    loop {
        if !backlog.is_empty() && has_room(context, to)? {
            pass_on(std::mem::take(backlog).into(), from, to)?;
        }

        let Some(data) = ready!(from.poll_data(context)).transpose().map_err(Broken::Sender)? else {
            if !backlog.is_empty() {
                pass_on(std::mem::take(backlog).into(), from, to)?;
            }
            return Poll::Ready(Ok(()));
        };

        if backlog.is_empty() && has_room(context, to)? {
            pass_on(data, from, to)?;
        } else {
            backlog.extend_from_slice(&data);
        }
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

fn pass_on(data: Bytes, from: &mut RecvStream, to: &mut SendStream<Bytes>) -> Result<(), Broken> {
    let length = data.len();
    to.send_data(data, false).map_err(|_| Broken::Receiver)?;
    from.flow_control().release_capacity(length).map_err(Broken::Sender)
}
