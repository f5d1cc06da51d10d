//! Classifies failed requests as not applied, possibly applied, or retryable.

use std::error::Error as _;
use std::time::Duration;

use base_telemetry::error_chain;
use http::StatusCode;

/// Whether a failed request was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The request was not applied.
    NotApplied,
    /// The request may have been applied.
    Unknown,
    /// The request was not applied, and the protocol asks for a retry after this delay.
    Retry(Duration),
}

/// One failure.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    /// A short name by which failures are grouped.
    pub(crate) kind: String,
    /// The error message. The report shows the first message of each kind.
    pub(crate) message: String,
    pub(crate) effect: Effect,
    /// The HTTP status, if there was a response.
    pub(crate) status: Option<u16>,
}

/// The message with which a draining kube-apiserver rejects new requests before processing them
/// (apiserver/pkg/server/filters/waitgroup.go). It comes with Retry-After, so client-go retries.
pub const SHUTTING_DOWN: &str = "apiserver is shutting down";

impl Failure {
    pub(crate) fn new(kind: impl Into<String>, message: impl Into<String>, effect: Effect) -> Self {
        Self { kind: kind.into(), message: message.into(), effect, status: None }
    }

    pub(crate) fn connecting(kind: &str, error: &dyn std::error::Error) -> Self {
        Self::new(format!("connect: {kind}"), error_chain(error), Effect::NotApplied)
    }

    /// Classifies a connection error. `unsent` means that the connection returned the request.
    pub(crate) fn sending(error: &hyper::Error, unsent: bool) -> Self {
        let message = error_chain(error);
        if unsent {
            let kind = "connection ended before the request was sent";
            return Self::new(kind, message, Effect::Retry(Duration::ZERO));
        }
        let protocol = protocol_error(error);
        // Streams after the last one in a GOAWAY, and refused streams, were not processed
        // (RFC 9113, sections 6.8 and 8.7).
        if protocol
            .is_some_and(|it| it.is_go_away() && it.is_remote() && it.reason() == Some(h2::Reason::NO_ERROR))
        {
            return Self::new("GOAWAY", message, Effect::Retry(Duration::ZERO));
        }
        if protocol.is_some_and(|it| it.is_reset() && it.reason() == Some(h2::Reason::REFUSED_STREAM)) {
            return Self::new("refused stream", message, Effect::Retry(Duration::ZERO));
        }
        Self::new(broken(error), message, Effect::Unknown)
    }

    pub(crate) fn timed_out(time_limit: Duration) -> Self {
        let kind = format!("no response within {} s", time_limit.as_secs());
        Self::new(kind.clone(), kind, Effect::Unknown)
    }

    /// Classifies an error response. After a server error, the request may have been applied.
    pub(crate) fn status(status: StatusCode, retry_after: Option<Duration>, body: &[u8]) -> Self {
        #[derive(serde::Deserialize, Default)]
        #[serde(default)]
        struct Status {
            reason: String,
            message: String,
        }
        let parsed: Status = serde_json::from_slice(body).unwrap_or_default();
        let kind = if parsed.reason.is_empty() {
            format!("HTTP {}", status.as_u16())
        } else {
            format!("HTTP {} {}", status.as_u16(), parsed.reason)
        };
        let effect = match (status.as_u16(), retry_after) {
            (429, Some(after)) => Effect::Retry(after),
            (503, Some(after)) if parsed.message == SHUTTING_DOWN => Effect::Retry(after),
            (500.., _) => Effect::Unknown,
            _ => Effect::NotApplied,
        };
        Self { kind, message: parsed.message, effect, status: Some(status.as_u16()) }
    }

    /// Returns whether the API server passed on an error from etcd or from its gRPC connection.
    pub(crate) fn is_etcd_error(&self) -> bool {
        let words = ["etcdserver: ", "rpc error: code = Unavailable"];
        self.status == Some(500) && words.iter().any(|words| self.message.contains(words))
    }
}

/// Describes a broken connection by its I/O error or HTTP/2 reason.
pub(crate) fn broken(error: &hyper::Error) -> String {
    let mut source = error.source();
    while let Some(cause) = source {
        // h2 does not expose its I/O error as a source.
        let held = cause.downcast_ref::<h2::Error>().and_then(h2::Error::get_io);
        if let Some(error) = cause.downcast_ref::<std::io::Error>().or(held) {
            return format!("connection broken: {}", error.kind());
        }
        source = cause.source();
    }
    match protocol_error(error).and_then(h2::Error::reason) {
        Some(reason) => format!("connection broken: {reason:?}"),
        None if error.is_timeout() => "connection broken: ping unanswered".to_owned(),
        None => "connection broken".to_owned(),
    }
}

fn protocol_error(error: &hyper::Error) -> Option<&h2::Error> {
    let mut source = error.source();
    while let Some(cause) = source {
        if let Some(found) = cause.downcast_ref::<h2::Error>() {
            return Some(found);
        }
        source = cause.source();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_status_codes() {
        let effect = |code, after: Option<u64>| {
            Failure::status(StatusCode::from_u16(code).unwrap(), after.map(Duration::from_secs), b"").effect
        };
        assert_eq!(effect(429, Some(1)), Effect::Retry(Duration::from_secs(1)));
        assert_eq!(effect(429, None), Effect::NotApplied);
        assert_eq!(effect(409, None), Effect::NotApplied);
        assert_eq!(effect(500, None), Effect::Unknown);
        // An API server that loses etcd in the middle of a write answers 503 or 504 too.
        assert_eq!(effect(503, Some(1)), Effect::Unknown);
    }

    #[test]
    fn a_rejection_by_a_draining_api_server_is_retryable() {
        let effect =
            |after, body: &[u8]| Failure::status(StatusCode::SERVICE_UNAVAILABLE, after, body).effect;
        let after = Some(Duration::from_secs(1));
        let body =
            br#"{"kind":"Status","reason":"ServiceUnavailable","message":"apiserver is shutting down"}"#;
        assert_eq!(effect(after, body), Effect::Retry(Duration::from_secs(1)));
        assert_eq!(effect(None, body), Effect::Unknown);
    }

    #[test]
    fn a_kind_names_code_and_reason() {
        let body = br#"{"kind":"Status","reason":"InternalError","message":"etcdserver: leader changed"}"#;
        let failure = Failure::status(StatusCode::INTERNAL_SERVER_ERROR, None, body);
        assert_eq!(
            (&*failure.kind, &*failure.message),
            ("HTTP 500 InternalError", "etcdserver: leader changed")
        );
        assert_eq!(Failure::status(StatusCode::BAD_GATEWAY, None, b"<html>").kind, "HTTP 502");
    }

    #[test]
    fn recognizes_etcd_and_grpc_errors() {
        let parsed = |message: &str| {
            let body = serde_json::json!({ "message": message }).to_string();
            Failure::status(StatusCode::INTERNAL_SERVER_ERROR, None, body.as_bytes()).is_etcd_error()
        };
        assert!(parsed("etcdserver: request timed out"));
        assert!(parsed("rpc error: code = Unavailable desc = error reading from server: EOF"));
        assert!(!parsed("no kind \"ConfigMap\" is registered"));
    }
}
