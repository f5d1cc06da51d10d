//! One HTTP/2 connection, which closes when it is dropped. The caller decides when to reconnect.

use std::time::Duration;

use base_fs::FileIdentity;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::credentials::Caller;
use super::failure::{Effect, Failure};

/// Larger than a list of all objects in a run.
const MAX_BODY_BYTES: usize = 64 << 20;

pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    driver: JoinHandle<()>,
    caller: Caller,
}

impl Connection {
    pub(super) fn new(
        sender: SendRequest<Full<Bytes>>,
        driver: impl Future<Output = hyper::Result<()>> + Send + 'static,
        caller: Caller,
    ) -> Self {
        // Pending requests receive the error. On an idle connection, no request has failed.
        let driver = tokio::spawn(async {
            let _reported_to_requests = driver.await;
        });
        Self { sender, driver, caller }
    }

    /// Identifies the version of the kubeconfig that this connection uses.
    pub(super) fn kubeconfig_identity(&self) -> Option<FileIdentity> {
        self.caller.file
    }

    /// Returns whether the connection is closed or has received a GOAWAY.
    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends a request and reads the whole response within `time_limit`. A non-2xx status is an
    /// error.
    pub(crate) async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Option<Bytes>,
        time_limit: Duration,
    ) -> Result<Bytes, Failure> {
        let response = async {
            let response = self.begin(method, path, body).await?;
            let (parts, body) = response.into_parts();
            let body = collect(body).await?;
            if parts.status.is_success() {
                Ok(body)
            } else {
                Err(Failure::status(parts.status, retry_after(&parts.headers), &body))
            }
        };
        timeout(time_limit, response).await.unwrap_or_else(|_elapsed| Err(Failure::timed_out(time_limit)))
    }

    /// Starts a watch and returns its body once the headers arrive, within `time_limit`.
    pub(crate) async fn open(&mut self, path: &str, time_limit: Duration) -> Result<Incoming, Failure> {
        let response = async {
            let response = self.begin(Method::GET, path, None).await?;
            let (parts, body) = response.into_parts();
            if parts.status.is_success() {
                return Ok(body);
            }
            let body = collect(body).await?;
            Err(Failure::status(parts.status, retry_after(&parts.headers), &body))
        };
        timeout(time_limit, response).await.unwrap_or_else(|_elapsed| Err(Failure::timed_out(time_limit)))
    }

    async fn begin(
        &mut self,
        method: Method,
        path: &str,
        body: Option<Bytes>,
    ) -> Result<Response<Incoming>, Failure> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("https://{}{path}", self.caller.authority))
            .header(ACCEPT, "application/json")
            .header("user-agent", "pilothouse-disruption");
        if body.is_some() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        if let Some(token) = &self.caller.token {
            request = request.header(AUTHORIZATION, token.clone());
        }
        let request = request
            .body(Full::new(body.unwrap_or_default()))
            .map_err(|error| Failure::new("invalid request", error.to_string(), Effect::NotApplied))?;

        self.sender.try_send_request(request).await.map_err(|mut error| {
            let unsent = error.take_message().is_some();
            Failure::sending(error.error(), unsent)
        })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

async fn collect(body: Incoming) -> Result<Bytes, Failure> {
    match Limited::new(body, MAX_BODY_BYTES).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) => Err(match error.downcast_ref::<hyper::Error>() {
            Some(error) => Failure::sending(error, false),
            None => Failure::new("response too large", error.to_string(), Effect::Unknown),
        }),
    }
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok().map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use h2::Reason;
    use hyper::client::conn::http2;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::DuplexStream;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// Returns a connection, and the server's end of its pipe.
    async fn connection() -> (Connection, DuplexStream) {
        let (client_end, server_end) = tokio::io::duplex(1 << 16);
        let (sender, driver) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(client_end)).await.expect("a handshake");
        let caller = Caller { authority: "server.example:6443".to_owned(), ..Caller::default() };
        (Connection::new(sender, driver, caller), server_end)
    }

    async fn send(connection: &mut Connection) -> Result<Bytes, Failure> {
        connection.send(Method::GET, "/some", None, TIMEOUT).await
    }

    #[tokio::test]
    async fn a_refused_stream_is_retryable_and_a_reset_stream_is_ambiguous() {
        let (mut connection, server_end) = connection().await;
        let server = async {
            let mut server = h2::server::handshake(server_end).await.expect("a handshake");
            for reason in [Reason::REFUSED_STREAM, Reason::INTERNAL_ERROR] {
                let (_request, mut response) =
                    server.accept().await.expect("a request").expect("a whole one");
                response.send_reset(reason);
            }
            // Keep polling, so that the resets are flushed.
            let _closed = server.accept().await;
        };
        let client = async {
            assert_eq!(send(&mut connection).await.unwrap_err().effect, Effect::Retry(Duration::ZERO));
            let failure = send(&mut connection).await.unwrap_err();
            assert_eq!(
                (&*failure.kind, failure.effect),
                ("connection broken: INTERNAL_ERROR", Effect::Unknown)
            );
        };
        tokio::select! { () = server => panic!("the server ended first"), () = client => {} }
    }

    #[tokio::test]
    async fn a_request_rejected_by_goaway_is_retryable() {
        let (mut connection, server_end) = connection().await;
        let server = async {
            let mut server = h2::server::handshake(server_end).await.expect("a handshake");
            server.abrupt_shutdown(Reason::NO_ERROR);
            let _closed = server.accept().await;
        };
        let (response, ()) = tokio::join!(send(&mut connection), server);
        let failure = response.unwrap_err();
        assert_eq!(failure.effect, Effect::Retry(Duration::ZERO), "{failure:?}");
        // The connection has now seen the GOAWAY.
        let again = send(&mut connection).await.unwrap_err();
        assert_eq!(again.kind, "connection ended before the request was sent");
        assert!(connection.is_closed());
    }

    #[tokio::test]
    async fn a_request_on_a_broken_connection_is_ambiguous() {
        let (mut connection, server_end) = connection().await;
        let server = async {
            let mut server = h2::server::handshake(server_end).await.expect("a handshake");
            let _taken = server.accept().await.expect("a request").expect("a whole one");
        };
        let (response, ()) = tokio::join!(send(&mut connection), server);
        let failure = response.unwrap_err();
        assert_eq!(failure.effect, Effect::Unknown, "{failure:?}");
        assert!(failure.kind.starts_with("connection broken"), "{failure:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_without_a_response_times_out() {
        let (mut connection, server_end) = connection().await;
        let server = async {
            let mut server = h2::server::handshake(server_end).await.expect("a handshake");
            let _kept_waiting = server.accept().await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = server => {}
            response = send(&mut connection) => assert_eq!(response.unwrap_err().kind, "no response within 10 s"),
        }
    }
}
