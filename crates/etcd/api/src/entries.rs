//! Reads and conditional writes for the restore of one namespace.

use std::time::Duration;

use etcd_client::{Compare, CompareOp, KeyValue, Txn, TxnOp, TxnOpResponse};
use etcd_planner::stored::KeySpace;
use prost::Message;

use crate::in_place::CHUNK_BYTES;
use crate::{EtcdError, MemberClient, RangeScan};

/// Allows for a large value on a slow disk.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The most keys per page of a scan.
const PAGE: usize = 128;
/// The most keys that one request looks up. Each value can have 1.5 MiB.
const LOOKUPS: usize = 16;

/// The state of one key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Entry {
    /// The key.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    /// The value, if the key exists.
    #[prost(bytes = "vec", optional, tag = "2")]
    pub value: Option<Vec<u8>>,
    /// The revision of the key's last change. As in etcd, it is 0 if the key does not exist.
    #[prost(int64, tag = "3")]
    pub revision: i64,
}

#[derive(Message)]
struct Entries {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<Entry>,
}

impl Entry {
    /// Returns the state of a key that does not exist.
    pub fn missing(key: impl Into<Vec<u8>>) -> Self {
        Self { key: key.into(), ..Self::default() }
    }

    /// Encodes entries as the data of a message.
    pub fn encode_all(entries: Vec<Self>) -> Vec<u8> {
        Entries { entries }.encode_to_vec()
    }

    /// Reads the output of [`Self::encode_all`].
    pub fn decode_all(data: &[u8]) -> Option<Vec<Self>> {
        Entries::decode(data).ok().map(|decoded| decoded.entries)
    }

    fn of(pair: &KeyValue) -> Self {
        Self { key: pair.key().into(), value: Some(pair.value().into()), revision: pair.mod_revision() }
    }
}

impl MemberClient {
    /// Returns about [`CHUNK_BYTES`] of the objects in `namespace` whose keys follow `after`. Without a
    /// namespace, returns cluster-scoped objects. The result is empty only at the end.
    pub async fn read_namespace(
        &self,
        keys: &KeySpace,
        namespace: Option<&str>,
        after: &[u8],
    ) -> Result<Vec<Entry>, EtcdError> {
        let mut scan = RangeScan::new(keys.key(""), keys.end(), PAGE);
        scan.skip_to([after, &[0]].concat());

        let mut entries = Vec::new();
        let mut bytes = 0;
        while !scan.is_finished() && bytes < CHUNK_BYTES {
            let page = self.read_page(&mut scan).await?;
            for pair in page.kvs() {
                if let Some(next) = keys.skip_to_namespace(pair.key(), namespace) {
                    scan.skip_to(next);
                } else {
                    bytes += pair.key().len() + pair.value().len();
                    entries.push(Entry::of(pair));
                }
            }
        }
        Ok(entries)
    }

    /// Returns the states of the first keys of `wanted`, in order. It stops after about [`CHUNK_BYTES`].
    pub async fn look_up(&self, wanted: &[Entry]) -> Result<Vec<Entry>, EtcdError> {
        let mut client = self.client.kv_client().max_decoding_message_size(usize::MAX);
        let mut entries = Vec::new();
        let mut bytes = 0;
        for group in wanted.chunks(LOOKUPS) {
            let reads: Vec<TxnOp> = group.iter().map(|entry| TxnOp::get(entry.key.clone(), None)).collect();
            let read = Box::pin(client.txn(Txn::new().and_then(reads)));
            let responses = self.request(TIMEOUT, "read keys", read).await?.op_responses();

            for (entry, response) in group.iter().zip(responses) {
                let found = match response {
                    TxnOpResponse::Get(range) => range.kvs().first().map(Entry::of),
                    _ => None,
                };
                bytes += found.as_ref().map_or(0, Entry::encoded_len);
                entries.push(found.unwrap_or_else(|| Entry::missing(entry.key.clone())));
            }
            if bytes >= CHUNK_BYTES {
                break;
            }
        }
        Ok(entries)
    }

    /// Writes the entries that have a value in one transaction, if every key still has its entry's
    /// revision. Returns the revision of the write, or `None` if a key has changed.
    pub async fn write_if_unchanged(&self, entries: Vec<Entry>) -> Result<Option<i64>, EtcdError> {
        let mut conditions = Vec::new();
        let mut writes = Vec::new();
        for Entry { key, value, revision } in entries {
            conditions.push(Compare::mod_revision(key.clone(), CompareOp::Equal, revision));
            writes.extend(value.map(|value| TxnOp::put(key, value, None)));
        }

        let mut client = self.client.kv_client();
        let write = Box::pin(client.txn(Txn::new().when(conditions).and_then(writes)));
        let response = self.request(TIMEOUT, "write objects", write).await?;
        let header = response.header().ok_or_else(|| self.missing_header())?;
        Ok(response.succeeded().then(|| header.revision()))
    }
}
