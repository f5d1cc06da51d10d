//! Accepts connections and forwards them to backends according to the current [`Routing`].

use std::cell::Cell;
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
use crate::proxy::failures::ConnectFailures;
use crate::proxy::pool::LEADER_WAIT;
use crate::proxy::routing::{Preference, Routing};
use crate::tcp_options::{TcpKeepIdle, set_user_timeout};

type RoutingReceiver = watch::Receiver<Routing>;

/// How long a new connection waits for a usable backend.
const BACKEND_WAIT: Duration = Duration::from_secs(5);
/// The retry interval while the leader rejects connections or an election is in progress.
const LEADER_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The buffer of each direction. gRPC writes up to 32 KiB at once, and a smaller buffer would split that.
const BUFFER_BYTES: usize = 32 * 1024;
/// Timeout for connecting to a backend. Connecting takes one round trip, unless the backend's
/// machine is down or its backlog is full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The idle timeout for connections to a terminating backend that is slow. It covers the slowest
/// etcd write: that waits for about three disk flushes, and etcd replaces a leader whose flushes
/// take a second.
const SLOW_DRAIN_IDLE: Duration = Duration::from_secs(3);
/// TCP keepalive for clients, and for backends that do without [`FAST_KEEPALIVE`]. It frees the
/// connections of a peer whose machine died.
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

/// The backends that a new connection may try now.
struct Candidates {
    addresses: Vec<SocketAddr>,
    /// The pause before the next attempt. With `None`, only a change of the routing causes one.
    retry_after: Option<Duration>,
}

/// Chooses round-robin among the usable backends that were not tried yet.
fn choose(usable: &[SocketAddr], tried: &[SocketAddr], sequence: usize) -> Option<SocketAddr> {
    let eligible: Vec<_> = usable.iter().filter(|backend| !tried.contains(backend)).collect();
    if eligible.is_empty() { None } else { Some(*eligible[sequence % eligible.len()]) }
}

/// Forwards connections from `listener` until `stop` is canceled, then closes all open connections.
/// Must be called in a `LocalSet`.
pub async fn serve(listener: TcpListener, backends: watch::Receiver<Routing>, stop: CancellationToken) {
    serve_with(listener, backends, stop, ConnectFailures::new(Rc::default(), None)).await;
}

/// Like [`serve`], and records failed connection attempts in `failures`.
pub(crate) async fn serve_with(
    listener: TcpListener,
    backends: watch::Receiver<Routing>,
    stop: CancellationToken,
    failures: ConnectFailures,
) {
    let failures = Rc::new(failures);
    let mut sequence = 0_usize;
    let forward = |(client, _peer)| {
        sequence = sequence.wrapping_add(1);
        let backends = backends.clone();
        let failures = Rc::clone(&failures);
        async move { forward_connection(client, backends, sequence, &failures).await }
    };

    let accept = async || listener.accept().await;
    let accepting = accept_connections(descriptors::permits(), descriptors::REMEDY, accept, forward);
    stop.run_until_cancelled(accepting).await;
}

async fn forward_connection(
    client: TcpStream,
    mut backends: RoutingReceiver,
    sequence: usize,
    failures: &ConnectFailures,
) -> io::Result<()> {
    keep_alive_slowly(&client);
    let Some((address, backend)) = connect(&mut backends, sequence, failures).await else {
        tracing::debug!("no backend became usable in time; closed client connection");
        return Ok(());
    };

    let last_received = failures.usage.connected(address);
    let last_active = Cell::new(Instant::now());
    let mut client = InspectReader::new(client, |_: &[u8]| last_active.set(Instant::now()));
    let mut backend = InspectReader::new(backend, |_: &[u8]| {
        last_active.set(Instant::now());
        last_received.set(last_active.get());
    });

    let drained = until_drained(backends.clone(), address, failures, &last_active);
    let lost = until_lost(&mut backends, address);
    tokio::select! {
        copied = copy_bidirectional_with_sizes(&mut client, &mut backend, BUFFER_BYTES, BUFFER_BYTES) => {
            if copied.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
                failures.usage.failed(address);
            }
            return copied.map(drop);
        }
        () = lost => tracing::debug!(backend = %address, "closed connection to lost backend"),
        () = drained => {
            tracing::debug!(backend = %address, "closed idle connection to terminating backend");
        }
    }
    Ok(())
}

