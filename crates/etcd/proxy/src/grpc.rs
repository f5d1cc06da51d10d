//! The parts of gRPC and of etcd's API that the proxy needs. No I/O.

use bytes::{Buf as _, BufMut as _, Bytes};
use http::{HeaderMap, HeaderValue};
use prost::Message;

pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(crate) const LEASE_KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub(crate) const STATUS: &str = "/etcdserverpb.Maintenance/Status";

pub(crate) const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");
/// A message begins with a flag for compression, and its length.
const PREFIX_BYTES: usize = 5;

/// The fields of etcd's message of this name that the proxy reads or writes. So are the next four.
#[derive(Message)]
pub(crate) struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) range_end: Bytes,
}

#[derive(Message)]
pub(crate) struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
}

#[derive(Message)]
pub(crate) struct StatusRequest {}

#[derive(Message)]
pub(crate) struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    /// The leader's member ID, or 0 while the member knows no leader.
    #[prost(uint64, tag = "4")]
    pub(crate) leader: u64,
}

#[derive(Clone, Copy, Message)]
pub(crate) struct ResponseHeader {
    #[prost(uint64, tag = "1")]
    pub(crate) cluster_id: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) member_id: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) raft_term: u64,
}

/// Encodes `message` with its prefix.
pub(crate) fn encode(message: &impl Message) -> Bytes {
    let encoded = message.encode_to_vec();
    let mut framed = vec![0];
    framed.put_u32(encoded.len() as u32);
    framed.extend(encoded);
    framed.into()
}

/// Decodes one uncompressed message with its prefix. Returns `None` for anything else.
pub(crate) fn decode<M: Message + Default>(framed: &Bytes) -> Option<M> {
    if framed.first() != Some(&0) || framed_length(framed)? != framed.len() {
        return None;
    }
    M::decode(framed.slice(PREFIX_BYTES..)).ok()
}

/// Returns the length of the message that begins with `start`, with its prefix, once that prefix is complete.
pub(crate) fn framed_length(start: &[u8]) -> Option<usize> {
    let length = start.get(1..PREFIX_BYTES)?.get_u32();
    Some(PREFIX_BYTES.saturating_add(length as usize))
}

/// The result of a call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Status {
    code: u8,
    message: String,
}

impl Status {
    const OK: u8 = 0;
    const UNKNOWN: u8 = 2;
    const INVALID_ARGUMENT: u8 = 3;
    const PERMISSION_DENIED: u8 = 7;
    const RESOURCE_EXHAUSTED: u8 = 8;
    const UNAVAILABLE: u8 = 14;

    /// After this status, etcd's client repeats a read and resumes a watch. It does not repeat a write.
    pub(crate) fn unavailable(message: String) -> Self {
        Self { code: Self::UNAVAILABLE, message }
    }

    pub(crate) fn too_large(limit: usize) -> Self {
        let message = format!("the request is larger than {limit} bytes");
        Self { code: Self::RESOURCE_EXHAUSTED, message }
    }

    /// Reads a call's trailers, or the headers of a call that has ended at once.
    pub(crate) fn of(fields: &HeaderMap) -> Option<Self> {
        let code = fields.get("grpc-status")?.to_str().ok()?.parse().ok()?;
        let message = fields.get("grpc-message").and_then(|it| it.to_str().ok()).unwrap_or_default();
        Some(Self { code, message: message.to_owned() })
    }

    /// Returns the trailers that end a call with this status.
    pub(crate) fn fields(&self) -> HeaderMap {
        let mut fields = HeaderMap::new();
        fields.insert("grpc-status", HeaderValue::from(u16::from(self.code)));
        if let Ok(message) = HeaderValue::from_str(&self.message) {
            fields.insert("grpc-message", message);
        }
        fields
    }

    pub(crate) fn is_ok(&self) -> bool {
        self.code == Self::OK
    }

    /// Whether Raft has rejected a write before it reached the log, as it does during a handover.
    pub(crate) fn is_dropped_proposal(&self) -> bool {
        self.code == Self::UNKNOWN && self.message == "raft proposal dropped"
    }

    /// Whether a member has turned down a watch because it knows no leader.
    pub(crate) fn is_no_leader(&self) -> bool {
        self.code == Self::UNAVAILABLE && self.message == "etcdserver: no leader"
    }

    /// Whether etcd has ended a read because it has just learned of a new leader.
    pub(crate) fn is_leader_change(&self) -> bool {
        self.code == Self::UNAVAILABLE && self.message == "etcdserver: leader changed"
    }

    /// Whether etcd's authentication is on, and the client's user is missing or lacks a permission.
    pub(crate) fn is_denial(&self) -> bool {
        self.code == Self::PERMISSION_DENIED
            || (self.code == Self::INVALID_ARGUMENT && self.message == "etcdserver: user name is empty")
    }
}
