//! Finds the Kubernetes resources that take the most space in etcd.

use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

use etcd_client::GetOptions;
use etcd_planner::stored::{KeySpace, Resource};

use crate::{EtcdError, EtcdPages, MemberClient};

/// The most objects per read. etcd builds a whole page in memory, even one that the client then
/// rejects as too large.
const PAGE: usize = 8;
/// The size of a resource is extrapolated after this many objects. etcd counts all remaining keys
/// for each page, so the cost of a complete scan would be quadratic.
const MAX_READ_OBJECTS: u64 = 20_000;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The longest name of a directory in a message.
const MAX_NAME_LENGTH: usize = 100;

/// The current objects of one resource, without their history.
#[derive(Debug)]
struct ResourceUsage {
    name: String,
    objects: u64,
    bytes: u64,
}

impl fmt::Display for ResourceUsage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({} MiB in {} objects)", self.name, self.bytes >> 20, self.objects)
    }
}

impl MemberClient {
    /// Names the three largest resources of at least 1 MiB for a status message, if there are any. It
    /// holds one page in memory at a time, and fails if a read does.
    pub async fn largest_resources(&self) -> Result<Option<String>, EtcdError> {
        let keys = self.find_key_space(&KeySpace::default()).await?.unwrap_or_default();
        let (client, mut largest, mut from) = (self.client.kv_client(), Vec::<ResourceUsage>::new(), vec![0]);
        loop {
            let (mut pages, rest) = (EtcdPages::new(1), GetOptions::new().with_from_key().with_keys_only());
            let page = self.request(TIMEOUT, "read keys", pages.read(&client, &from, rest)).await?;
            let Some(first) = page.kvs().first() else { break };
            let Resource { name, end } = resource_of(&keys, first.key());
            let usage = self.measure(name, first.key().to_vec(), &end).await?;
            largest.extend(Some(usage).filter(|it| it.bytes >= 1 << 20));
            largest.sort_by_key(|it| Reverse(it.bytes));
            largest.truncate(3);
            from = end;
        }
        let names: Vec<String> = largest.iter().map(ToString::to_string).collect();
        Ok((!names.is_empty()).then(|| format!("largest resources: {}", names.join(", "))))
    }

    async fn measure(&self, name: String, mut from: Vec<u8>, end: &[u8]) -> Result<ResourceUsage, EtcdError> {
        let (client, mut pages) = (self.client.kv_client(), EtcdPages::new(PAGE));
        let (mut read, mut bytes) = (0_u64, 0_u64);
        loop {
            let range = GetOptions::new().with_range(end).with_serializable();
            let page = self.request(TIMEOUT, "read keys", pages.read(&client, &from, range)).await?;
            let objects = read + page.count().unsigned_abs();
            read += page.kvs().len() as u64;
            bytes += page.kvs().iter().map(|it| (it.key().len() + it.value().len()) as u64).sum::<u64>();
            match page.kvs().last().filter(|_| page.more() && read < MAX_READ_OBJECTS) {
                Some(last) => from = [last.key(), &[0]].concat(),
                None => {
                    return Ok(ResourceUsage {
                        name,
                        objects,
                        bytes: bytes.saturating_mul(objects) / read.max(1),
                    });
                }
            }
        }
    }
}

/// Returns the resource of `key`. Keys that are not objects are grouped by their top-level directory.
fn resource_of(keys: &KeySpace, key: &[u8]) -> Resource {
    keys.resource(key).unwrap_or_else(|| {
        let slash = key.iter().skip(1).position(|byte| *byte == b'/').map(|index| index + 1);
        // A directory that contains the objects would hide their resources.
        match slash.filter(|slash| !keys.key("").as_bytes().starts_with(&key[..=*slash])) {
            Some(slash) => Resource {
                name: key[..slash].escape_ascii().take(MAX_NAME_LENGTH).map(char::from).collect(),
                end: [&key[..slash], b"0"].concat(),
            },
            None => Resource { name: "other keys".to_owned(), end: [key, &[0]].concat() },
        }
    })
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
