//! Reads the copy and the running cluster, and writes to the running cluster, through one etcd member.

use anyhow::Result;
use etcd_api::Entry;
use etcd_api::in_place::{NamespaceRequest, Request, Source};
use supervisor_runtime::channel::ChannelError;

use crate::restore::instances::Connection;

/// The most keys of one request.
const LOOKUPS: usize = 1024;

/// The connection to the member that has the copy.
pub(super) struct Databases {
    member: Connection,
    /// The value of `--etcd-prefix`.
    prefix: String,
}

impl Databases {
    pub(super) fn new(member: Connection, prefix: &str) -> Self {
        Self { member, prefix: prefix.to_owned() }
    }

    /// Visits the objects of `namespace`, or else the cluster-scoped ones, in the order of their keys.
    pub(super) async fn scan(
        &mut self,
        source: Source,
        namespace: Option<&str>,
        mut visit: impl FnMut(Entry),
    ) -> Result<()> {
        let mut after = Vec::new();
        loop {
            let prefix = self.prefix.clone();
            let request = NamespaceRequest::Scan { source, prefix, namespace: namespace.map(str::to_owned) };
            let entries = self.read(request, &after).await?;

            let Some(last) = entries.last() else { return Ok(()) };
            after.clone_from(&last.key);
            entries.into_iter().for_each(&mut visit);
        }
    }

    /// Visits the state of each of `keys`, in order.
    pub(super) async fn look_up(
        &mut self,
        source: Source,
        keys: Vec<Vec<u8>>,
        mut visit: impl FnMut(Entry),
    ) -> Result<()> {
        let mut done = 0;
        while done < keys.len() {
            let wanted = keys[done..].iter().take(LOOKUPS).cloned().map(Entry::missing).collect();
            let entries = self.read(NamespaceRequest::LookUp { source }, &Entry::encode_all(wanted)).await?;
            if entries.is_empty() {
                return Err(self.member.error(ChannelError::Unexpected));
            }

            done += entries.len();
            entries.into_iter().for_each(&mut visit);
        }
        Ok(())
    }

    pub(super) async fn get(&mut self, source: Source, key: &[u8]) -> Result<Entry> {
        let mut found = Entry::missing(key);
        self.look_up(source, vec![key.to_vec()], |entry| found = entry).await?;
        Ok(found)
    }

    /// Returns the bytes that the running cluster has left of its quota, if it has one.
    pub(super) async fn room(&mut self) -> Result<Option<u64>> {
        self.member.call(Request::Namespace(NamespaceRequest::Room)).await
    }

    /// Returns the revision of the write, or `None` if one of the keys has changed.
    pub(super) async fn write(&mut self, transaction: Vec<Entry>) -> Result<Option<i64>> {
        let request = Request::Namespace(NamespaceRequest::Write);
        Ok(self.member.transfer(request, &Entry::encode_all(transaction)).await?.0)
    }

    async fn read(&mut self, request: NamespaceRequest, data: &[u8]) -> Result<Vec<Entry>> {
        let ((), response) = self.member.transfer(Request::Namespace(request), data).await?;
        Entry::decode_all(&response).ok_or_else(|| self.member.error(ChannelError::Unexpected))
    }
}
