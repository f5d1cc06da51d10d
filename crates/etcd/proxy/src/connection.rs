//! One HTTP/2 connection to a member.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Ping, PingPong, SendStream};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, Method, Request, Uri};
use net::proxy::{Usage, connect_standing};
use net::tls::{TlsError, TlsFiles, client_configuration};
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_util::io::InspectReader;
use tokio_util::task::AbortOnDropHandle;

use crate::lane::{Lane, Windows};

/// The next three are the values of kube-apiserver's own client (k8s.io/apiserver
/// `pkg/storage/storagebackend/factory/etcd3.go`).
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);
/// A connection with open calls is pinged after this much silence. TCP keepalive ends at a load balancer.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// The timeout of a ping, and of unacknowledged data.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// The TLS library reads 4 KiB at a time, which would take a system call each.
const READ_BUFFER_BYTES: usize = 64 * 1024;

/// How to reach a member.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    /// The name that the member's certificate is verified for.
    pub(crate) server_name: ServerName<'static>,
    /// The same name with the port, by which a load balancer may route.
    pub(crate) authority: Authority,
    pub(crate) files: TlsFiles,
    pub(crate) usage: Rc<Usage>,
    /// Receives the time at which the member announces its stop.
    pub(crate) stopped_at: Rc<Cell<Option<Instant>>>,
}

