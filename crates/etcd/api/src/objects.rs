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
        let mut client = self.client.kv_client();
        let root = KeySpace::new("/");
        let mut candidates = vec![likely.clone()];
        let mut from = root.key("").into_bytes();

        for _ in 0..MAX_DIRECTORIES {
            for keys in candidates {
                if Box::pin(self.value(&keys.default_namespace())).await?.is_some() {
                    return Ok(Some(keys));
                }
            }

            let first = GetOptions::new().with_range(root.end()).with_limit(1).with_keys_only();
            let read = client.get(from, Some(first.with_serializable()));
            let page = Box::pin(self.request(TIMEOUT, "read keys", read)).await?;
            let Some(pair) = page.kvs().first() else { break };

            candidates = KeySpace::candidates(pair.key());
            // Continue after the key's top-level directory, which is the candidate after the root.
            // If the key is in no directory, continue with the next possible key: itself and a zero
            // byte.
            from = match candidates.get(1) {
                Some(directory) => directory.end(),
                None => [pair.key(), &[0]].concat(),
            };
        }
        Ok(None)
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
            inventory.add(key, value).is_some_and(|resource| sampler.has_enough(resource, value))
        };
        self.read_objects(&keys, add).await
    }
}
