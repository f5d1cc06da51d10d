//! A connection to one etcd member.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use etcd_api::{EtcdError, MemberClient, URGENT_DEFRAGMENTATION};
use etcd_client::{EventType, GetOptions, KeyValue, ResponseHeader, WatchOptions, WatchStream};
use etcd_planner::stored::KeySpace;
use futures_util::future::select_ok;
use futures_util::{StreamExt as _, stream};
use net::tls::TlsFiles;
use supervisor_runtime::ReplicaService;

use crate::service::environment::{Member, Responses, Transaction, Watched};
use crate::service::error::Error;
use crate::store::{Change, Lease};

/// Timeout of a request to etcd. It outlasts an election, which delays linearizable reads.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Largest watch response, in bytes. etcd splits watch responses at its request size, which is
/// 1.5 MiB unless an operator raises it.
const MAX_RESPONSE_SIZE: usize = 256 << 20;
/// How long to wait for each message of a snapshot. etcd sends 32 KiB per message, so only a hung
/// disk or network takes this long.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// The lifetime in seconds of a lease that expired before it was looked up. The log has its
/// deletes, so this matters only for a target just before them.
const EXPIRED_LEASE_TTL: i64 = 60;
/// The maximum number of leases whose TTL is cached. An API server uses each lease for at most a
/// minute, so few are in use at a time.
const CACHED_LEASES: usize = 1024;
/// The lease ID of a key that has no lease.
const NO_LEASE: i64 = 0;

pub(crate) struct Connection {
    client: MemberClient,
    id: u64,
    cluster_id: u64,
    revision: i64,
}

impl Connection {
    /// Connects, and checks that the member has a quorum.
    pub(crate) async fn connect(endpoint: &str, files: &TlsFiles) -> Result<Self, Error> {
        Self::open(MemberClient::new(endpoint, files).await?).await
    }

    /// Like [`Self::connect`], but bypasses the Service `endpoint` and uses the first of `members` that
    /// responds.
    pub(crate) async fn connect_directly(
        endpoint: &str,
        members: &ReplicaService,
        files: &TlsFiles,
    ) -> Result<Self, Error> {
        // The members' certificates are checked against the host name of the Service.
        let name =
            endpoint.trim_start_matches("https://").rsplit_once(':').map_or(endpoint, |(host, _)| host);
        let addresses = members.resolve().await.map_err(|error| Error::Etcd {
            action: "find the etcd members",
            endpoint: members.to_string(),
            reason: error.to_string(),
        })?;

        let attempts = addresses.into_iter().map(|address| {
            Box::pin(async move { Self::open(MemberClient::at_address(name, address, files).await?).await })
        });
        let (connection, _) = select_ok(attempts).await?;
        Ok(connection)
    }

    async fn open(client: MemberClient) -> Result<Self, Error> {
        let header = read_header(&client).await?;
        Ok(Self {
            client,
            id: header.member_id(),
            cluster_id: header.cluster_id(),
            revision: header.revision(),
        })
    }

    async fn request<T>(
        &self,
        action: &'static str,
        response: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, Error> {
        Ok(self.client.request(REQUEST_TIMEOUT, action, response).await?)
    }
}

/// Makes a linearizable read, which needs a quorum, and returns its header. The key does not matter.
async fn read_header(client: &MemberClient) -> Result<ResponseHeader, Error> {
    const ACTION: &str = "read from etcd";
    let mut kv = client.inner().kv_client();
    let options = GetOptions::new().with_count_only();
    let mut response = client.request(REQUEST_TIMEOUT, ACTION, kv.get("health", Some(options))).await?;
    response.take_header().ok_or_else(|| member_error(client, ACTION, "the response has no header"))
}

fn member_error(client: &MemberClient, action: &'static str, reason: &str) -> Error {
    Error::Etcd { action, endpoint: client.endpoint().to_owned(), reason: reason.to_owned() }
}

#[async_trait(?Send)]
impl Member for Connection {
    fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    fn revision(&self) -> i64 {
        self.revision
    }

