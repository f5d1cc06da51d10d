//! Requests to a single etcd member.

use std::net::SocketAddr;
use std::time::Duration;

use etcd_client::{
    AlarmAction, AlarmOptions, AlarmType, Client, CompactionOptions, GetOptions, MemberAddOptions,
    SnapshotStreaming,
};
pub use etcd_planner::health::DEFRAGMENT_TIMEOUT;
use etcd_planner::recovery::Position;
use etcd_planner::{ClusterId, ListedMember, MemberId, Quorum};
use net::tls::TlsFiles;

use crate::connect::{etcd_client_for_address, etcd_client_without_timeout, local_client};
use crate::error::EtcdError;
use crate::probe::probe_read;

/// The key used for linearizable reads. It does not have to exist.
const PROBE_KEY: &str = "/pilothouse/etcd/probe";
/// Timeout of a membership change, which waits for a commit. etcd gives up after 7 s (5 s plus two
/// election timeouts).
const CHANGE_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for each chunk of a snapshot. The member reads its database from disk sequentially.
const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// etcd's default quota (`storage.DefaultQuotaBytes`).
const DEFAULT_QUOTA_BYTES: u64 = 2 * 1024 * 1024 * 1024;

/// The member ID of the NOSPACE alarm with which the leader's supervisor asks the backup to close its
/// snapshot. An alarm is the only thing that a full etcd lets a client write
/// (`docs/design/etcd.md#open-snapshots`).
pub const URGENT_DEFRAGMENTATION: MemberId = MemberId(1);

/// A client for one member, or for several if it does not matter which one responds.
#[derive(Clone)]
pub struct MemberClient {
    pub(crate) client: Client,
    endpoint: String,
}

/// A member's own status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// The ID of the member's cluster.
    pub cluster: ClusterId,
    /// The member's ID.
    pub member: MemberId,
    /// The leader, if the member knows of one.
    pub leader: Option<MemberId>,
    /// Whether the member is a learner.
    pub learner: bool,
    /// The applied Raft index.
    pub applied: u64,
    /// The revision of the key-value store.
    pub revision: i64,
    /// The size of the database file.
    pub database_bytes: u64,
    /// The part of the database file that is in use.
    pub used_bytes: u64,
    /// The database quota, or `None` if it is unlimited.
    pub quota_bytes: Option<u64>,
    /// The storage version that all members agreed on. `None` before etcd 3.6 and during startup.
    pub storage_version: Option<String>,
    /// The target version of a downgrade that is enabled, such as `3.6.0`.
    pub downgrade_target: Option<String>,
    /// Whether the member reports an alarm, or that it has no leader.
    pub has_errors: bool,
}

impl MemberStatus {
    /// Whether the member considers itself the leader.
    pub fn is_leader(&self) -> bool {
        self.leader == Some(self.member)
    }

    /// The member's position in the history of its cluster.
    pub fn position(&self) -> Position {
        Position { cluster: self.cluster, revision: self.revision, applied: Some(self.applied) }
    }
}

/// The active alarms of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Alarms {
    /// Members that exceeded their quota (NOSPACE).
    pub no_space: Vec<MemberId>,
    /// Members whose data differs from that of the others (CORRUPT).
    pub corrupt: Vec<MemberId>,
}

/// Whether etcd's authentication lets this client read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Authentication is off, or the client's user has the permission.
    Granted,
    /// The member works, and has denied the read.
    Denied,
}

impl MemberClient {
    /// Creates a client for `endpoint`. It connects on the first request.
    pub async fn new(endpoint: &str, files: &TlsFiles) -> Result<Self, EtcdError> {
        Self::balanced(&[endpoint.to_owned()], files).await
    }

    /// Like [`Self::new`], for a member on the same machine. The client sends no pings, so its
    /// connection stays open however long etcd stalls.
    pub async fn local(endpoint: String, files: &TlsFiles) -> Result<Self, EtcdError> {
        match local_client(&endpoint, files).await {
            Ok(client) => Ok(Self { client, endpoint }),
            Err(cause) => Err(EtcdError::Client { endpoint, cause }),
        }
    }