/// Resolves when the backend is terminating, and has had enough time to answer the last request.
async fn until_drained(
    backends: RoutingReceiver,
    address: SocketAddr,
    failures: &ConnectFailures,
    last_active: &Cell<Instant>,
) {
    loop {
        failures.until_idle(address, last_active).await;
        let answered_by = last_active.get() + SLOW_DRAIN_IDLE;
        if !backends.borrow().slow_to_drain.contains(&address) || Instant::now() >= answered_by {
            return;
        }
        tokio::time::sleep_until(answered_by).await;
    }
}

/// Connects to a usable backend, waiting for one if necessary. Returns `None` after
/// [`BACKEND_WAIT`], or if the routing is no longer updated.
async fn connect(
    backends: &mut RoutingReceiver,
    sequence: usize,
    failures: &ConnectFailures,
) -> Option<(SocketAddr, TcpStream)> {
    let began = Instant::now();
    let deadline = began + BACKEND_WAIT;
    loop {
        let needs_leader = began.elapsed() < LEADER_WAIT;
        let Candidates { addresses, retry_after } = candidates(&backends.borrow_and_update(), needs_leader);
        let mut tried = Vec::new();
        if let Some((backend, stream)) = connect_to_any(&addresses, &mut tried, sequence, failures).await {
            set_user_timeout(&stream, BACKEND_USER_TIMEOUT_MS);
            return Some((backend, stream));
        }

        // There was no candidate, or every attempt failed. Wait for the routing to change.
        let until = retry_after.map_or(deadline, |pause| deadline.min(Instant::now() + pause));
        let tries_again = match tokio::time::timeout_at(until, backends.changed()).await {
            Ok(Ok(())) => true,
            Ok(Err(_sender_gone)) => false,
            Err(_elapsed) => Instant::now() < deadline,
        };
        if !tries_again {
            return None;
        }
    }
}

/// Connects to one of the `candidates` that is not in `tried`, and adds each attempt to `tried`.
pub(crate) async fn connect_to_any(
    candidates: &[SocketAddr],
    tried: &mut Vec<SocketAddr>,
    sequence: usize,
    failures: &ConnectFailures,
) -> Option<(SocketAddr, TcpStream)> {
    while let Some(backend) = choose(candidates, tried, sequence) {
        tried.push(backend);
        match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(backend)).await {
            Ok(Ok(stream)) => {
                failures.accepted(backend);
                let keepalive = if failures.fast_keepalive { FAST_KEEPALIVE } else { SLOW_KEEPALIVE };
                keep_alive(&stream, keepalive);
                return Some((backend, stream));
            }
            Ok(Err(error)) => {
                tracing::debug!(%backend, %error, "cannot connect to backend");
                failures.failed(backend, &error);
            }
            Err(_elapsed) => {
                tracing::debug!(%backend, "timed out connecting to backend");
                failures.usage.failed(backend);
            }
        }
    }
    None
}

/// Resolves when the routing says that the connections to `address` must be closed.
pub(crate) async fn until_lost(backends: &mut RoutingReceiver, address: SocketAddr) {
    if backends.wait_for(|routing| routing.lost.contains(&address)).await.is_err() {
        // The sender is gone, which says nothing about this backend.
        std::future::pending::<()>().await;
    }
}

/// Returns the backends to try now. While `needs_leader`, a follower is not accepted in place of a
/// leader that is known or expected.
fn candidates(routing: &Routing, needs_leader: bool) -> Candidates {
    let retry_after = Some(LEADER_RETRY_INTERVAL);
    match routing.preference {
        Preference::Leader(leader) if needs_leader => Candidates { addresses: vec![leader], retry_after },
        Preference::NextLeader if needs_leader => Candidates { addresses: Vec::new(), retry_after },
        _ => Candidates { addresses: routing.usable.clone(), retry_after: None },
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