    /// Fails if a Service has moved the connection to another member.
    async fn current_revision(&self) -> Result<i64, Error> {
        let header = read_header(&self.client).await?;
        if (header.member_id(), header.cluster_id()) == (self.id, self.cluster_id) {
            Ok(header.revision())
        } else {
            Err(self.error("read from etcd", "another member responded"))
        }
    }

    async fn entries(&self, prefix: &str) -> Result<BTreeMap<String, Vec<u8>>, Error> {
        let mut client = self.client.inner().kv_client();
        let options = GetOptions::new().with_prefix();
        let response = self.request("read from etcd", client.get(prefix, Some(options))).await?;

        Ok(response
            .kvs()
            .iter()
            .filter_map(|it| Some((it.key_str().ok()?.strip_prefix(prefix)?.to_owned(), it.value().to_vec())))
            .collect())
    }

    async fn watch(&self, first: i64) -> Result<Responses<'_, Watched>, Error> {
        // Without fragments, a watch that catches up gets 1000 revisions of any size in one response.
        let options = WatchOptions::new().with_all_keys().with_start_revision(first).with_fragment();
        let mut client = self.client.inner().watch_client().max_decoding_message_size(MAX_RESPONSE_SIZE);
        let stream = self.request("watch etcd", client.watch("", Some(options))).await?;

        let watch =
            Watch { member: self, stream, lease_ttls: HashMap::new(), incomplete: None, key_space: None };
        let responses = stream::try_unfold(watch, |mut watch| async {
            let response = watch.next().await?;
            Ok(response.map(|watched| (watched, watch)))
        });
        Ok(responses.boxed_local())
    }

    async fn snapshot(&self) -> Result<(String, Responses<'_, Bytes>), Error> {
        const ACTION: &str = "take a snapshot";
        let mut client = self.client.inner().maintenance_client();
        let status = self.request(ACTION, client.status()).await?;

        // Once the data is converted for a downgrade, the older etcd can restore it.
        let stored = status.storage_version();
        let is_converted =
            status.downgrade_info().is_some_and(|it| it.enabled() && it.target_version() == stored);
        let version = String::from(if is_converted { stored } else { status.version() });

        let chunks = self.client.request(CHUNK_TIMEOUT, ACTION, client.snapshot()).await?;
        let chunks = stream::try_unfold(chunks, move |mut chunks| async move {
            let chunk = self.client.request(CHUNK_TIMEOUT, ACTION, chunks.message()).await?;
            Ok(chunk.map(|chunk| (Bytes::from(chunk.0.blob), chunks)))
        });
        Ok((version, chunks.boxed_local()))
    }

    async fn allow_snapshot(&self) -> Result<(), Error> {
        match self.client.status(REQUEST_TIMEOUT).await {
            // The status needs no quorum, but a running defragmentation blocks it.
            Err(error @ EtcdError::Timeout { .. }) => Err(error.into()),
            Ok(status) if status.has_errors => {
                // Only a confirmed alarm stops a snapshot, so a failed request counts as no alarm.
                let alarms = self.client.alarms(REQUEST_TIMEOUT).await.unwrap_or_default();
                // The leader's supervisor announces an urgent defragmentation as a NOSPACE alarm of
                // a made-up member, because a full etcd lets a client store nothing else.
                if alarms.no_space.contains(&URGENT_DEFRAGMENTATION) {
                    Err(Error::DefragmentationFirst)
                } else {
                    Ok(())
                }
            }
            // A member that is shutting down rejects requests, and may still finish the snapshot.
            _ => Ok(()),
        }
    }

    fn error(&self, action: &'static str, reason: &str) -> Error {
        member_error(&self.client, action, reason)
    }
}

/// Groups the events of a watch by revision.
struct Watch<'a> {
    member: &'a Connection,
    stream: WatchStream,
    /// The granted lifetime of each recently used lease.
    lease_ttls: HashMap<i64, i64>,
    /// The last revision of a fragment, which the next response may continue.
    incomplete: Option<Transaction>,
    /// Where the API servers store their objects, once that is known.
    key_space: Option<KeySpace>,
}

