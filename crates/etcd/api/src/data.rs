//! Reads and writes keys, for completing and checking a restored database.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_client::{GetOptions, PutOptions, Txn, TxnOp};

use crate::pages::EtcdPages;
use crate::staging::Change;
use crate::{EtcdError, MemberClient};

/// Allows for a large transaction on a slow disk.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The most keys per read.
const PAGE: usize = 128;
/// A lease must outlive the transaction that uses it.
const MIN_TTL_SECONDS: u32 = 10;

impl MemberClient {
    /// Applies `changes` in one transaction. Leased keys get new leases with their full TTL.
    pub async fn apply(&self, changes: Vec<Change>) -> Result<(), EtcdError> {
        let mut client = self.client.clone();
        let mut leases = BTreeMap::new();
        for ttl in changes.iter().filter_map(|change| change.ttl) {
            if let std::collections::btree_map::Entry::Vacant(entry) = leases.entry(ttl) {
                let grant = client.lease_grant(ttl.max(MIN_TTL_SECONDS).into(), None);
                entry.insert(self.request(TIMEOUT, "grant a lease", grant).await?.id());
            }
        }
        let operation = |Change { key, value, ttl }| {
            let lease = ttl.and_then(|ttl| leases.get(&ttl)).map(|id| PutOptions::new().with_lease(*id));
            match value {
                Some(value) => TxnOp::put(key, value, lease),
                None => TxnOp::delete(key, None),
            }
        };
        let transaction = Txn::new().and_then(changes.into_iter().map(operation).collect::<Vec<_>>());
        self.request(TIMEOUT, "apply changes", client.txn(transaction)).await.map(drop)
    }

    /// Calls `visit` with each value whose key is in `start..end`, in the order of the keys.
    pub async fn scan(&self, start: &str, end: &str, mut visit: impl FnMut(&[u8])) -> Result<(), EtcdError> {
        let (client, mut pages) = (self.client.kv_client(), EtcdPages::new(PAGE));
        let mut from = start.as_bytes().to_vec();
        loop {
            let read = pages.read(&client, &from, GetOptions::new().with_range(end));
            let page = self.request(TIMEOUT, "read keys", read).await?;
            page.kvs().iter().for_each(|pair| visit(pair.value()));
            match page.kvs().last() {
                Some(last) if page.more() => from = [last.key(), &[0]].concat(),
                _ => return Ok(()),
            }
        }
    }
}
