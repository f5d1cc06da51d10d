//! Errors of requests to etcd.

use std::error::Error;
use std::time::Duration;

use base_telemetry::root_cause;
use net::tls::TlsError;

/// A failure to create an etcd client.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The TLS files are unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The client library rejected the endpoints or the certificates.
    #[error("cannot create an etcd client for {endpoints}")]
    Client {
        /// The endpoints, comma-separated.
        endpoints: String,
        /// The client library's error, as [`describe_error`] formats it.
        source: Box<dyn Error + Send + Sync>,
    },
}

/// A failed request to an etcd member. Each message is a complete line that includes the cause.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum EtcdError {
    /// The client could not be created, usually because of its TLS files.
    #[error("cannot create an etcd client for {endpoint}: {}", root_cause(cause))]
    Client {
        /// The member's client URL.
        endpoint: String,
        cause: ConnectError,
    },
    /// etcd returned an error or was unreachable.
    #[error("{endpoint} failed to {action}: {}", describe_error(cause))]
    Request {
        /// The member's client URL.
        endpoint: String,
        /// The request, as a verb phrase.
        action: &'static str,
        /// The underlying error. It is not a `source`, because gRPC errors print all their
        /// metadata.
        cause: Box<etcd_client::Error>,
    },
    /// etcd did not respond in time.
    #[error("{endpoint} did not {action} within {timeout:?}")]
    Timeout {
        /// The member's client URL.
        endpoint: String,
        /// The request, as a verb phrase.
        action: &'static str,
        timeout: Duration,
    },
    /// The response lacks the header that identifies the cluster and the member.
    #[error("{endpoint} sent a response without a header")]
    MissingHeader {
        /// The member's client URL.
        endpoint: String,
    },
}

impl EtcdError {
    /// Whether the request was rejected because the member is a learner.
    pub fn is_from_learner(&self) -> bool {
        self.message_contains("not supported for learner")
    }

    /// Whether etcd's authentication is on, and the client's user is missing or lacks a permission.
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Request { cause, .. } if is_denial(cause))
    }

    /// Whether etcd and the client have exchanged certificates, and one of them has rejected the other's.
    pub fn is_certificate_rejection(&self) -> bool {
        matches!(self, Self::Request { cause, .. } if is_certificate_rejection(cause))
    }

    /// Whether etcd returned a gRPC status whose message contains `text`.
    pub(crate) fn message_contains(&self, text: &str) -> bool {
        let Self::Request { cause, .. } = self else { return false };
        matches!(cause.as_ref(), etcd_client::Error::GRpcStatus(status) if status.message().contains(text))
    }
}

/// [`EtcdError::is_denied`] for an error of the etcd client library.
pub fn is_denial(error: &etcd_client::Error) -> bool {
    let etcd_client::Error::GRpcStatus(status) = error else { return false };
    status.message().contains("etcdserver: permission denied")
        || status.message().contains("etcdserver: user name is empty")
}

/// [`EtcdError::is_certificate_rejection`] for an error of the etcd client library.
pub fn is_certificate_rejection(error: &etcd_client::Error) -> bool {
    // With TLS 1.3, the server's alert arrives after the handshake. The HTTP/2 library has the
    // connection by then, and keeps only the text of the error.
    let text = describe_error(error);
    text.contains("received fatal alert") || text.contains("invalid peer certificate")
}

/// Formats an error of the etcd client library as its gRPC code and root cause, without metadata.
pub fn describe_error(error: &etcd_client::Error) -> String {
    match error {
        etcd_client::Error::GRpcStatus(status) => {
            let cause = status.source().map_or_else(|| status.message().to_owned(), root_cause);
            format!("{:?}: {cause}", status.code())
        }
        // The library's error has no `source`, and this one says only "transport error".
        etcd_client::Error::TransportError(cause) => root_cause(cause),
        other => other.to_string(),
    }
}