    /// Creates a client for the member at `address`, whose certificate has `name`. Each response must begin
    /// within 5 s.
    pub async fn at_address(name: &str, address: SocketAddr, files: &TlsFiles) -> Result<Self, EtcdError> {
        let endpoint = format!("https://{address}");
        match etcd_client_for_address(name, address, files).await {
            Ok(client) => Ok(Self { client, endpoint }),
            Err(cause) => Err(EtcdError::Client { endpoint, cause }),
        }
    }

    /// Creates a client that sends each request to any of `endpoints`.
    pub async fn balanced(endpoints: &[String], files: &TlsFiles) -> Result<Self, EtcdError> {
        let endpoint = endpoints.join(",");
        match etcd_client_without_timeout(endpoints, files).await {
            Ok(client) => Ok(Self { client, endpoint }),
            Err(cause) => Err(EtcdError::Client { endpoint, cause }),
        }
    }

    /// Performs a linearizable read, which succeeds only if the member has a quorum.
    ///
    /// A denial is no error. etcd checks permissions after the quorum has confirmed the read
    /// (`EtcdServer.Range`), so `etcdctl endpoint health` also counts it as healthy.
    pub async fn read_linearizable(&self, timeout: Duration) -> Result<Access, EtcdError> {
        self.probe(timeout, "serve a linearizable read", GetOptions::new()).await
    }

    /// Performs a read that needs no quorum. It is the only check of etcd's own `/livez`.
    pub async fn read_serializable(&self, timeout: Duration) -> Result<Access, EtcdError> {
        self.probe(timeout, "serve a local read", GetOptions::new().with_serializable()).await
    }

    /// Reads [`PROBE_KEY`], and reports a denial as a result. `action` is a verb phrase for the
    /// error.
    async fn probe(
        &self,
        timeout: Duration,
        action: &'static str,
        options: GetOptions,
    ) -> Result<Access, EtcdError> {
        let mut client = self.client.clone();
        let read = probe_read(&mut client, PROBE_KEY, options.with_count_only());
        match self.request(timeout, action, read).await {
            Ok(_) => Ok(Access::Granted),
            Err(error) if error.is_denied() => Ok(Access::Denied),
            Err(error) => Err(error),
        }
    }

    /// Lists the members as confirmed by a quorum.
    ///
    /// The client library has no linearizable member list. After a linearizable read, the member's
    /// local list is at least as recent as that read.
    pub async fn quorum(&self, timeout: Duration) -> Result<Quorum, EtcdError> {
        let started = tokio::time::Instant::now();
        self.read_linearizable(timeout).await?;

        let mut client = self.client.clone();
        let remaining = timeout.saturating_sub(started.elapsed());
        let response = self.request(remaining, "list the members", client.member_list()).await?;
        let header = response.header().ok_or_else(|| self.missing_header())?;
        Ok(Quorum {
            cluster: ClusterId(header.cluster_id()),
            members: response.members().iter().map(listed_member).collect(),
        })
    }

    /// Returns the member's local member list. Works without a quorum.
    pub async fn member_list(&self, timeout: Duration) -> Result<Vec<ListedMember>, EtcdError> {
        let mut client = self.client.clone();
        let response = self.request(timeout, "list the members", client.member_list()).await?;
        Ok(response.members().iter().map(listed_member).collect())
    }

    /// Returns the member's status. Works without a quorum.
    pub async fn status(&self, timeout: Duration) -> Result<MemberStatus, EtcdError> {
        let mut client = self.client.clone();
        let status = self.request(timeout, "report its status", client.status()).await?;
        let header = status.header().ok_or_else(|| self.missing_header())?;

        Ok(MemberStatus {
            cluster: ClusterId(header.cluster_id()),
            member: MemberId(header.member_id()),
            // etcd reports the ID 0 while it knows no leader.
            leader: (status.leader() != 0).then(|| MemberId(status.leader())),
            learner: status.is_learner(),
            applied: status.raft_applied_index(),
            revision: header.revision(),
            database_bytes: u64::try_from(status.db_size()).unwrap_or(0),
            used_bytes: u64::try_from(status.raft_used_db_size()).unwrap_or(0),
            has_errors: !status.errors().is_empty(),
            quota_bytes: quota(status.db_size_quota()),
            storage_version: Some(status.storage_version().to_owned()).filter(|text| !text.is_empty()),
            downgrade_target: status
                .downgrade_info()
                .filter(|info| info.enabled())
                .map(|info| info.target_version().to_owned()),
        })
    }

