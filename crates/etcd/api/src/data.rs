//! Reads and writes keys, for completing and checking a restored database.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use etcd_client::{GetResponse, PutOptions, Txn, TxnOp};

use crate::staging::Change;
use crate::{EtcdError, MemberClient, RangeScan};

/// Timeout of a request. It allows for a large transaction or a full page on a slow disk.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The most keys per read.
const PAGE: usize = 128;
/// The shortest TTL with which a lease is granted. A lease must outlive the transaction that uses it.
const MIN_TTL_SECONDS: u32 = 10;
/// The lease ID of a key without a lease.
const NO_LEASE: i64 = 0;

impl MemberClient {
    /// Applies `changes` in one transaction. Leased keys get new leases with their full TTL.
    pub async fn apply(&self, changes: Vec<Change>) -> Result<(), EtcdError> {
        let mut client = self.client.clone();

        // Keys with the same TTL share one lease.
        let mut leases = BTreeMap::new();
        for ttl in changes.iter().filter_map(|change| change.ttl) {
            if let Entry::Vacant(entry) = leases.entry(ttl) {
                let grant = client.lease_grant(ttl.max(MIN_TTL_SECONDS).into(), None);
                entry.insert(self.request(TIMEOUT, "grant a lease", grant).await?.id());
            }
        }

        let operations: Vec<_> = changes.into_iter().map(|change| operation(change, &leases)).collect();
        let transaction = Txn::new().and_then(operations);
        self.request(TIMEOUT, "apply changes", client.txn(transaction)).await.map(drop)
    }

    /// Returns the next page of `scan`.
    pub(crate) async fn read_page(&self, scan: &mut RangeScan) -> Result<GetResponse, EtcdError> {
        let client = self.client.kv_client();
        Box::pin(self.request(TIMEOUT, "read keys", scan.read(&client))).await
    }

    /// Returns a reader of the keys in `start..end` and their values.
    pub fn pages(&self, start: &str, end: &str) -> ChangeReader {
        ChangeReader { client: self.clone(), scan: RangeScan::new(start, end, PAGE) }
    }
}

/// Returns the put or delete that makes `change`. `leases` has the ID of a lease for each TTL.
fn operation(change: Change, leases: &BTreeMap<u32, i64>) -> TxnOp {
    let Some(value) = change.value else {
        return TxnOp::delete(change.key, None);
    };
    let lease = change.ttl.and_then(|ttl| leases.get(&ttl));
    TxnOp::put(change.key, value, lease.map(|id| PutOptions::new().with_lease(*id)))
}

/// Reads a range in the order of its keys.
pub struct ChangeReader {
    client: MemberClient,
    scan: RangeScan,
}

impl ChangeReader {
    /// Returns the next keys as the changes that would write them again, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<Change>>, EtcdError> {
        if self.scan.is_finished() {
            return Ok(None);
        }
        let page = self.client.read_page(&mut self.scan).await?;

        // Each lease is looked up once per page.
        let mut ttls = BTreeMap::new();
        let mut changes = Vec::new();
        for pair in page.kvs() {
            let lease = pair.lease();
            if lease != NO_LEASE
                && let Entry::Vacant(entry) = ttls.entry(lease)
            {
                entry.insert(self.read_ttl(lease).await?);
            }

            let ttl = ttls.get(&lease).copied();
            changes.push(Change { key: pair.key().into(), value: Some(pair.value().into()), ttl });
        }
        Ok(if changes.is_empty() { None } else { Some(changes) })
    }

    /// Returns the remaining seconds of a lease. An expired lease, for which etcd reports -1, has
    /// 0.
    async fn read_ttl(&self, lease: i64) -> Result<u32, EtcdError> {
        let mut client = self.client.client.clone();
        let response =
            self.client.request(TIMEOUT, "read a lease", client.lease_time_to_live(lease, None)).await?;
        Ok(response.ttl().clamp(0, i32::MAX.into()) as u32)
    }
}
