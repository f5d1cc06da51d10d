//! The supervisor's own clients of the member beside it: gRPC for reads and status, HTTP for /livez, one metric and the members.
//! Kept between looks and made anew when the certificate or the bundle is replaced. Refuses to conclude: it tells what it was answered.

use std::cell::RefCell;
use std::time::Duration;

use etcd_planner::{EtcdError, ListedMember, MemberClient, MemberId};
use net_tls::{KeptClient, TlsFiles, http_client};
use serde::Deserialize;

use crate::addresses::{Addresses, local_url};

/// A probe of /livez ends after this time.
const HTTP_LIMIT: Duration = Duration::from_secs(1);
/// 1 while etcd rewrites its database (`storage/backend/metrics.go`, since 3.4.18).
const REWRITING: &str = "etcd_disk_defrag_inflight 1";
/// etcd's metrics, the longest of its answers, have about 150 KB.
const LONGEST_ANSWER: usize = 4 * 1024 * 1024;

/// Clients of one member.
pub(crate) struct OwnMember {
    client_url: String,
    livez_url: String,
    metrics_url: String,
    members_url: String,
    files: TlsFiles,
    peer_files: TlsFiles,
    kept: RefCell<Option<KeptClient<Clients>>>,
}

/// A member as etcd describes it to its peers (`api/membership/member.go`).
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Described {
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

impl OwnMember {
    /// With the files of a client, and those that the member itself has as a peer.
    pub(crate) fn new(addresses: Addresses, files: TlsFiles, peer_files: TlsFiles) -> Self {
        Self {
            client_url: local_url(addresses.client),
            livez_url: format!("{}/livez", local_url(addresses.http)),
            metrics_url: format!("{}/metrics", local_url(addresses.http)),
            members_url: format!("{}/members", local_url(addresses.peer)),
            files,
            peer_files,
            kept: RefCell::new(None),
        }
    }

    /// The gRPC client.
    pub(crate) async fn grpc(&self) -> Result<MemberClient, EtcdError> {
        self.clients().await.map(|clients| clients.grpc)
    }

    /// Whether etcd's own /livez says yes; it needs no quorum once the member was ready.
    pub(crate) async fn livez(&self) -> Result<(), String> {
        let clients = self.clients().await.map_err(|error| base_telemetry::error_chain(&error))?;
        match clients.http.get(&self.livez_url).send().await {
            Ok(answer) if answer.status().is_success() => Ok(()),
            Ok(answer) => Err(format!("/livez answered {}", answer.status().as_u16())),
            Err(error) => Err(format!("/livez: {}", base_telemetry::error_chain(&error))),
        }
    }

    /// Whether it says that it rewrites its database, which holds up whatever reads of it, /livez too.
    pub(crate) async fn rewrites_database(&self) -> bool {
        self.metrics().await.is_some_and(|text| text.lines().any(|line| line == REWRITING))
    }

    async fn metrics(&self) -> Option<String> {
        let answer = self.clients().await.ok()?.http.get(&self.metrics_url).send().await.ok()?;
        String::from_utf8(whole(answer).await?).ok()
    }

    /// The members that its data lists. Peers are answered from the start, clients only once there was a quorum.
    pub(crate) async fn listed_in_data(&self) -> Option<Vec<ListedMember>> {
        let files = &self.peer_files;
        let client = http_client(&files.authority, Some(files), HTTP_LIMIT).ok()?;
        let answer = client.get(&self.members_url).send().await.ok()?;
        let described: Vec<Described> = serde_json::from_slice(&whole(answer).await?).ok()?;
        Some(described.into_iter().map(Described::listed).collect())
    }

    async fn clients(&self) -> Result<Clients, EtcdError> {
        let kept = self.kept.borrow().clone();
        let make = async || {
            let endpoint = self.client_url.clone();
            let http = http_client(&self.files.authority, Some(&self.files), HTTP_LIMIT)
                .map_err(|source| EtcdError::Client { endpoint, source })?;
            let grpc = MemberClient::new(&self.client_url, &self.files).await?;
            Ok(Clients { grpc, http })
        };
        let kept = KeptClient::or_new(kept, &self.files.paths(), make).await?;
        Ok(self.kept.borrow_mut().insert(kept).client.clone())
    }
}

impl Described {
    fn listed(self) -> ListedMember {
        ListedMember {
            id: MemberId(self.id),
            name: self.name,
            peer_urls: self.peer_urls,
            started: !self.client_urls.is_empty(),
            learner: self.is_learner,
        }
    }
}

async fn whole(mut answer: reqwest::Response) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    while let Some(part) = answer.chunk().await.ok()? {
        if content.len() + part.len() > LONGEST_ANSWER {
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
    fn members_are_read_as_etcd_describes_them_to_peers() {
        let founder = r#"{"id":13668033151171901709,"peerURLs":["https://a:2380"],"name":"a","clientURLs":["https://a:2379"]}"#;
        let added = r#"{"id":1,"peerURLs":["https://b:2380"],"isLearner":true}"#;
        let described: Vec<Described> = serde_json::from_str(&format!("[{founder},{added}]")).unwrap();
        let listed: Vec<ListedMember> = described.into_iter().map(Described::listed).collect();
        assert_eq!(listed[0].id, MemberId(13_668_033_151_171_901_709));
        assert!(listed[0].name == "a" && listed[0].started && !listed[0].learner);
        assert!(listed[1].name.is_empty() && !listed[1].started && listed[1].learner);
    }
}
