//! Copies bytes between kube-apiserver and a tunnel, and retires the tunnel of a draining server.
//!
//! Go repeats a POST on a new connection only if no byte of it was written. Closing an idle
//! connection races with the next request, which fails a webhook call. So the relay first shuts down
//! the reading side of the Unix socket. A request is then either in the socket and gets its response,
//! or fails completely and is repeated.

use std::cell::Cell;
use std::future::pending;
use std::io;
use std::net::Shutdown;
use std::os::fd::AsFd as _;
use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep};
use tokio_util::io::InspectReader;

/// The silence after a response that counts as idle when a drain begins. A shorter one may be a pause
/// within a handshake or a response.
const FIRST_IDLE_TIME: Duration = Duration::from_secs(1);
/// The idle time halves at this interval, so that a busy connection is retired in its longest pause.
const HALVING_INTERVAL: Duration = Duration::from_millis(500);
const MIN_IDLE_TIME: Duration = Duration::from_millis(10);
/// Keeps the divisor from overflowing. [`MIN_IDLE_TIME`] is reached sooner.
const MAX_HALVINGS: u128 = 16;
const BUFFER_SIZE: usize = 8 * 1024;

/// Returns the silence that counts as idle, `draining_for` into a drain.
fn idle_time(draining_for: Duration) -> Duration {
    let halvings = (draining_for.as_millis() / HALVING_INTERVAL.as_millis()).min(MAX_HALVINGS) as u32;
    (FIRST_IDLE_TIME / 2_u32.pow(halvings)).max(MIN_IDLE_TIME)
}

/// Relays until either side closes, or until the connection is idle after `draining` has resolved.
pub(super) async fn relay(
    mut client: UnixStream,
    tunnel: impl AsyncRead + AsyncWrite,
    draining: impl Future<Output = ()>,
) -> io::Result<()> {
    // When the tunnel last sent data. `None` while the client waits for a response.
    let responded = Cell::new(None);
    let (mut from_client, mut to_client) = client.split();
    let (from_tunnel, mut to_tunnel) = tokio::io::split(tunnel);
    let mut from_tunnel = InspectReader::new(from_tunnel, |_: &[u8]| responded.set(Some(Instant::now())));

    let requests = async {
        let mut idle = pin!(until_idle(draining, &responded));
        let mut buffer = vec![0; BUFFER_SIZE];
        let mut retired = false;
        loop {
            let length = tokio::select! {
                biased;
                length = from_client.read(&mut buffer) => length?,
                () = &mut idle, if !retired => {
                    stop_reading(from_client.as_ref())?;
                    retired = true;
                    continue;
                }
            };
            if length == 0 {
                // A request that arrived just before the shutdown still needs its response.
                let awaits_response = retired && responded.get().is_none();
                return if awaits_response { pending().await } else { Ok(()) };
            }

            responded.set(None);
            to_tunnel.write_all(&buffer[..length]).await?;
            to_tunnel.flush().await?;
        }
    };

    tokio::select! {
        ended = requests => ended,
        ended = tokio::io::copy(&mut from_tunnel, &mut to_client) => ended.map(drop),
    }
}

/// Resolves once `draining` has resolved, no request is open, and the tunnel has been silent for
/// [`idle_time`].
async fn until_idle(draining: impl Future<Output = ()>, responded: &Cell<Option<Instant>>) {
    draining.await;
    let began = Instant::now();
    while responded.get().is_none_or(|at| at.elapsed() < idle_time(began.elapsed())) {
        sleep(MIN_IDLE_TIME).await;
    }
}

/// Makes the peer's next write fail. Data that it has already written can still be read.
fn stop_reading(socket: &UnixStream) -> io::Result<()> {
    // tokio can shut down only the writing side.
    std::os::unix::net::UnixStream::from(socket.as_fd().try_clone_to_owned()?).shutdown(Shutdown::Read)
}

/// The longest request or response head. Real ones have fewer than 400 bytes.
pub(super) const MAX_HEAD: usize = 4096;

/// Reads an HTTP head. Single bytes are read, so that the tunnel's data stays in the stream.
pub(super) async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() == MAX_HEAD {
            return Err(io::Error::other("the HTTP head is too long"));
        }
        head.push(stream.read_u8().await?);
    }
    Ok(String::from_utf8_lossy_owned(head))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use tokio::io::duplex;

    use super::*;

    #[test]
    fn the_idle_time_shrinks_to_its_minimum_within_a_drain() {
        let after = |millis| idle_time(Duration::from_millis(millis));
        assert_eq!([0, 500, 3500, u64::MAX].map(after), [1000, 500, 10, 10].map(Duration::from_millis));
    }

    #[tokio::test(start_paused = true)]
    async fn a_draining_tunnel_delivers_a_slow_response_and_then_closes() {
        let (mut api_server, socket) = UnixStream::pair().unwrap();
        let (tunnel, mut webhook) = duplex(64);

        let exchange = async {
            api_server.write_all(b"?").await.unwrap();
            assert_eq!(webhook.read_u8().await.unwrap(), b'?');
            sleep(Duration::from_secs(5)).await;
            webhook.write_all(b"!").await.unwrap();
            let mut response = Vec::new();
            api_server.read_to_end(&mut response).await.unwrap();
            assert_eq!(response, b"!");
        };

        tokio::join!(relay(socket, tunnel, ready(())), exchange).0.unwrap();
    }

    #[tokio::test]
    async fn a_request_is_either_delivered_or_not_written() {
        let (mut api_server, mut socket) = UnixStream::pair().unwrap();
        api_server.write_all(b"early").await.unwrap();
        stop_reading(&socket).unwrap();

        assert_eq!(api_server.write(b"late").await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        let mut received = Vec::new();
        socket.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"early");

        socket.write_all(b"!").await.unwrap();
        assert_eq!(api_server.read_u8().await.unwrap(), b'!');
    }
}