/// Why a connection takes no new calls.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// The TLS files are unusable.
    #[error(transparent)]
    Files(#[from] TlsError),
    /// TCP or TLS has failed.
    #[error(transparent)]
    Transport(#[from] io::Error),
    /// HTTP/2 has failed.
    #[error(transparent)]
    Protocol(h2::Error),
    /// The member has not answered the handshake or a ping.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The member is stopping, or either side has closed the connection.
    #[error("the connection is closing")]
    Closing,
}

impl From<h2::Error> for ConnectionError {
    fn from(error: h2::Error) -> Self {
        if !error.is_io() {
            return Self::Protocol(error);
        }
        error.into_io().map_or(Self::Closing, Self::Transport)
    }
}

#[derive(Debug)]
enum State {
    Opening,
    Open(SendRequest<Bytes>),
    /// Open calls may still finish.
    Ended(Rc<ConnectionError>),
}

/// What a connection shares with its task.
#[derive(Debug)]
struct Shared {
    state: watch::Sender<State>,
    open_calls: Cell<usize>,
    /// When the member last sent anything.
    last_received: Cell<Instant>,
}

/// A connection, from its first packet on. Dropping it closes it.
#[derive(Debug)]
pub(crate) struct Connection {
    target: Rc<Target>,
    shared: Rc<Shared>,
    task: AbortOnDropHandle<()>,
}

/// The room for one call on an open connection, which it keeps alive.
#[derive(Debug)]
pub(crate) struct Slot {
    connection: Rc<Connection>,
    requests: SendRequest<Bytes>,
}

impl Connection {
    /// Starts connecting. The handshake outlasts the calls that wait for it. Must be called in a `LocalSet`.
    pub(crate) fn start(target: Rc<Target>, lane: Lane) -> Rc<Self> {
        let shared = Rc::new(Shared {
            state: watch::Sender::new(State::Opening),
            open_calls: Cell::new(0),
            last_received: Cell::new(Instant::now()),
        });
        let task = spawn_local(Box::pin(run(Rc::clone(&target), lane, Rc::clone(&shared))));
        Rc::new(Self { target, shared, task: AbortOnDropHandle::new(task) })
    }

    /// Returns whether the connection is opening, or is open and below the member's limit of calls.
    pub(crate) fn has_room(&self) -> bool {
        match &*self.shared.state.borrow() {
            State::Opening => true,
            State::Open(requests) => self.shared.open_calls.get() < requests.current_max_send_streams(),
            State::Ended(_) => false,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        matches!(*self.shared.state.borrow(), State::Open(_))
    }

    pub(crate) fn has_calls(&self) -> bool {
        self.shared.open_calls.get() > 0
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(*self.shared.state.borrow(), State::Ended(_))
    }

    /// Waits for the handshake. Returns `None` if other calls have filled the connection meanwhile.
    pub(crate) async fn reserve(self: Rc<Self>) -> Result<Option<Slot>, Rc<ConnectionError>> {
        let mut states = self.shared.state.subscribe();
        // `self` owns the sender, so this wait cannot fail.
        drop(states.wait_for(|it| !matches!(it, State::Opening)).await);

        let requests = match &*states.borrow() {
            State::Ended(error) => return Err(Rc::clone(error)),
            State::Open(requests) if self.has_room() => requests.clone(),
            State::Open(_) | State::Opening => return Ok(None),
        };
        self.shared.open_calls.update(|count| count + 1);
        Ok(Some(Slot { connection: self, requests }))
    }

    /// Closes the connection, which breaks its open calls.
    pub(crate) fn close(&self) {
        self.shared.end(ConnectionError::Closing);
        self.task.abort();
    }
}

impl Slot {
    pub(crate) fn member(&self) -> SocketAddr {
        self.connection.target.address
    }

    /// Sends the headers of a call. Returns `None`, and has sent nothing, if the connection has just ended.
    pub(crate) fn begin(
        &mut self,
        method: PathAndQuery,
        headers: HeaderMap,
    ) -> Option<(ResponseFuture, SendStream<Bytes>)> {
        let authority = self.connection.target.authority.clone();
        let uri = Uri::builder().scheme(Scheme::HTTPS).authority(authority).path_and_query(method);

        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = uri.build().ok()?;
        *request.headers_mut() = headers;

        let begun = self.requests.send_request(request, false);
        begun.map_err(|error| self.connection.shared.end(error.into())).ok()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.connection.shared.open_calls.update(|count| count - 1);
    }
}

impl Shared {
    /// Admits no new calls. The first reason stays.
    fn end(&self, error: ConnectionError) {
        if !matches!(*self.state.borrow(), State::Ended(_)) {
            self.state.send_replace(State::Ended(Rc::new(error)));
        }
    }
}

async fn run(target: Rc<Target>, lane: Lane, shared: Rc<Shared>) {
    let error = drive(&target, lane, &shared).await.err().unwrap_or(ConnectionError::Closing);
    tracing::debug!(member = %target.address, ?lane, %error, "a connection to etcd has ended");

    // The first sign of a stopped member. A failed attempt to connect is the business of its caller.
    if matches!(*shared.state.borrow(), State::Open(_)) {
        target.usage.failed(target.address);
    }
    shared.end(error);
}

/// Opens the connection, and runs it until it has closed.
async fn drive(target: &Target, lane: Lane, shared: &Shared) -> Result<(), ConnectionError> {
    let opened = timeout(HANDSHAKE_TIMEOUT, open(target, lane, shared)).await;
    let (mut requests, mut connection, pings) =
        opened.map_err(|_elapsed| ConnectionError::Timeout(HANDSHAKE_TIMEOUT))??;
    shared.state.send_replace(State::Open(requests.clone()));

    let mut silence = pin!(until_silent(pings, shared));
    let mut is_draining = false;
    poll_fn(|context| {
        if let Poll::Ready(closed) = Pin::new(&mut connection).poll(context) {
            return Poll::Ready(closed.map_err(ConnectionError::from));
        }

        // The library wakes no task for a GOAWAY, but it has just read whatever has arrived.
        if !is_draining && matches!(requests.poll_ready(context), Poll::Ready(Err(_))) {
            is_draining = true;
            target.stopped_at.set(Some(Instant::now()));
            target.usage.failed(target.address);
            shared.end(ConnectionError::Closing);
        }

        // A stopping etcd would wait 7 s for watches.
        if is_draining && lane == Lane::Watches {
            return Poll::Ready(Ok(()));
        }
        silence.as_mut().poll(context).map(Err)
    })
    .await
}

/// Returns a connection on which the member has answered.
async fn open(
    target: &Target,
    lane: Lane,
    shared: &Shared,
) -> Result<
    (SendRequest<Bytes>, h2::client::Connection<impl AsyncRead + AsyncWrite + Unpin>, PingPong),
    ConnectionError,
> {
    let stream =
        InspectReader::new(connect_standing(target.address, PING_TIMEOUT).await?, move |_: &[u8]| {
            shared.last_received.set(Instant::now());
            // The monitor judges the answers to its probes itself.
            if lane != Lane::Health {
                target.usage.received(target.address);
            }
        });
    let stream = BufReader::with_capacity(READ_BUFFER_BYTES, stream);

    // The files are read for each connection, so renewed certificates need no restart.
    let mut tls = client_configuration(&target.files.authority, Some(&target.files))?;
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let stream = TlsConnector::from(Arc::new(tls)).connect(target.server_name.clone(), stream).await?;

    let Windows { call, connection } = lane.windows();
    let (requests, mut connection) = h2::client::Builder::new()
        .initial_window_size(call)
        .initial_connection_window_size(connection)
        .enable_push(false)
        // This limit counts late frames of canceled calls, over the whole life of the connection.
        .max_local_error_reset_streams(None)
        .handshake(stream)
        .await?;

    // The answer to a ping follows the member's settings. With TLS 1.3, it is also the first proof that the
    // member accepts the certificate.
    let mut pings = connection.ping_pong().ok_or(ConnectionError::Closing)?;
    tokio::select! {
        biased;
        closed = &mut connection => return Err(closed.map_or_else(Into::into, |()| ConnectionError::Closing)),
        pong = pings.ping(Ping::opaque()) => pong?,
    };

    // A limit of zero would make each call open yet another connection.
    if requests.current_max_send_streams() == 0 {
        return Err(ConnectionError::Closing);
    }
    Ok((requests, connection, pings))
}

/// Resolves when a connection with open calls is silent, and a ping gets no answer.
async fn until_silent(mut pings: PingPong, shared: &Shared) -> ConnectionError {
    loop {
        let silent_since = shared.last_received.get();
        sleep_until(silent_since + PING_INTERVAL).await;
        if shared.last_received.get() != silent_since {
            continue;
        }

        // etcd closes a connection that pings without a call.
        if shared.open_calls.get() == 0 {
            sleep(PING_INTERVAL).await;
            continue;
        }

        match timeout(PING_TIMEOUT, pings.ping(Ping::opaque())).await {
            Ok(Ok(_pong)) => {}
            // The connection reports its own error.
            Ok(Err(_)) => return pending().await,
            Err(_elapsed) => return ConnectionError::Timeout(PING_TIMEOUT),
        }
    }
}
