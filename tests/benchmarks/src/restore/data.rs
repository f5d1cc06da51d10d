//! Writes the data that is restored.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use etcd_client::{Client, CompactionOptions, GetOptions};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use test_harness::{Backups, LocalPlane, PlainEtcd, fill_etcd};

use crate::memory;

/// With its key and metadata, such a value fills two pages of etcd's database.
const LARGE_VALUE_SIZE: usize = 8000;
const SMALL_VALUE_SIZE: usize = 1000;
const LOG_VALUE_SIZE: usize = 1024;
/// How often each key of the log is written.
const WRITES_PER_KEY: usize = 10;
/// The objects are custom resources without a definition, so that a restore inspects them, but
/// kube-apiserver does not load them.
const PREFIX: &str = "/registry/example.com/";
/// A new control plane reads an encrypted resource in full, and only a sample of any other.
pub(super) const ENCRYPTION: &str = "--set=apiServer.encryption.resources={credentials.example.com}";
/// One in this many objects of the base belongs to that resource.
const ENCRYPTED_SHARE: usize = 10;

/// The objects of the base.
#[derive(Debug, Clone, Copy)]
pub(super) struct Objects {
    pub(super) count: usize,
    /// The size of each value in bytes.
    pub(super) size: usize,
}

impl Objects {
    /// Returns as many objects of 8 kB as fit into `mib`.
    pub(super) fn large(mib: usize) -> Self {
        Self { count: (mib << 20) / LARGE_VALUE_SIZE, size: LARGE_VALUE_SIZE }
    }

    /// Returns `count` objects of 1 kB.
    pub(super) fn small(count: usize) -> Self {
        Self { count, size: SMALL_VALUE_SIZE }
    }
}

/// Random hexadecimal digits, which compress to half their size.
pub(crate) fn value(seed: usize, size: usize) -> Vec<u8> {
    let mut state = (seed as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut value = Vec::with_capacity(size + 16);
    while value.len() < size {
        // xorshift64
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let _infallible = write!(value, "{state:016x}");
    }
    value.truncate(size);
    value
}

/// Returns the key of an object, and its JSON of `size` bytes.
fn object(resource: &str, name: &str, seed: usize, size: usize) -> (String, Vec<u8>) {
    let metadata = format!(r#"{{"name":"{name}","namespace":"default"}}"#);
    let start = format!(r#"{{"apiVersion":"example.com/v1","kind":"Record","metadata":{metadata},"data":""#);
    let end = r#""}"#;
    let data = value(seed, size - start.len() - end.len());
    (
        format!("{PREFIX}{resource}/default/{name}"),
        [start.as_bytes(), data.as_slice(), end.as_bytes()].concat(),
    )
}

/// Stores a base of `objects`, followed by a log of `revisions`. Returns the last revision.
pub(super) async fn write_history(
    source: &LocalPlane,
    backups: &Backups,
    objects: Objects,
    revisions: usize,
) -> Result<i64> {
    let mut etcd = source.etcd().await;
    let entry = |number: usize| {
        let resource = if number.is_multiple_of(ENCRYPTED_SHARE) { "credentials" } else { "records" };
        object(resource, &format!("base-{number:08}"), number, objects.size)
    };
    fill_etcd(&mut etcd, objects.count, entry).await;
    until_all_is_stored(&mut etcd, backups).await?;

    let (code, output, error) = source.command(&["backup", "create"]).await;
    ensure!(code == 0, "cannot take a base: {output}{error}");

    let keys = (revisions / WRITES_PER_KEY).max(1);
    let put = |number: usize| {
        let mut client = etcd.kv_client();
        let (key, json) = object("records", &format!("log-{:08}", number % keys), number, LOG_VALUE_SIZE);
        async move { client.put(key, json, None).await.map(drop) }
    };
    stream::iter(0..revisions).map(put).buffer_unordered(64).try_collect::<()>().await?;
    until_all_is_stored(&mut etcd, backups).await
}

/// Writes one more object, waits until the backup has it, and returns its revision.
async fn until_all_is_stored(etcd: &mut Client, backups: &Backups) -> Result<i64> {
    let (key, json) = object("records", "last", 0, LOG_VALUE_SIZE);
    let revision = etcd.put(key, json, None).await?.header().context("no header")?.revision();
    backups.until_stored(revision).await;
    Ok(revision)
}

/// Keeps the highest own memory of a process in `peak`, in MiB. Returns only if the process exits.
pub(super) async fn track_memory(pid: u32, peak: &mut f64) -> Result<()> {
    loop {
        *peak = peak.max(memory::resident(pid, &memory::OWN)?);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the number of objects that the benchmark has written.
pub(super) async fn count(etcd: &mut Client) -> Result<i64> {
    Ok(etcd.get(PREFIX, Some(GetOptions::new().with_prefix().with_count_only())).await?.count())
}

/// Removes old revisions and free pages from a snapshot, which is the best case for the baseline.
/// A supervisor could take such a long defragmentation for a hang.
pub(super) async fn shrink(snapshot: &Path) -> Result<()> {
    let mut plain = PlainEtcd::restore(snapshot).await;
    let etcd = &mut plain.client;
    let revision = etcd.get(PREFIX, None).await?.header().context("no header")?.revision();
    etcd.compact(revision, Some(CompactionOptions::new().with_physical())).await?;
    etcd.defragment().await?;
    save_snapshot(etcd, snapshot).await
}

pub(super) async fn save_snapshot(etcd: &mut Client, path: &Path) -> Result<()> {
    let (mut chunks, mut file) = (etcd.snapshot().await?, std::fs::File::create(path)?);
    while let Some(chunk) = chunks.message().await? {
        file.write_all(chunk.blob())?;
    }
    Ok(file.sync_all()?)
}
