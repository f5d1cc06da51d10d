//! Finds and reads the Kubernetes objects in etcd.

use std::time::Duration;

use etcd_client::GetOptions;
use etcd_planner::stored::{Inventory, KeySpace, Sampler};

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
        let root = KeySpace::new("/");
        let mut candidates = vec![likely.clone()];
        let mut from = root.key("").into_bytes();

        for _ in 0..MAX_DIRECTORIES {
            for keys in candidates {
                if Box::pin(self.value(&keys.default_namespace())).await?.is_some() {
                    return Ok(Some(keys));
                }
            }

            let Some(key) = self.first_key(from, root.end()).await? else { break };
            candidates = KeySpace::candidates(&key);
            from = match candidates.as_slice() {
                [_root, top_directory, ..] => top_directory.end(),
                // The key is in no directory. The next possible key is itself and a zero byte.
                _ => [key.as_slice(), &[0]].concat(),
            };
        }
        Ok(None)
    }

    /// Returns the member's first key in `from..end`. This needs no quorum.
    async fn first_key(&self, from: Vec<u8>, end: Vec<u8>) -> Result<Option<Vec<u8>>, EtcdError> {
        let mut client = self.client.kv_client();
        let options = GetOptions::new().with_range(end).with_limit(1).with_keys_only();
        let read = client.get(from, Some(options.with_serializable()));
        let page = Box::pin(self.request(TIMEOUT, "read keys", read)).await?;
        Ok(page.kvs().first().map(|pair| pair.key().to_vec()))
    }

    /// Calls `visit` with each key in `keys` and its value, in order. If `visit` returns `true`, the
    /// remaining objects of that key's resource may be skipped.
    pub async fn read_objects(
        &self,
        keys: &KeySpace,
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), EtcdError> {
        let mut scan = RangeScan::new(keys.key(""), keys.end(), PAGE);
        while !scan.is_finished() {
            let page = self.read_page(&mut scan).await?;

            // Only the answer for the page's last key counts, because the scan continues from
            // there.
            let mut may_skip = false;
            for pair in page.kvs() {
                may_skip = visit(pair.key(), pair.value());
            }

            if may_skip
                && let Some(last) = page.kvs().last()
                && let Some(resource) = keys.resource(last.key())
            {
                scan.skip_to(resource.end);
            }
        }
        Ok(())
    }

    /// Adds the objects that a [`Sampler`] chooses to `inventory`. The resources in `listed` are
    /// read in full.
    pub async fn sample_objects(
        &self,
        inventory: &mut Inventory,
        listed: &[String],
    ) -> Result<(), EtcdError> {
        let keys = inventory.keys().clone();
        let mut sampler = Sampler::new(listed);
        let add = |key: &[u8], value: &[u8]| {
            let Some(resource) = inventory.add(key, value) else { return false };
            sampler.observe(resource, value);
            sampler.has_enough()
        };
        self.read_objects(&keys, add).await
    }
}
