//! Times a restore of a base and a log against etcdutl with a snapshot of the final state.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use etcd_client::{Client, CompactionOptions, GetOptions};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use test_harness::{Backups, ControlPlane, Minio, PlainEtcd, SMALLEST, fill_etcd};
use tokio::time::Instant;

use super::{Arguments, TIMEOUT};
use crate::memory;
use crate::sample::Sample;

/// With its key and metadata, such a value fills two pages of etcd's database.
const BASE_VALUE_SIZE: usize = 8000;
pub(super) const LOG_VALUE_SIZE: usize = 1024;
/// How often each key of the log is written.
pub(super) const WRITES_PER_KEY: usize = 10;
const PREFIX: &str = "/benchmark/";
const QUOTA: &str = "--supervisor-argument=etcd=--quota-backend-bytes=8589934592";

#[derive(Debug, Default)]
pub(super) struct Results {
    /// Seconds per round.
    pub(super) baseline: Sample,
    /// Seconds per round.
    pub(super) pilothouse: Sample,
    /// The peak of etcd-backup's own memory while it wrote the backup, in MiB.
    pub(super) memory: f64,
    /// The size of the base before and after compression, in MiB.
    pub(super) base_size: [f64; 2],
}

/// Random hexadecimal digits, which compress to half their size.
pub(super) fn value(seed: usize, size: usize) -> Vec<u8> {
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

pub(super) async fn measure(arguments: &Arguments, minio: &Minio) -> Result<Results> {
    let (backups, directory) = (Backups::at(minio.url("restore")), tempfile::tempdir()?);
    let (snapshot, sizes) = (directory.path().join("final.db"), [&SMALLEST[..], &[QUOTA]].concat());
    let mut results = Results::default();
    let mut source = backups.source(&sizes);
    source.start();
    source.until_ready(TIMEOUT).await;
    let pid = source.instance("etcd-backup-0").await.supervisor_pid.context("etcd-backup does not run")?;
    tokio::select! {
        written = write_history(arguments, &source, &backups) => written?,
        failed = track_memory(pid, &mut results.memory) => failed?,
    }
    let mut etcd = source.etcd().await;
    let keys = count(&mut etcd).await?;
    save_snapshot(&mut etcd, &snapshot).await?;
    let base = backups.catalog().await.plan(None, backup_store::Target::Latest)?;
    let logged = base.segments.last().map_or(0, |it| it.name.last - base.base.name.start);
    ensure!(
        logged as usize >= arguments.revisions,
        "a newer base has shortened the log to {logged} revisions"
    );
    results.base_size =
        [base.base.manifest.size, base.base.manifest.stored_size].map(|it| it as f64 / 1_048_576.0);
    drop(source);
    shrink(&snapshot).await?;

    for round in 1..=arguments.rounds {
        let began = Instant::now();
        let mut plain = PlainEtcd::restore(&snapshot).await;
        let baseline = began.elapsed().as_secs_f64();
        ensure!(count(&mut plain.client).await? == keys, "the baseline lacks keys");
        drop(plain);

        let began = Instant::now();
        let plane = backups.restore(&sizes);
        plane
            .until("etcd is ready", TIMEOUT, |all| all.iter().any(|it| it.component == "etcd" && it.ready))
            .await;
        let pilothouse = began.elapsed().as_secs_f64();
        plane.until_ready(TIMEOUT).await;
        ensure!(count(&mut plane.etcd().await).await? == keys, "the restore lacks keys");
        println!("round {round}: etcdutl {baseline:.1} s, Pilothouse {pilothouse:.1} s");
        results.baseline.0.push(baseline);
        results.pilothouse.0.push(pilothouse);
    }
    Ok(results)
}

async fn write_history(arguments: &Arguments, source: &ControlPlane, backups: &Backups) -> Result<()> {
    let mut etcd = source.etcd().await;
    println!("writing {} MiB and {} revisions", arguments.size, arguments.revisions);
    let entry = |number| (format!("{PREFIX}base/{number:08}"), value(number, BASE_VALUE_SIZE));
    fill_etcd(&mut etcd, (arguments.size << 20) / BASE_VALUE_SIZE, entry).await;
    let filled = etcd.put(PREFIX, "", None).await?.header().context("no header")?.revision();
    backups.until_stored(filled).await;
    let (code, output, error) = source.command(&["backup", "create"]).await;
    ensure!(code == 0, "cannot take a base: {output}{error}");
    let keys = (arguments.revisions / WRITES_PER_KEY).max(1);
    let put = |number: usize| {
        let (mut client, key) = (etcd.kv_client(), format!("{PREFIX}log/{:08}", number % keys));
        async move { client.put(key, value(number, LOG_VALUE_SIZE), None).await.map(drop) }
    };
    stream::iter(0..arguments.revisions).map(put).buffer_unordered(64).try_collect::<()>().await?;
    backups.until_stored(etcd.put(PREFIX, "", None).await?.header().context("no header")?.revision()).await;
    Ok(())
}

async fn track_memory(pid: u32, peak: &mut f64) -> Result<()> {
    loop {
        *peak = peak.max(memory::resident(pid, &memory::OWN)?);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn count(etcd: &mut Client) -> Result<i64> {
    Ok(etcd.get(PREFIX, Some(GetOptions::new().with_prefix().with_count_only())).await?.count())
}

/// Removes old revisions and free pages from a snapshot, which is the best case for the baseline.
/// A supervisor could take such a long defragmentation for a hang.
async fn shrink(snapshot: &Path) -> Result<()> {
    let mut plain = PlainEtcd::restore(snapshot).await;
    let etcd = &mut plain.client;
    let revision = etcd.get(PREFIX, None).await?.header().context("no header")?.revision();
    etcd.compact(revision, Some(CompactionOptions::new().with_physical())).await?;
    etcd.defragment().await?;
    save_snapshot(etcd, snapshot).await
}

async fn save_snapshot(etcd: &mut Client, path: &Path) -> Result<()> {
    let (mut chunks, mut file) = (etcd.snapshot().await?, std::fs::File::create(path)?);
    while let Some(chunk) = chunks.message().await? {
        file.write_all(chunk.blob())?;
    }
    Ok(file.sync_all()?)
}
