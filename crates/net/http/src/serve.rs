//! Accepts, limits, reads whole requests and hands them to a handler; everything runs on the calling thread.
//! Refuses to be taken down: a broken or slow peer costs one connection for a bounded time, a crowd of them its own places.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use nix::sys::socket::{setsockopt, sockopt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::body::read_whole;
use crate::places::Places;

/// A whole response.
pub type Response = http::Response<Full<Bytes>>;

/// Gives the TLS configuration for the next connection, so that a renewed certificate is used at once.
pub type TlsSource = Rc<dyn Fn() -> Arc<rustls::ServerConfig>>;

/// A whole request.
#[derive(Debug, Clone)]
pub struct Request {
    /// The method.
    pub method: Method,
    /// The path without the query.
    pub path: String,
    /// The query without the question mark.
    pub query: Option<String>,
    /// All headers; never logged, they may hold a bearer token.
    pub headers: HeaderMap,
    /// The body, at most as long as the limit.
    pub body: Bytes,
    /// Who asks.
    pub peer: SocketAddr,
}

/// What a peer may cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Longest body in bytes; a longer one is answered 413.
    pub body_bytes: usize,
    /// Time for the TLS handshake, for the headers, for the body, and for a peer to take what it is sent, each.
    pub read: Duration,
    /// Connections at once. Whoever comes then takes the place of one that only waits, of the address
    /// that holds the most; while all are in work, he waits outside.
    pub connections: usize,
}

impl Default for Limits {
    /// 64 KiB (a request with CSR and token takes about 3), 5 s, 64 connections.
    fn default() -> Self {
        Self { body_bytes: 64 * 1024, read: Duration::from_secs(5), connections: 64 }
    }
}

/// A response with this status, content type and body.
#[must_use]
pub fn respond(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = http::Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(content_type));
    response.headers_mut().insert(header::CACHE_CONTROL, header::HeaderValue::from_static("no-store"));
    response
}

/// Serves until `stop`, then closes the listener and gives open requests a second to end.
pub async fn serve<H, F>(
    listener: TcpListener,
    tls: Option<TlsSource>,
    limits: Limits,
    handler: H,
    stop: CancellationToken,
) where
    H: Fn(Request) -> F + Clone + 'static,
    F: Future<Output = Response> + 'static,
{
    let local = tokio::task::LocalSet::new();
    local.run_until(accept_until(listener, tls, limits, handler, stop)).await;
}

async fn accept_until<H, F>(
    listener: TcpListener,
    tls: Option<TlsSource>,
    limits: Limits,
    handler: H,
    stop: CancellationToken,
) where
    H: Fn(Request) -> F + Clone + 'static,
    F: Future<Output = Response> + 'static,
{
    let crowd =
        Rc::new(Crowd { places: RefCell::new(Places::new(limits.connections)), eased: Notify::new() });
    let mut connections = JoinSet::new();
    loop {
        let (stream, peer) = tokio::select! {
            () = stop.cancelled() => break,
            Some(_ended) = connections.join_next() => continue,
            accepted = accept(&listener, limits) => accepted,
        };
        let leave = CancellationToken::new();
        let place = tokio::select! {
            () = stop.cancelled() => break,
            place = Place::take(&crowd, peer.ip(), &leave) => Rc::new(place),
        };
        let tls = tls.as_ref().map(|source| source());
        let (handler, stop) = (handler.clone(), stop.clone());
        connections.spawn_local(async move {
            tokio::select! {
                // Who has no place any more begins nothing.
                biased;
                () = leave.cancelled() => tracing::debug!(%peer, "connection closed for a newcomer"),
                () = attend(stream, peer, tls, limits, handler, stop, place) => {}
            }
        });
        // Before the next one takes a place, those who have one are heard.
        tokio::task::yield_now().await;
    }
    drop(listener);
    let all_ended = async { while connections.join_next().await.is_some() {} };
    // Connections were told to end after their current request; a peer that does not read is cut.
    let _cut = tokio::time::timeout(Duration::from_secs(1), all_ended).await;
}

/// All connections of one server.
struct Crowd {
    places: RefCell<Places<CancellationToken>>,
    /// Somebody's answer is done, or somebody is gone.
    eased: Notify,
}

/// One connection's place, given back when it is dropped.
struct Place {
    crowd: Rc<Crowd>,
    number: u64,
}

/// While it lives, the request is with the handler.
struct InWork<'a> {
    place: &'a Place,
}