    /// Whether the member is the leader and has a quorum right now. An error counts as `false`.
    pub async fn confirm_leadership(&self, timeout: Duration) -> bool {
        self.read_linearizable(timeout).await.is_ok()
            && self.status(timeout).await.is_ok_and(|status| status.is_leader())
    }

    /// Adds a learner. Returns the cluster ID and the new member's ID.
    pub async fn add_learner(&self, peer_url: &str) -> Result<(ClusterId, MemberId), EtcdError> {
        let mut client = self.client.clone();
        let add = client.member_add([peer_url], Some(MemberAddOptions::new().with_is_learner()));
        let response = self.request(CHANGE_TIMEOUT, "add a learner", add).await?;
        match (response.header(), response.member()) {
            (Some(header), Some(member)) => Ok((ClusterId(header.cluster_id()), MemberId(member.id()))),
            _ => Err(self.missing_header()),
        }
    }

    /// Promotes a learner. Returns `true` if the member is now a voter, even if it already was.
    /// Returns `false` if the learner lags or too few members have started; try again later.
    pub async fn promote(&self, member: MemberId) -> Result<bool, EtcdError> {
        let mut client = self.client.clone();
        match self.request(CHANGE_TIMEOUT, "promote a learner", client.member_promote(member.0)).await {
            Ok(_) => Ok(true),
            Err(error) if error.message_contains("in sync with leader") => Ok(false),
            Err(error) if error.message_contains("not enough started members") => Ok(false),
            Err(error) if error.message_contains("can only promote a learner member") => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Removes a member. Succeeds if the member is already gone.
    pub async fn remove(&self, member: MemberId) -> Result<(), EtcdError> {
        let mut client = self.client.clone();
        match self.request(CHANGE_TIMEOUT, "remove a member", client.member_remove(member.0)).await {
            Err(error) if !error.message_contains("member not found") => Err(error),
            _ => Ok(()),
        }
    }

    /// Asks this member, which must be the leader, to transfer leadership. It rejects writes meanwhile, which
    /// the API servers' proxies send again.
    pub async fn transfer_leadership(&self, to: MemberId) -> Result<(), EtcdError> {
        let mut client = self.client.clone();
        self.request(CHANGE_TIMEOUT, "transfer leadership", client.move_leader(to.0)).await.map(drop)
    }

    /// Lists the active alarms. The request is written to the log of every member.
    pub async fn alarms(&self, timeout: Duration) -> Result<Alarms, EtcdError> {
        let mut client = self.client.clone();
        // `AlarmType::None` selects all types.
        let list = client.alarm(AlarmAction::Get, AlarmType::None, None);
        let response = self.request(timeout, "list the alarms", list).await?;

        let members_with = |kind: AlarmType| {
            let alarms = response.alarms().iter().filter(|alarm| alarm.alarm() == kind);
            alarms.map(|alarm| MemberId(alarm.member_id())).collect()
        };
        Ok(Alarms { no_space: members_with(AlarmType::Nospace), corrupt: members_with(AlarmType::Corrupt) })
    }

    /// Discards all revisions before `revision`. Succeeds if they are already compacted.
    pub async fn compact(&self, revision: i64) -> Result<(), EtcdError> {
        let mut client = self.client.clone();
        let compact = client.compact(revision, Some(CompactionOptions::new().with_physical()));
        match self.request(DEFRAGMENT_TIMEOUT, "compact the history", compact).await {
            Err(error) if !error.message_contains("has been compacted") => Err(error),
            _ => Ok(()),
        }
    }

    /// Defragments the member's database. The member serves no requests in the meantime.
    pub async fn defragment(&self) -> Result<(), EtcdError> {
        let mut client = self.client.clone();
        self.request(DEFRAGMENT_TIMEOUT, "defragment its database", client.defragment()).await.map(drop)
    }

    /// Raises or disarms the NOSPACE alarm of one member. etcd has no request that disarms it for all.
    pub async fn set_no_space_alarm(&self, member: MemberId, is_raised: bool) -> Result<(), EtcdError> {
        self.set_alarm("change the NOSPACE alarm", AlarmType::Nospace, member, is_raised).await
    }

    /// Raises or disarms the CORRUPT alarm of a member.
    pub async fn set_corrupt_alarm(&self, member: MemberId, is_raised: bool) -> Result<(), EtcdError> {
        self.set_alarm("change the CORRUPT alarm", AlarmType::Corrupt, member, is_raised).await
    }

    async fn set_alarm(
        &self,
        request: &'static str,
        kind: AlarmType,
        member: MemberId,
        is_raised: bool,
    ) -> Result<(), EtcdError> {
        let mut client = self.client.clone();
        let mut options = AlarmOptions::new();
        options.with_member(member.0);
        let action = if is_raised { AlarmAction::Activate } else { AlarmAction::Deactivate };
        self.request(CHANGE_TIMEOUT, request, client.alarm(action, kind, Some(options))).await.map(drop)
    }

    /// Starts streaming a snapshot of the member's database. Works without a quorum.
    pub async fn snapshot(&self) -> Result<SnapshotStream, EtcdError> {
        let mut client = self.client.clone();
        let chunks = self.request(SNAPSHOT_CHUNK_TIMEOUT, "send a snapshot", client.snapshot()).await?;
        Ok(SnapshotStream { member: self.clone(), chunks })
    }

    /// Returns the library's client, for other requests. Await them with [`Self::request`].
    pub fn inner(&self) -> &Client {
        &self.client
    }

    /// Returns the client URLs, comma-separated.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Awaits a response for at most `timeout`. `action` is a verb phrase for the error.
    pub async fn request<T>(
        &self,
        timeout: Duration,
        action: &'static str,
        response: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, EtcdError> {
        let endpoint = || self.endpoint.clone();
        match tokio::time::timeout(timeout, response).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(cause)) => {
                Err(EtcdError::Request { endpoint: endpoint(), action, cause: Box::new(cause) })
            }
            Err(_elapsed) => Err(EtcdError::Timeout { endpoint: endpoint(), action, timeout }),
        }
    }

    pub(crate) fn missing_header(&self) -> EtcdError {
        EtcdError::MissingHeader { endpoint: self.endpoint.clone() }
    }
}

/// A snapshot in transit. It ends with a SHA-256 checksum, which the caller must verify.
pub struct SnapshotStream {
    member: MemberClient,
    chunks: SnapshotStreaming,
}

impl SnapshotStream {
    /// Returns the next chunk, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, EtcdError> {
        let chunk = self.member.request(SNAPSHOT_CHUNK_TIMEOUT, "send a snapshot", self.chunks.message());
        Ok(chunk.await?.map(|chunk| chunk.blob().to_vec()))
    }
}

fn listed_member(member: &etcd_client::Member) -> ListedMember {
    ListedMember {
        id: MemberId(member.id()),
        name: member.name().to_owned(),
        peer_urls: member.peer_urls().to_vec(),
        client_urls: member.client_urls().to_vec(),
        // A member publishes its client URLs when it first starts.
        started: !member.client_urls().is_empty(),
        learner: member.is_learner(),
    }
}

/// Converts the quota that etcd reports. A negative one means unlimited, and becomes `None`. Early
/// 3.6 releases report 0 for the default (etcd#20786).
fn quota(reported: i64) -> Option<u64> {
    if reported == 0 { Some(DEFAULT_QUOTA_BYTES) } else { u64::try_from(reported).ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_quota_means_the_default_and_negative_means_unlimited() {
        assert_eq!([0, 1, -1].map(quota), [Some(2_147_483_648), Some(1), None]);
    }
}
