//! Accepts connections and forwards them to backends according to the current [`Routing`].

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use base_names::timings::Keepalive;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

use crate::proxy::accept::accept_connections;
use crate::proxy::descriptors;
use crate::proxy::routing::Routing;
use crate::proxy::usage::Usage;
use crate::tcp_options::{TcpKeepIdle, set_user_timeout};

type RoutingReceiver = watch::Receiver<Routing>;

/// How long a new connection waits for a usable backend.
const BACKEND_WAIT: Duration = Duration::from_secs(5);
/// The buffer of each direction. It holds two TLS records of the largest size.
const BUFFER_BYTES: usize = 32 * 1024;
/// Timeout for connecting to a backend. Connecting takes one round trip, unless the backend's
/// machine is down or its backlog is full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// TCP keepalive for clients and standing connections. It frees those of a peer whose machine died.
const SLOW_KEEPALIVE: TcpKeepalive = TcpKeepalive { idle_seconds: 30, interval_seconds: 10, probes: 3 };
/// TCP keepalive for backends. A connection to a dead machine is closed within five seconds, even
/// if it is idle and no health probe is running.
const FAST_KEEPALIVE: TcpKeepalive = TcpKeepalive {
    idle_seconds: Keepalive::PROXY_BACKEND.idle_seconds,
    interval_seconds: 1,
    probes: Keepalive::PROXY_BACKEND.timeout_seconds,
};
/// `TCP_USER_TIMEOUT` for backends in milliseconds: how long data may stay unacknowledged or
/// blocked by a zero window.
const BACKEND_USER_TIMEOUT_MS: u32 = Keepalive::PROXY_BACKEND.total_seconds() * 1000;

/// When the kernel probes an idle connection, and after how many unanswered probes it closes it.
#[derive(Clone, Copy)]
struct TcpKeepalive {
    idle_seconds: u32,
    interval_seconds: u32,
    probes: u32,
}

/// Chooses round-robin among the usable backends that were not tried yet.
fn choose(usable: &[SocketAddr], tried: &[SocketAddr], sequence: usize) -> Option<SocketAddr> {
    let eligible: Vec<_> = usable.iter().filter(|backend| !tried.contains(backend)).collect();
    if eligible.is_empty() { None } else { Some(*eligible[sequence % eligible.len()]) }
}

/// Forwards connections from `listener` until `stop` is canceled, then closes all open connections.
/// Must be called in a `LocalSet`.
pub async fn serve(listener: TcpListener, backends: watch::Receiver<Routing>, stop: CancellationToken) {
    serve_with(listener, backends, stop, Rc::default()).await;
}

/// Like [`serve`], and records what the connections see in `usage`.
pub(crate) async fn serve_with(
    listener: TcpListener,
    backends: watch::Receiver<Routing>,
    stop: CancellationToken,
    usage: Rc<Usage>,
) {
    let mut sequence = 0_usize;
    let forward = |(client, _peer)| {
        sequence = sequence.wrapping_add(1);
        let backends = backends.clone();
        let usage = Rc::clone(&usage);
        async move { forward_connection(client, backends, sequence, &usage).await }
    };

    let accept = async || listener.accept().await;
    let accepting = accept_connections(descriptors::permits(), descriptors::REMEDY, accept, forward);
    stop.run_until_cancelled(accepting).await;
}

async fn forward_connection(
    mut client: TcpStream,
    mut backends: RoutingReceiver,
    sequence: usize,
    usage: &Usage,
) -> io::Result<()> {
    keep_alive_slowly(&client);
    let Some((address, backend)) = connect(&mut backends, sequence, usage).await else {
        tracing::debug!("no backend became usable in time; closed client connection");
        return Ok(());
    };

    let last_received = usage.connected(address);
    let mut backend = InspectReader::new(backend, |_: &[u8]| last_received.set(Instant::now()));
    tokio::select! {
        copied = copy_bidirectional_with_sizes(&mut client, &mut backend, BUFFER_BYTES, BUFFER_BYTES) => {
            if copied.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
                usage.failed(address);
            }
            copied.map(drop)
        }
        () = until_lost(&mut backends, address) => {
            tracing::debug!(backend = %address, "closed connection to lost backend");
            Ok(())
        }
    }
}