impl Watch<'_> {
    /// Returns the complete revisions of the next response, or `None` if the member closed the
    /// watch.
    async fn next(&mut self) -> Result<Option<Watched>, Error> {
        let member = self.member;
        let response = member.client.request(Duration::MAX, "watch etcd", self.stream.message()).await?;
        let Some(response) = response else { return Ok(None) };
        if response.compact_revision() > 0 {
            return Ok(Some(Watched::Compacted(response.compact_revision())));
        }
        if response.canceled() {
            return Err(member.error("watch etcd", response.cancel_reason()));
        }

        let mut transactions = Vec::from_iter(self.incomplete.take());
        // Revisions come from the events. The header has etcd's newest revision, not the one that
        // the watch has reached.
        for event in response.events() {
            let pair = event.kv().ok_or_else(|| member.error("watch etcd", "an event has no key"))?;
            self.discover_key_space(pair).await;
            let lease = self.look_up_lease(pair.lease()).await?;

            let change = to_change(event.event_type(), pair, lease);
            let is_urgent = self.is_urgent(pair);
            let revision = pair.mod_revision();
            match transactions.last_mut() {
                Some(last) if last.revision == revision => {
                    last.changes.push(change);
                    last.is_urgent |= is_urgent;
                }
                _ => transactions.push(Transaction { revision, changes: vec![change], is_urgent }),
            }
        }

        if response.0.fragment {
            self.incomplete = transactions.pop();
        }
        Ok(Some(Watched::Transactions(transactions)))
    }

    /// Asks etcd for the key space if it is unknown, and `pair` is transient under some prefix. A watch
    /// can begin before the API servers have written anything, so this cannot be done at its start.
    async fn discover_key_space(&mut self, pair: &KeyValue) {
        if self.key_space.is_some() {
            return;
        }

        let may_be_transient = KeySpace::candidates(pair.key()).iter().any(|it| is_transient(pair, it));
        if may_be_transient {
            let found = Box::pin(self.member.client.find_key_space(&KeySpace::default())).await;
            // After an error, the key space stays unknown, and the next such change asks again.
            self.key_space = found.ok().flatten();
        }
    }

    /// Whether a change must be stored soon. All changes are urgent while the key space is unknown.
    fn is_urgent(&self, pair: &KeyValue) -> bool {
        self.key_space.as_ref().is_none_or(|key_space| !is_transient(pair, key_space))
    }

    /// Returns a lease with its lifetime, which an event lacks. Asks etcd unless the lease is cached.
    async fn look_up_lease(&mut self, id: i64) -> Result<Option<Lease>, Error> {
        if id == NO_LEASE {
            return Ok(None);
        }
        if let Some(&ttl) = self.lease_ttls.get(&id) {
            return Ok(Some(Lease { id, ttl }));
        }

        let mut client = self.member.client.inner().lease_client();
        let granted =
            self.member.request("look up a lease", client.time_to_live(id, None)).await?.granted_ttl();
        let ttl = if granted > 0 { granted } else { EXPIRED_LEASE_TTL };

        if self.lease_ttls.len() >= CACHED_LEASES {
            self.lease_ttls.clear();
        }
        self.lease_ttls.insert(id, ttl);
        Ok(Some(Lease { id, ttl }))
    }
}

/// Whether a change only renews a Lease or affects an Event in `key_space`.
fn is_transient(pair: &KeyValue, key_space: &KeySpace) -> bool {
    // A delete has the version 0.
    key_space.is_transient(pair.key(), pair.version())
}

fn to_change(kind: EventType, pair: &KeyValue, lease: Option<Lease>) -> Change {
    let value = match kind {
        EventType::Put => Some(Bytes::copy_from_slice(pair.value())),
        EventType::Delete => None,
    };
    Change { key: Bytes::copy_from_slice(pair.key()), value, lease }
}
