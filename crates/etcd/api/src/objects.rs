//! Finds and reads the Kubernetes objects in etcd.

use std::time::Duration;

use etcd_client::GetOptions;
use etcd_planner::stored::KeySpace;

use crate::{EtcdError, EtcdPages, MemberClient, RangeScan};

/// Allows for a large value on a slow disk.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The most keys per read.
const PAGE: usize = 128;
/// The most top-level directories that are searched for a cluster. A standalone etcd can have any number.
const MAX_DIRECTORIES: usize = 32;

impl MemberClient {
    /// Returns the member's own value of `key`. This needs no quorum.
    pub async fn value(&self, key: &str) -> Result<Option<Vec<u8>>, EtcdError> {
        let client = self.client.kv_client();
        let mut pages = EtcdPages::new(1);
        let read = pages.read(&client, key.as_bytes(), GetOptions::new().with_serializable());
        let found = self.request(TIMEOUT, "read a key", read).await?;
        Ok(found.kvs().first().map(|pair| pair.value().to_vec()))
    }

    /// Returns the key space that holds a Kubernetes cluster, if there is one. `likely` is tried first.
    /// After that, the first key of each top-level directory supplies the candidates.
    pub async fn find_key_space(&self, likely: &KeySpace) -> Result<Option<KeySpace>, EtcdError> {
        if self.has_cluster(likely).await? {
            return Ok(Some(likely.clone()));
        }

        let root = KeySpace::new("/");
        let mut from = root.key("").into_bytes();
        for _ in 0..MAX_DIRECTORIES {
            let Some(key) = self.first_key(from, root.end()).await? else { break };
            let candidates = KeySpace::candidates(&key);
            for keys in &candidates {
                if self.has_cluster(keys).await? {
                    return Ok(Some(keys.clone()));
                }
            }

            from = match candidates.as_slice() {
                [_root, top_directory, ..] => top_directory.end(),
                // The key is in no directory. The next possible key is itself and a zero byte.
                _ => [key.as_slice(), &[0]].concat(),
            };
        }
        Ok(None)
    }

    async fn has_cluster(&self, keys: &KeySpace) -> Result<bool, EtcdError> {
        Ok(Box::pin(self.value(&keys.default_namespace())).await?.is_some())
    }

    /// Returns the member's first key in `from..end`. This needs no quorum.
    async fn first_key(&self, from: Vec<u8>, end: Vec<u8>) -> Result<Option<Vec<u8>>, EtcdError> {
        let mut client = self.client.kv_client();
        let options = GetOptions::new().with_range(end).with_limit(1).with_keys_only();
        let read = client.get(from, Some(options.with_serializable()));
        let page = Box::pin(self.request(TIMEOUT, "read keys", read)).await?;
        Ok(page.kvs().first().map(|pair| pair.key().to_vec()))
    }

    /// Calls `visit` with each key in `keys` and its value, in order.
    pub async fn read_objects(
        &self,
        keys: &KeySpace,
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), EtcdError> {
        let mut scan = RangeScan::new(keys.key(""), keys.end(), PAGE);
        while !scan.is_finished() {
            for pair in self.read_page(&mut scan).await?.kvs() {
                visit(pair.key(), pair.value());
            }
        }
        Ok(())
    }
}