impl Place {
    /// As soon as there is one, if need be because another one is told to leave; `leave` is by what this one will be.
    async fn take(crowd: &Rc<Crowd>, peer: IpAddr, leave: &CancellationToken) -> Self {
        loop {
            let taken = crowd.places.borrow_mut().take(peer, leave.clone());
            if let Some((number, leaves)) = taken {
                leaves.iter().for_each(CancellationToken::cancel);
                return Self { crowd: Rc::clone(crowd), number };
            }
            crowd.eased.notified().await;
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.crowd.places.borrow_mut().free(self.number);
        self.crowd.eased.notify_one();
    }
}

impl<'a> InWork<'a> {
    fn of(place: &'a Place) -> Self {
        place.crowd.places.borrow_mut().set_in_work(place.number, true);
        Self { place }
    }
}

impl Drop for InWork<'_> {
    fn drop(&mut self) {
        self.place.crowd.places.borrow_mut().set_in_work(self.place.number, false);
        self.place.crowd.eased.notify_one();
    }
}

async fn accept(listener: &TcpListener, limits: Limits) -> (TcpStream, SocketAddr) {
    let mut told = false;
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let _small_answers_leave_at_once = stream.set_nodelay(true);
                // Also of a peer that closes its window (TCP_USER_TIMEOUT, milliseconds).
                let limit = u32::try_from(limits.read.as_millis()).unwrap_or(u32::MAX);
                if let Err(error) = setsockopt(&stream, sockopt::TcpUserTimeout, &limit) {
                    tracing::debug!(%error, "socket option not set");
                }
                return (stream, peer);
            }
            Err(error) => {
                // Out of descriptors or a peer that was gone already: neither may end the server, nor fill the log.
                if !std::mem::replace(&mut told, true) {
                    tracing::warn!(%error, "cannot accept connections; tried again ten times a second");
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn attend<H, F>(
    stream: TcpStream,
    peer: SocketAddr,
    tls: Option<Arc<rustls::ServerConfig>>,
    limits: Limits,
    handler: H,
    stop: CancellationToken,
    place: Rc<Place>,
) where
    H: Fn(Request) -> F + Clone + 'static,
    F: Future<Output = Response> + 'static,
{
    let Some(configuration) = tls else {
        return converse(stream, peer, limits, handler, stop, place).await;
    };
    let handshake = TlsAcceptor::from(configuration).accept(stream);
    match tokio::time::timeout(limits.read, handshake).await {
        Ok(Ok(stream)) => converse(stream, peer, limits, handler, stop, place).await,
        Ok(Err(error)) => tracing::debug!(%peer, %error, "TLS handshake failed"),
        Err(_elapsed) => tracing::debug!(%peer, "TLS handshake timed out"),
    }
}

async fn converse<S, H, F>(
    stream: S,
    peer: SocketAddr,
    limits: Limits,
    handler: H,
    stop: CancellationToken,
    place: Rc<Place>,
) where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
    H: Fn(Request) -> F + Clone + 'static,
    F: Future<Output = Response> + 'static,
{
    let service =
        service_fn(move |request| answer(request, peer, limits, handler.clone(), Rc::clone(&place)));
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(limits.read).max_buf_size(16 * 1024).keep_alive(true);
    let connection = server.serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%peer, %error, "connection ended");
    }
}

async fn answer<H, F>(
    request: http::Request<Incoming>,
    peer: SocketAddr,
    limits: Limits,
    handler: H,
    place: Rc<Place>,
) -> Result<Response, Infallible>
where
    H: Fn(Request) -> F,
    F: Future<Output = Response>,
{
    let (parts, body) = request.into_parts();
    let body = match tokio::time::timeout(limits.read, read_whole(body, limits.body_bytes)).await {
        Ok(Ok(Some(body))) => body,
        Ok(Ok(None)) => {
            let error = format!("the body is longer than {} bytes", limits.body_bytes);
            return Ok(refuse(StatusCode::PAYLOAD_TOO_LARGE, &error, "send no more than that"));
        }
        Ok(Err(_broken)) => {
            return Ok(refuse(StatusCode::BAD_REQUEST, "the body broke off", "send all of it"));
        }
        Err(_elapsed) => {
            let remedy = format!("send all of it within {:?}", limits.read);
            return Ok(refuse(StatusCode::REQUEST_TIMEOUT, "the body came too slowly", &remedy));
        }
    };
    let request = Request {
        method: parts.method,
        path: parts.uri.path().to_owned(),
        query: parts.uri.query().map(str::to_owned),
        headers: parts.headers,
        body,
        peer,
    };
    let _in_work = InWork::of(&place);
    Ok(handler(request).await)
}

/// Refuses a body, in the form in which the certificate-authority refuses (`certificates::Refusal`): of our servers it alone takes
/// any. After a body that was not read to its end the connection cannot be used again.
fn refuse(status: StatusCode, error: &str, remedy: &str) -> Response {
    // The words are ours: none needs an escape.
    let refusal = format!(r#"{{"error":"{error}","remedy":"{remedy}"}}"#);
    let mut response = respond(status, "application/json", refusal);
    response.headers_mut().insert(header::CONNECTION, header::HeaderValue::from_static("close"));
    response
}
