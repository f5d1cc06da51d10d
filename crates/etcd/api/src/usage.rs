//! Finds the Kubernetes resources that take the most space in etcd.

use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

use etcd_client::GetOptions;

use crate::{EtcdError, EtcdPages, MemberClient};

/// etcd builds a whole page in memory, even one that the client then rejects as too large.
const PAGE: usize = 8;
/// The size of a resource is extrapolated after this many objects. etcd counts all remaining keys
/// for each page, so the cost of a complete scan would be quadratic.
const MAX_READ_OBJECTS: u64 = 20_000;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Tenants choose the names of custom resources.
const MAX_NAME_LENGTH: usize = 100;

/// The current objects of one resource, without their history.
#[derive(Debug)]
pub struct ResourceUsage {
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
    /// Returns up to `count` resources of at least 1 MiB, the largest first. It holds one page in
    /// memory at a time, and fails if a read does.
    pub async fn largest_resources(&self, count: usize) -> Result<Vec<ResourceUsage>, EtcdError> {
        let (client, mut largest, mut from) = (self.client.kv_client(), Vec::<ResourceUsage>::new(), vec![0]);
        loop {
            let (mut pages, rest) = (EtcdPages::new(1), GetOptions::new().with_from_key().with_keys_only());
            let page = self.request(TIMEOUT, "read keys", pages.read(&client, &from, rest)).await?;
            let Some(first) = page.kvs().first() else { return Ok(largest) };
            let (name, end) = resource_of(first.key());
            let usage = self.measure(name, first.key().to_vec(), &end).await?;
            largest.extend(Some(usage).filter(|it| it.bytes >= 1 << 20));
            largest.sort_by_key(|it| Reverse(it.bytes));
            largest.truncate(count);
            from = end;
        }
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

/// Returns the resource of `key` as kubectl names it, and the end of that resource's range.
///
/// A key begins with `/PREFIX/RESOURCE/` or `/PREFIX/GROUP/RESOURCE/`. Only a group has a dot.
fn resource_of(key: &[u8]) -> (String, Vec<u8>) {
    let mut segments: Vec<&[u8]> = key.splitn(6, |byte| *byte == b'/').collect();
    segments.pop();
    let (name, depth) = match segments[..] {
        [b"", _, group, resource, ..] if group.contains(&b'.') => ([resource, group].join(&b'.'), 4),
        [b"", _, b"minions", ..] => (b"nodes".to_vec(), 3),
        [b"", _, resource, ..] => (resource.to_vec(), 3),
        [first, ..] if !first.is_empty() => (first.to_vec(), 1),
        _ => return ("other keys".to_owned(), [key, &[0]].concat()),
    };
    let mut end = segments[..depth].join(&b'/');
    end.push(b'/' + 1);
    (name.escape_ascii().take(MAX_NAME_LENGTH).map(char::from).collect(), end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_has_a_printable_resource_that_ends_after_it() {
        for (key, name, end) in [
            ("/registry/configmaps/default/a.b", "configmaps", "/registry/configmaps0"),
            ("/registry/minions/a", "nodes", "/registry/minions0"),
            ("/mine/example.com/widgets/a", "widgets.example.com", "/mine/example.com/widgets0"),
            ("/registry/health", "other keys", "/registry/health\0"),
            ("a\n/b/c", "a\\n", "a\n0"),
        ] {
            assert_eq!(resource_of(key.as_bytes()), (name.to_owned(), end.into()));
        }
    }
}