/// Connects to a usable backend, waiting for one if necessary. Returns `None` after
/// [`BACKEND_WAIT`], or if the routing is no longer updated.
async fn connect(
    backends: &mut RoutingReceiver,
    sequence: usize,
    usage: &Usage,
) -> Option<(SocketAddr, TcpStream)> {
    let deadline = Instant::now() + BACKEND_WAIT;
    loop {
        let usable = backends.borrow_and_update().usable.clone();
        if let Some((backend, stream)) = connect_to_any(&usable, &mut Vec::new(), sequence, usage).await {
            set_user_timeout(&stream, BACKEND_USER_TIMEOUT_MS);
            return Some((backend, stream));
        }

        // There was no candidate, or every attempt failed. Wait for the routing to change.
        tokio::time::timeout_at(deadline, backends.changed()).await.ok()?.ok()?;
    }
}

/// Connects to one of the `candidates` that is not in `tried`, and adds each attempt to `tried`.
pub(crate) async fn connect_to_any(
    candidates: &[SocketAddr],
    tried: &mut Vec<SocketAddr>,
    sequence: usize,
    usage: &Usage,
) -> Option<(SocketAddr, TcpStream)> {
    while let Some(backend) = choose(candidates, tried, sequence) {
        tried.push(backend);
        match open(backend, FAST_KEEPALIVE).await {
            Ok(stream) => return Some((backend, stream)),
            Err(error) => {
                tracing::debug!(%backend, %error, "cannot connect to backend");
                usage.failed(backend);
            }
        }
    }
    None
}

/// Opens a connection that lasts through a short cut of the network. It fails when sent data stays
/// unacknowledged for `patience`.
pub async fn connect_standing(backend: SocketAddr, patience: Duration) -> io::Result<TcpStream> {
    let stream = open(backend, SLOW_KEEPALIVE).await?;
    set_user_timeout(&stream, patience.as_millis() as u32);
    Ok(stream)
}

async fn open(backend: SocketAddr, keepalive: TcpKeepalive) -> io::Result<TcpStream> {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(backend)).await;
    let stream = connected.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))??;
    keep_alive(&stream, keepalive);
    Ok(stream)
}

/// Resolves when the routing says that the connections to `address` must be closed.
pub(crate) async fn until_lost(backends: &mut RoutingReceiver, address: SocketAddr) {
    if backends.wait_for(|routing| routing.lost.contains(&address)).await.is_err() {
        // The sender is gone, which says nothing about this backend.
        std::future::pending::<()>().await;
    }
}

/// Makes `stream` fail within a minute after its peer's machine has died, and sets `TCP_NODELAY`.
pub fn keep_alive_slowly(stream: &TcpStream) {
    keep_alive(stream, SLOW_KEEPALIVE);
}

fn keep_alive(stream: &TcpStream, keepalive: TcpKeepalive) {
    if let Err(error) = set_socket_options(stream, keepalive) {
        tracing::debug!(%error, "cannot set socket options");
    }
}

fn set_socket_options(stream: &TcpStream, keepalive: TcpKeepalive) -> io::Result<()> {
    stream.set_nodelay(true)?;
    setsockopt(stream, sockopt::KeepAlive, &true)?;
    setsockopt(stream, TcpKeepIdle, &keepalive.idle_seconds)?;
    setsockopt(stream, sockopt::TcpKeepInterval, &keepalive.interval_seconds)?;
    setsockopt(stream, sockopt::TcpKeepCount, &keepalive.probes)?;
    Ok(())
}

#[cfg(test)]
mod tests;
