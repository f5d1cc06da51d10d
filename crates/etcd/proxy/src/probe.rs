//! Probes one member with a linearizable read, and finds out whether it leads.

use std::rc::Rc;

use base_names::timings::health::READ_TIMEOUT;
use base_telemetry::error_chain;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, TE};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue};
use net::tls::CachedClient;
use prost::Message;
use tokio::time::timeout;

use crate::connection::ConnectionError;
use crate::grpc::{self, RangeRequest, RangeResponse, ResponseHeader, Status, StatusRequest, StatusResponse};
use crate::lane::Lane;
use crate::link::Link;

/// The largest response to a probe. The probe's key does not exist, or has a short value.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// The cluster ID of every kine, which has no leader.
const KINE: u64 = 0;

/// A probe that has passed: a quorum has confirmed the read.
#[derive(Debug, Clone, Copy)]
pub struct Confirmed {
    /// The ID of the member's cluster.
    pub cluster: u64,
    pub(crate) member: u64,
    pub(crate) leads: bool,
}

/// A failed probe.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// No connection could be opened, or it broke.
    #[error("{}", error_chain(.0.as_ref()))]
    Connection(Rc<ConnectionError>),
    /// etcd has returned an error.
    #[error(transparent)]
    Rejected(Status),
    /// The response is not one of etcd.
    #[error("the response is not one of etcd; check the endpoint")]
    Malformed,
    /// The member has not responded.
    #[error("no response within {READ_TIMEOUT:?}")]
    Timeout,
}

impl ProbeError {
    /// Whether etcd's authentication is on, and the client's user is missing or lacks a permission.
    pub fn is_denial(&self) -> bool {
        matches!(self, Self::Rejected(status) if status.is_denial())
    }

    /// Whether etcd and the proxy have exchanged certificates, and one of them has rejected the other's.
    pub fn is_certificate_rejection(&self) -> bool {
        let Self::Connection(error) = self else { return false };
        let ConnectionError::Transport(error) = error.as_ref() else { return false };

        // With TLS 1.3, the member's alert arrives after the handshake. The HTTP/2 library has the connection
        // by then, and keeps only the text of the error.
        net::tls::is_certificate_rejection(error) || error.to_string().contains("received fatal alert")
    }
}

impl From<h2::Error> for ProbeError {
    fn from(error: h2::Error) -> Self {
        Self::Connection(Rc::new(error.into()))
    }
}

/// What one probe of a member leaves for the next.
#[derive(Debug)]
pub(crate) struct Prober {
    pub(crate) link: Rc<Link>,
    /// Identifies the TLS files with which the probes' connection was opened.
    files: Option<CachedClient<()>>,
    /// The answer for the latest term. One is enough, because a term has at most one leader.
    leadership: Option<Leadership>,
}

/// Whether a member was the leader in one Raft term.
#[derive(Debug, Clone, Copy)]
struct Leadership {
    term: u64,
    leads: bool,
}

impl Prober {
    pub(crate) fn new(link: Rc<Link>) -> Self {
        Self { link, files: None, leadership: None }
    }

    /// Reads `key`, which need not exist, because etcd confirms the quorum first.
    pub(crate) async fn probe(&mut self, key: &str) -> Result<Confirmed, ProbeError> {
        let header = timeout(READ_TIMEOUT, self.read(key)).await.unwrap_or(Err(ProbeError::Timeout));
        let header = header.inspect_err(|_| self.leadership = None)?;

        let leads = match self.leadership {
            _ if header.cluster_id == KINE => false,
            Some(known) if known.term == header.raft_term => known.leads,
            _ => self.refresh_leadership(header.raft_term).await,
        };
        Ok(Confirmed { cluster: header.cluster_id, member: header.member_id, leads })
    }

    async fn read(&mut self, key: &str) -> Result<ResponseHeader, ProbeError> {
        // New certificates are tried at once, so that a wrong one is reported before a call needs it.
        let link = &self.link;
        let reconnect = async || link.reconnect().await;
        let files = CachedClient::or_new(self.files.take(), &link.target.files.paths(), reconnect).await;
        self.files = Some(files.map_err(ProbeError::Connection)?);

        // The member may have restarted, which its idle connections would learn only from their next call.
        if !link.is_open(Lane::Health) {
            link.reconnect().await.map_err(ProbeError::Connection)?;
        }

        let request = RangeRequest { key: Bytes::copy_from_slice(key.as_bytes()), range_end: Bytes::new() };
        loop {
            match call::<RangeResponse>(link, grpc::RANGE, &request).await {
                // A read that waits for an election ends like this, at the moment that a member wins it.
                Err(ProbeError::Rejected(status)) if status.is_leader_change() => {}
                response => return response?.header.ok_or(ProbeError::Malformed),
            }
        }
    }

    /// Asks the member whether it leads, and caches and returns the answer. `term` is that of the last read.
    async fn refresh_leadership(&mut self, term: u64) -> bool {
        let status = call::<StatusResponse>(&self.link, grpc::STATUS, &StatusRequest {});
        self.leadership = match timeout(READ_TIMEOUT, status).await {
            // etcd reads the header's term before the leader. If an election falls in between, that term is
            // outdated, and the next probe asks again. It reads the status's own `raft_term` after the leader,
            // so that could cache an old leader for a new term.
            Ok(Ok(StatusResponse { header: Some(header), leader })) if leader != 0 => {
                Some(Leadership { term: header.raft_term, leads: header.member_id == leader })
            }
            // Some versions show their status only to root.
            Ok(Err(error)) if error.is_denial() => Some(Leadership { term, leads: false }),
            // The member counts as a follower, and the next probe asks again.
            _ => None,
        };
        self.leadership.is_some_and(|it| it.leads)
    }
}

/// Sends one message to `method`, and returns the response.
async fn call<Response: Message + Default>(
    link: &Link,
    method: &'static str,
    request: &impl Message,
) -> Result<Response, ProbeError> {
    let headers = HeaderMap::from_iter([
        (CONTENT_TYPE, grpc::CONTENT_TYPE),
        (TE, HeaderValue::from_static("trailers")),
    ]);
    let mut slot = link.reserve(Lane::Health).await.map_err(ProbeError::Connection)?;
    let Some((response, mut sender)) = slot.begin(PathAndQuery::from_static(method), headers) else {
        return Err(ProbeError::Connection(Rc::new(ConnectionError::Closing)));
    };
    sender.send_data(grpc::encode(request), true)?;

    let (head, mut body) = response.await?.into_parts();
    let mut message = Vec::new();
    while let Some(data) = body.data().await.transpose()? {
        message.extend_from_slice(&data);
        if message.len() > MAX_RESPONSE_BYTES {
            return Err(ProbeError::Malformed);
        }
    }

    // A call that fails at once has no trailers, and has its status in the headers.
    let status = Status::of(&body.trailers().await?.unwrap_or(head.headers)).ok_or(ProbeError::Malformed)?;
    if !status.is_ok() {
        return Err(ProbeError::Rejected(status));
    }
    grpc::decode(&message.into()).ok_or(ProbeError::Malformed)
}
