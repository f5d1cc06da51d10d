//! Clients for the local etcd: gRPC for reads and status, HTTP for `/metrics` and
//! `/members`. They are cached, and rebuilt when the certificate or trust bundle changes.

use std::cell::RefCell;
use std::time::Duration;

use etcd_api::{EtcdError, MemberClient};
use etcd_planner::{ListedMember, MemberId};
use net::tls::{CachedClient, TlsFiles, http_client};
use serde::Deserialize;

use super::addresses::{Addresses, local_url};

/// Timeout of each HTTP request.
const HTTP_TIMEOUT: Duration = Duration::from_secs(1);
/// The gauge that is 1 during a defragmentation (`storage/backend/metrics.go`, since 3.4.18).
const DEFRAG_METRIC: &str = "etcd_disk_defrag_inflight 1";
const HEAP_METRIC: &str = "go_memstats_heap_alloc_bytes ";
/// The counter of gRPC calls that have begun. etcd has no gauge for the open ones.
const STARTED_CALLS_METRIC: &str = "grpc_server_started_total{";
/// The counter of gRPC calls that have ended.
const HANDLED_CALLS_METRIC: &str = "grpc_server_handled_total{";
/// The size limit of an HTTP response. The largest real response is `/metrics`, at about 150 KB.
const MAX_RESPONSE_BYTES: usize = 4 * 1024 * 1024;

/// The etcd that this supervisor runs.
pub(crate) struct LocalEtcd {
    client_url: String,
    metrics_url: String,
    members_url: String,
    files: TlsFiles,
    peer_files: TlsFiles,
    cached: RefCell<Option<CachedClient<Clients>>>,
}

/// What etcd is busy with, as far as it matters for a defragmentation.
pub(crate) struct Load {
    pub(crate) heap_bytes: u64,
    /// Whether a client is reading a snapshot.
    pub(crate) sends_snapshot: bool,
}

/// A member in the response of `/members` (`api/membership/member.go`).
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PeerApiMember {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(default, rename = "clientURLs")]
    client_urls: Vec<String>,
    #[serde(default)]
    is_learner: bool,
}

#[derive(Clone)]
struct Clients {
    grpc: MemberClient,
    http: reqwest::Client,
}

impl LocalEtcd {
    /// `files` holds the supervisor's client certificate and `peer_files` the member's peer
    /// certificate.
    pub(crate) fn new(addresses: Addresses, files: TlsFiles, peer_files: TlsFiles) -> Self {
        Self {
            client_url: local_url(addresses.client),
            metrics_url: format!("{}/metrics", local_url(addresses.http)),
            members_url: format!("{}/members", local_url(addresses.peer)),
            files,
            peer_files,
            cached: RefCell::new(None),
        }
    }

    /// The gRPC client.
    pub(crate) async fn grpc(&self) -> Result<MemberClient, EtcdError> {
        self.clients().await.map(|clients| clients.grpc)
    }

    /// Whether etcd's metrics report a defragmentation, which blocks all reads.
    pub(crate) async fn is_defragmenting(&self) -> bool {
        self.metrics().await.is_some_and(|text| text.lines().any(|line| line == DEFRAG_METRIC))
    }

    /// Reads etcd's load from its metrics. Returns `None` if they cannot be read.
    pub(crate) async fn load(&self) -> Option<Load> {
        let text = self.metrics().await?;
        let snapshot_calls = Some(r#"grpc_method="Snapshot""#);
        let started = sum_metric(&text, STARTED_CALLS_METRIC, snapshot_calls);
        let handled = sum_metric(&text, HANDLED_CALLS_METRIC, snapshot_calls);
        Some(Load { heap_bytes: sum_metric(&text, HEAP_METRIC, None), sends_snapshot: started > handled })
    }

    /// The text of `/metrics`, or `None` if the request fails.
    pub(crate) async fn metrics(&self) -> Option<String> {
        let response = self.clients().await.ok()?.http.get(&self.metrics_url).send().await.ok()?;
        String::from_utf8(read_body(response).await?).ok()
    }

    /// The member list stored in etcd's data. etcd serves it on the peer port from the start,
    /// whereas the client port responds only after the member has had a quorum.
    pub(crate) async fn stored_member_list(&self) -> Option<Vec<ListedMember>> {
        let files = &self.peer_files;
        let client = http_client(&files.authority, Some(files), HTTP_TIMEOUT).ok()?;
        let response = client.get(&self.members_url).send().await.ok()?;
        let members: Vec<PeerApiMember> = serde_json::from_slice(&read_body(response).await?).ok()?;
        Some(members.into_iter().map(PeerApiMember::listed).collect())
    }

    /// Returns the cached clients, which are first rebuilt if their files have changed.
    async fn clients(&self) -> Result<Clients, EtcdError> {
        let cached = self.cached.borrow().clone();
        let current =
            CachedClient::or_new(cached, &self.files.paths(), async || self.build_clients().await).await?;

        let clients = current.client.clone();
        self.cached.replace(Some(current));
        Ok(clients)
    }

    async fn build_clients(&self) -> Result<Clients, EtcdError> {
        let endpoint = self.client_url.clone();
        let http = http_client(&self.files.authority, Some(&self.files), HTTP_TIMEOUT)
            .map_err(|cause| EtcdError::Client { endpoint, cause: cause.into() })?;
        let grpc = MemberClient::local(self.client_url.clone(), &self.files).await?;
        Ok(Clients { grpc, http })
    }
}

impl PeerApiMember {
    fn listed(self) -> ListedMember {
        ListedMember {
            id: MemberId(self.id),
            name: self.name,
            peer_urls: self.peer_urls,
            // A member publishes its client URLs when it first starts.
            started: !self.client_urls.is_empty(),
            client_urls: self.client_urls,
            learner: self.is_learner,
        }
    }
}

/// Adds up the samples of the metric `name`. With a `label`, only the samples that have it count.
fn sum_metric(metrics: &str, name: &str, label: Option<&str>) -> u64 {
    let samples = metrics.lines().filter(|line| line.starts_with(name));
    let selected = samples.filter(|line| label.is_none_or(|label| line.contains(label)));
    selected.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>() as u64
}

/// Returns `None` if the transfer fails, or if the body exceeds [`MAX_RESPONSE_BYTES`].
async fn read_body(mut response: reqwest::Response) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    while let Some(part) = response.chunk().await.ok()? {
        if content.len() + part.len() > MAX_RESPONSE_BYTES {
            return None;
        }
        content.extend_from_slice(&part);
    }
    Some(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_member_list_of_the_peer_port() {
        let initial = r#"{"id":13668033151171901709,"peerURLs":["https://a:2380"],"name":"a","clientURLs":["https://a:2379"]}"#;
        let added = r#"{"id":1,"peerURLs":["https://b:2380"],"isLearner":true}"#;
        let members: Vec<PeerApiMember> = serde_json::from_str(&format!("[{initial},{added}]")).unwrap();
        let listed: Vec<ListedMember> = members.into_iter().map(PeerApiMember::listed).collect();
        assert_eq!(listed[0].id, MemberId(13_668_033_151_171_901_709));
        assert!(listed[0].name == "a" && listed[0].started && !listed[0].learner);
        assert!(listed[1].name.is_empty() && !listed[1].started && listed[1].learner);
    }
}
