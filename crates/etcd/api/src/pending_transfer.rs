//! A `MoveLeader` call that is opened before etcd stops, and names the successor afterward
//! (`docs/design/etcd.md#planned-stops`).
//!
//! A gRPC client sends the headers of a call together with its message, so this module uses HTTP/2 directly.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use etcd_planner::MemberId;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http::{HeaderMap, Request};
use net::tls::{TlsFiles, client_configuration};
use prost::Message as _;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

/// How often the connection's state is read. The HTTP/2 library wakes no task for a GOAWAY.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

type Cause = Box<dyn Error + Send + Sync>;

/// The message of that name in etcd's `rpc.proto`. The client library exports it only with its server code.
#[derive(prost::Message)]
struct MoveLeaderRequest {
    #[prost(uint64, tag = "1")]
    target_id: u64,
}

/// A failed [`PendingTransfer`].
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum TransferError {
    /// The connection could not be opened, or broke.
    #[error("the connection to etcd at {address} failed")]
    Connection { address: SocketAddr, source: Cause },
    /// etcd did not respond in time.
    #[error("etcd at {address} did not respond within {timeout:?}")]
    Timeout { address: SocketAddr, timeout: Duration },
    /// etcd returned an error, for example because it no longer leads.
    #[error("etcd at {address} rejected the transfer: {message}")]
    Rejected { address: SocketAddr, message: String },
}

/// An open call without its message. A stopping etcd waits for it, until it is sent or dropped.
#[derive(Debug)]
pub struct PendingTransfer {
    address: SocketAddr,
    requests: SendRequest<Bytes>,
    message: SendStream<Bytes>,
    response: ResponseFuture,
    /// The task that drives the connection. Dropping it closes the connection.
    _connection: JoinSet<Result<(), h2::Error>>,
}

impl PendingTransfer {
    /// Opens the call, on a connection of its own. The member's certificate must list its IP address.
    ///
    /// # Errors
    ///
    /// Fails if the files are unusable, or the member does not accept the connection `within` that time.
    pub async fn open(
        address: SocketAddr,
        files: &TlsFiles,
        within: Duration,
    ) -> Result<Self, TransferError> {
        match timeout(within, Self::connect(address, files)).await {
            Ok(opened) => opened.map_err(|source| TransferError::Connection { address, source }),
            Err(_elapsed) => Err(TransferError::Timeout { address, timeout: within }),
        }
    }

    async fn connect(address: SocketAddr, files: &TlsFiles) -> Result<Self, Cause> {
        let mut tls = client_configuration(&files.authority, Some(files))?;
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let stream = TlsConnector::from(Arc::new(tls)).connect(address.ip().into(), stream).await?;

        let (requests, connection) = h2::client::handshake(stream).await?;
        let mut task = JoinSet::new();
        task.spawn(connection);

        let headers = Request::post(format!("https://{address}/etcdserverpb.Maintenance/MoveLeader"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let mut requests = requests.ready().await?;
        let end_of_stream = false;
        let (response, message) = requests.send_request(headers, end_of_stream)?;

        Ok(Self { address, requests, message, response, _connection: task })
    }

    /// Waits until the member has told its clients to start no more calls, or the connection has closed.
    pub async fn until_draining(&self) {
        // `ready` fails once the connection accepts no new calls.
        while self.requests.clone().ready().await.is_ok() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends the message, and waits until `successor` leads.
    ///
    /// # Errors
    ///
    /// Fails if the member rejects the call, or `successor` does not lead `within` that time.
    pub async fn send(mut self, successor: MemberId, within: Duration) -> Result<(), TransferError> {
        let address = self.address;
        let Ok(exchanged) = timeout(within, Box::pin(self.exchange(successor))).await else {
            return Err(TransferError::Timeout { address, timeout: within });
        };
        let status =
            exchanged.map_err(|error| TransferError::Connection { address, source: error.into() })?;

        let field = |name: &str| status.get(name).and_then(|value| value.to_str().ok());
        if field("grpc-status") == Some("0") {
            return Ok(());
        }
        let message = field("grpc-message").unwrap_or("it gave no reason").to_owned();
        Err(TransferError::Rejected { address, message })
    }

    /// Sends the message, reads the response, and returns the fields that hold the call's gRPC
    /// status.
    async fn exchange(&mut self, successor: MemberId) -> Result<HeaderMap, h2::Error> {
        // A gRPC message begins with a flag for compression, and its length.
        let request = MoveLeaderRequest { target_id: successor.0 }.encode_to_vec();
        let mut framed = vec![0];
        framed.put_u32(request.len() as u32);
        framed.extend(request);
        self.message.send_data(framed.into(), true)?;

        let (head, mut body) = (&mut self.response).await?.into_parts();
        while let Some(data) = body.data().await {
            data?;
        }

        // The status is in the trailers. A call that fails at once has none, and has it in the
        // headers.
        Ok(body.trailers().await?.unwrap_or(head.headers))
    }
}
