//! The client port of a server that hibernates. It holds connections until the server is ready, and
//! records who uses the server.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::descriptors;
use crate::forward::keep_alive_slowly;

/// The longest time that a connection is held. client-go fails a request whose TLS handshake takes
/// 10 s, but repeats a read whose connection was closed earlier.
const HOLD_TIMEOUT: Duration = Duration::from_secs(9);
/// A connection that sends nothing for this long is closed.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;
/// The only byte that [`wake`] sends.
const WAKE: u8 = b'!';
/// How long one call of [`wake`] counts as a connection.
const WAKE_LASTS: Duration = Duration::from_secs(3);
/// The pause after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The use of a [`Gate`]. A connection counts once it begins a TLS handshake, so the TCP health
/// checks of load balancers do not count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Clients {
    /// The number of held and forwarded connections.
    pub connections: usize,
    /// The client that connected or disconnected last, and when.
    pub last: Option<(IpAddr, Instant)>,
}

/// A port that forwards to one server while it is open, and holds connections while it is closed.
/// Dropping it closes all connections.
#[derive(Debug)]
pub struct Gate {
    shared: Rc<Shared>,
    _accepting: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    server: SocketAddr,
    is_open: watch::Sender<bool>,
    clients: watch::Sender<Clients>,
}

impl Gate {
    /// Starts a closed gate to `server` on `listener`. Must be called in a `LocalSet`.
    pub fn start(listener: std::net::TcpListener, server: SocketAddr) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let shared =
            Rc::new(Shared { server, is_open: watch::Sender::new(false), clients: watch::Sender::default() });
        let mut accepting = JoinSet::new();
        accepting.spawn_local(accept(listener, Rc::clone(&shared)));
        Ok(Self { shared, _accepting: accepting })
    }

    /// Forwards held and new connections.
    pub fn open(&self) {
        self.shared.is_open.send_replace(true);
    }

    /// Holds new connections. Forwarded ones stay open.
    pub fn close(&self) {
        self.shared.is_open.send_replace(false);
    }

    /// Returns the current use.
    #[must_use]
    pub fn clients(&self) -> Clients {
        *self.shared.clients.borrow()
    }

    /// Resolves once a connection is held or forwarded.
    pub async fn until_used(&self) {
        // `self` owns the sender, so this wait cannot fail.
        drop(self.shared.clients.subscribe().wait_for(|clients| clients.connections > 0).await);
    }
}

/// Makes the gate at `address` count a connection for three seconds, without troubling its server.
pub async fn wake(address: SocketAddr) -> io::Result<()> {
    TcpStream::connect(address).await?.write_all(&[WAKE]).await
}

async fn accept(listener: TcpListener, shared: Rc<Shared>) {
    // Anyone can connect here. The other half is for the server's own connections to etcd.
    let limit = descriptors::permits().available_permits().div_ceil(2);
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            Some(_ended) = connections.join_next() => continue,
            accepted = listener.accept(), if connections.len() < limit => accepted,
        };
        match accepted {
            Ok((client, peer)) => {
                let shared = Rc::clone(&shared);
                connections.spawn_local(async move {
                    if let Err(error) = shared.serve(client, peer.ip().to_canonical()).await {
                        tracing::trace!(%error, "client connection failed");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a client connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

impl Shared {
    async fn serve(&self, mut client: TcpStream, peer: IpAddr) -> io::Result<()> {
        let mut first = [0];
        timeout(SILENCE_TIMEOUT, client.peek(&mut first)).await??;
        if !matches!(first, [TLS_HANDSHAKE | WAKE]) {
            return Ok(());
        }
        let _counted = Counted::new(&self.clients, peer);
        if first == [WAKE] {
            sleep(WAKE_LASTS).await;
            return Ok(());
        }
        let mut is_open = self.is_open.subscribe();
        if timeout(HOLD_TIMEOUT, is_open.wait_for(|is_open| *is_open)).await.is_err() {
            tracing::warn!(client = %peer, held = ?HOLD_TIMEOUT, "the server is not ready; closed a held connection");
            return Ok(());
        }
        let mut server = TcpStream::connect(self.server).await?;
        keep_alive_slowly(&client);
        server.set_nodelay(true)?;
        copy_bidirectional(&mut client, &mut server).await.map(drop)
    }
}

/// Counts a connection until it is dropped.
struct Counted<'a>(&'a watch::Sender<Clients>, IpAddr);

impl<'a> Counted<'a> {
    fn new(clients: &'a watch::Sender<Clients>, peer: IpAddr) -> Self {
        let last = Some((peer, Instant::now()));
        clients.send_modify(|now| *now = Clients { connections: now.connections + 1, last });
        Self(clients, peer)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        let last = Some((self.1, Instant::now()));
        self.0.send_modify(|now| *now = Clients { connections: now.connections - 1, last });
    }
}
