//! Times a restore of a base and a log against etcdutl with a snapshot of the final state.

mod latency;
mod steps;

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use etcd_client::{Client, CompactionOptions, GetOptions};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use test_harness::{Backups, LocalPlane, Minio, PlainEtcd, SMALLEST, eventually, fill_etcd, shell};
use time::OffsetDateTime;
use tokio::time::Instant;

use crate::memory;
use crate::page::{Page, range, ratio};
use crate::sample::Sample;

/// With its key and metadata, such a value fills two pages of etcd's database.
const BASE_VALUE_SIZE: usize = 8000;
const LOG_VALUE_SIZE: usize = 1024;
/// How often each key of the log is written.
const WRITES_PER_KEY: usize = 10;
const PREFIX: &str = "/benchmark/";
const QUOTA: &str = "--set=etcd.quota=8Gi";
/// The round-trip time to a store in a neighboring region.
const LATENCY: Duration = Duration::from_millis(30);
/// Timeout for a start or a restore on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Options of the restore benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of measurements of each side
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Size of the restored base in MiB
    #[arg(long, default_value_t = 1024, value_name = "MIB")]
    size: usize,
    /// Number of revisions in the restored log
    #[arg(long, default_value_t = 200_000, value_name = "COUNT")]
    revisions: usize,
}

/// The restores at one latency, in seconds.
#[derive(Debug, Default)]
struct Side {
    total: Sample,
    steps: steps::Steps,
}

#[derive(Debug, Default)]
struct Results {
    /// Seconds per round.
    baseline: Sample,
    direct: Side,
    delayed: Side,
    /// The peak of etcd-backup's own memory while it wrote the backup, in MiB.
    memory: f64,
    /// The size of the base before and after compression, in MiB.
    base_size: [f64; 2],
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

/// Runs the benchmark and publishes its results.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let minio = Minio::start().await;
    let (mut backups, directory) = (Backups::at(minio.url("restore")), tempfile::tempdir()?);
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
    let base = backups.catalog().await.plan(None, backup::store::Target::Latest)?;
    let logged = base.segments.last().map_or(0, |it| it.name.last - base.base.name.start);
    ensure!(
        logged as usize >= arguments.revisions,
        "a newer base has shortened the log to {logged} revisions"
    );
    results.base_size =
        [base.base.manifest.size, base.base.manifest.stored_size].map(|it| it as f64 / 1_048_576.0);
    drop(source);
    shrink(&snapshot).await?;

    let proxy = latency::start_proxy(minio.address(), LATENCY).await?;
    let urls =
        [minio.address(), proxy].map(|it| backups.url.replace(&minio.address().to_string(), &it.to_string()));
    for round in 1..=arguments.rounds {
        shell("sync").await;
        let began = Instant::now();
        let mut plain = PlainEtcd::restore(&snapshot).await;
        let baseline = began.elapsed().as_secs_f64();
        ensure!(count(&mut plain.client).await? == keys, "the baseline lacks keys");
        drop(plain);
        println!("round {round}: etcdutl {baseline:.1} s");
        results.baseline.0.push(baseline);
        for (url, side) in urls.iter().zip([&mut results.direct, &mut results.delayed]) {
            backups.url.clone_from(url);
            let plane = side.restore(&backups).await?;
            ensure!(count(&mut plane.etcd().await).await? == keys, "the restore lacks keys");
            if round == 1 {
                plane.until_ready(TIMEOUT).await;
            }
        }
    }
    tables(arguments, &results).publish()
}

fn tables(arguments: &Arguments, results: &Results) -> Page {
    let Arguments { rounds, revisions, .. } = arguments;
    let Results { baseline, memory, base_size: [size, stored], .. } = results;
    let conditions = format!(
        "{rounds} interleaved rounds. The base has {size:.0} MiB, and takes {stored:.0} MiB in the store. \
         The log has {revisions} revisions.\n\
         While etcd-backup wrote them, its own memory peaked at {memory:.0} MiB."
    );
    let mut page = Page::of_this_run("restore", &conditions);
    let delayed = format!("{} ms of latency", LATENCY.as_millis());
    let row = |name: &str, cell: &dyn Fn(&Side) -> String| {
        [name.to_owned(), cell(&results.direct), cell(&results.delayed)]
    };
    let totals = [
        row("Pilothouse", &|side| range(&side.total, 1, "s")),
        ["Baseline".to_owned(), range(baseline, 1, "s"), "n/a".to_owned()],
        row("Ratio", &|side| ratio(&side.total, baseline)),
    ];
    page.table("totals", &["Restore", "No latency", &delayed], totals);
    let steps = results.direct.steps.0.iter().map(|(name, _)| {
        row(name, &|side| side.steps.get(name).map(|seconds| range(seconds, 2, "s")).unwrap_or_default())
    });
    page.table("steps", &["Step", "No latency", &delayed], steps);
    page
}

impl Side {
    async fn restore(&mut self, backups: &Backups) -> Result<LocalPlane> {
        let flags = backups.restore_flags();
        let mut plane =
            LocalPlane::planned(&[&SMALLEST[..], &[QUOTA], &flags.each_ref().map(String::as_str)].concat());
        // No measurement pays for the writes of the one before.
        shell("sync").await;
        let began = OffsetDateTime::now_utc();
        plane.start();
        // Running `pilothouse status` ten times per second would slow the restore down.
        let log =
            |name| std::fs::read_to_string(plane.state_directory().join("instances").join(name).join("log"));
        eventually("etcd starts", TIMEOUT, async || {
            if log("etcd-0").is_ok_and(|it| it.contains(steps::ETCD_STARTS)) {
                Ok(())
            } else {
                Err(plane.output())
            }
        })
        .await;
        plane
            .until("etcd is ready", TIMEOUT, |all| all.iter().any(|it| it.component == "etcd" && it.ready))
            .await;
        let ready = OffsetDateTime::now_utc();
        let seconds = (ready - began).as_seconds_f64();
        println!("  Pilothouse {seconds:.1} s");
        self.total.0.push(seconds);
        self.steps.add(began..ready, &log("pilothouse")?, &log("etcd-0")?)?;
        Ok(plane)
    }
}

async fn write_history(arguments: &Arguments, source: &LocalPlane, backups: &Backups) -> Result<()> {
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
