//! Finds the Kubernetes resources that take the most space in etcd.

use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

use etcd_client::GetOptions;
use etcd_planner::stored::{KeySpace, Resource};

use crate::{EtcdError, MemberClient, RangeScan};

/// The most objects per read. etcd builds a whole page in memory, even one that the client then
/// rejects as too large.
const PAGE: usize = 8;
/// The size of a resource is extrapolated after this many objects, which limits the load on etcd.
const MAX_READ_OBJECTS: u64 = 20_000;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The longest name of a directory in a message.
const MAX_NAME_LENGTH: usize = 100;
const MIB: u64 = 1 << 20;
/// The most resources that a message names.
const MAX_NAMED_RESOURCES: usize = 3;

/// The current objects of one resource, without their history.
#[derive(Debug)]
struct ResourceUsage {
    resource: Resource,
    objects: u64,
    bytes: u64,
}

impl ResourceUsage {
    fn empty(resource: Resource) -> Self {
        Self { resource, objects: 0, bytes: 0 }
    }

    fn ends_before(&self, key: &[u8]) -> bool {
        key >= self.resource.end.as_slice()
    }

    /// Adds objects that were not read, with the average size of the others.
    fn extrapolate(&mut self, unread: u64) {
        let objects = self.objects + unread;
        self.bytes = self.bytes.saturating_mul(objects) / self.objects.max(1);
        self.objects = objects;
    }
}

impl fmt::Display for ResourceUsage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({} MiB in {} objects)", self.resource.name, self.bytes / MIB, self.objects)
    }
}

impl MemberClient {
    /// Names the three largest resources of at least 1 MiB for a status message, if there are any. It
    /// holds one page in memory at a time, and fails if a read does.
    pub async fn largest_resources(&self) -> Result<Option<String>, EtcdError> {
        // If etcd holds no Kubernetes cluster, the default prefix is assumed.
        let keys = self.find_key_space(&KeySpace::default()).await?.unwrap_or_default();
        // For etcd, the range from a zero byte to a zero byte means all keys.
        let mut scan = RangeScan::new([0], [0], PAGE).with_options(GetOptions::new().with_serializable());
        let mut largest = Vec::new();
        let mut current: Option<ResourceUsage> = None;

        while !scan.is_finished() {
            let page = self.read_page(&mut scan).await?;
            for pair in page.kvs() {
                if let Some(ended) = current.take_if(|usage| usage.ends_before(pair.key())) {
                    keep_if_large(&mut largest, ended);
                }
                let usage =
                    current.get_or_insert_with(|| ResourceUsage::empty(resource_of(&keys, pair.key())));
                usage.objects += 1;
                usage.bytes += (pair.key().len() + pair.value().len()) as u64;
            }

            // The rest of a long resource is only counted.
            if let Some(last) = page.kvs().last()
                && let Some(mut usage) = current.take_if(|usage| usage.objects >= MAX_READ_OBJECTS)
            {
                let unread = self.count(&key_after(last.key()), &usage.resource.end).await?;
                usage.extrapolate(unread);
                scan.skip_to(usage.resource.end.clone());
                keep_if_large(&mut largest, usage);
            }
        }
        if let Some(last) = current {
            keep_if_large(&mut largest, last);
        }

        if largest.is_empty() {
            return Ok(None);
        }
        let names: Vec<String> = largest.iter().map(ToString::to_string).collect();
        Ok(Some(format!("largest resources: {}", names.join(", "))))
    }

    async fn count(&self, start: &[u8], end: &[u8]) -> Result<u64, EtcdError> {
        let mut client = self.client.kv_client();
        let options = GetOptions::new().with_range(end).with_count_only().with_serializable();
        let response = self.request(TIMEOUT, "count keys", client.get(start, Some(options))).await?;
        Ok(response.count().unsigned_abs())
    }
}

/// Returns the next possible key in etcd's order.
fn key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// Adds `usage` if it has at least 1 MiB, and is among the three largest.
fn keep_if_large(largest: &mut Vec<ResourceUsage>, usage: ResourceUsage) {
    if usage.bytes >= MIB {
        largest.push(usage);
        largest.sort_by_key(|it| Reverse(it.bytes));
        largest.truncate(MAX_NAMED_RESOURCES);
    }
}

/// Returns the resource of `key`. Keys that are not objects are grouped by their top-level directory.
fn resource_of(keys: &KeySpace, key: &[u8]) -> Resource {
    if let Some(resource) = keys.resource(key) {
        return resource;
    }

    // The top-level directory ends at the first slash after the leading byte.
    let slash = key.iter().skip(1).position(|byte| *byte == b'/').map(|index| index + 1);
    // A directory that contains the Kubernetes prefix is not grouped, because the group would swallow
    // all resources.
    if let Some(slash) = slash
        && !keys.key("").as_bytes().starts_with(&key[..=slash])
    {
        let directory = &key[..slash];
        return Resource {
            name: directory.escape_ascii().take(MAX_NAME_LENGTH).map(char::from).collect(),
            // `0` is the byte after `/`.
            end: [directory, b"0"].concat(),
        };
    }

    // This range holds only `key`.
    Resource { name: "other keys".to_owned(), end: key_after(key) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_has_a_printable_resource_that_ends_after_it() {
        for (key, name, end) in [
            ("/tenants/a/configmaps/default/a.b", "configmaps", "/tenants/a/configmaps0"),
            ("/tenants/a/minions/a", "nodes", "/tenants/a/minions0"),
            ("/tenants/a/example.com/widgets/a", "widgets.example.com", "/tenants/a/example.com/widgets0"),
            ("/tenants/a/health", "other keys", "/tenants/a/health\0"),
            ("a\n/b/c", "a\\n", "a\n0"),
        ] {
            let found = resource_of(&KeySpace::new("/tenants/a"), key.as_bytes());
            assert_eq!(found, Resource { name: name.to_owned(), end: end.into() });
        }
    }
}
