//! Times restores of a base and a log against etcdutl with a snapshot of the final state.

mod data;
mod latency;
mod outage;
mod source;
mod steps;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use test_harness::{Build, Minio, PlainEtcd, shell};
use tokio::time::Instant;

use self::data::Objects;
pub(crate) use self::data::value;
use self::source::{Source, TIMEOUT, Times};
use self::steps::Steps;
use crate::builds::{self, Builds};
use crate::page::{Page, range, ratio};
use crate::sample::Sample;

/// The round-trip time to a store in a neighboring region.
const LATENCY: Duration = Duration::from_millis(30);

/// Options of the restore benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Parts to measure. The page is updated only if they include `baseline` and `new`
    #[arg(long, value_delimiter = ',', default_value = "baseline,new,latency,in-place")]
    parts: Vec<Part>,
    /// Number of measurements of each side
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Size of the restored base in MiB, in objects of 8 kB
    #[arg(long, default_value_t = 1024, value_name = "MIB")]
    size: usize,
    /// Fill the base with this many objects of 1 kB instead
    #[arg(long, conflicts_with = "size", value_name = "COUNT")]
    objects: Option<usize>,
    /// Number of revisions in the restored log
    #[arg(long, default_value_t = 200_000, value_name = "COUNT")]
    revisions: usize,
    #[command(flatten)]
    builds: Builds,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// etcdutl and a start of etcd
    Baseline,
    /// Into a new control plane
    New,
    /// The same, with latency to the store
    Latency,
    /// `pilothouse restore --yes`
    InPlace,
}

/// One build and its results.
struct Side {
    source: Source,
    /// By the title of their row.
    rows: BTreeMap<String, Row>,
}

/// The seconds of one kind of restore.
#[derive(Default)]
struct Row {
    total: Sample,
    without_api: Sample,
}

impl Side {
    fn record(&mut self, title: &str, Times { total, without_api }: Times) {
        let build = builds::name(&self.source.build);
        println!("{build}: {title}: {total:.1} s, of which {without_api:.1} s without the API");

        let row = self.rows.entry(title.to_owned()).or_default();
        row.total.0.push(total);
        row.without_api.0.push(without_api);
    }

    async fn restore_into_new(&mut self, title: &str, url: &str, steps: Option<&mut Steps>) -> Result<()> {
        let [etcd, all] = Box::pin(self.source.restore_into_new(url, steps)).await?;
        self.record(&format!("{title}, until etcd is ready"), etcd);
        self.record(&format!("{title}, until everything is ready"), all);
        Ok(())
    }
}

/// Runs the benchmark and publishes its results.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let &Arguments { rounds, size, objects, revisions, .. } = arguments;
    let base = objects.map_or(Objects::large(size), Objects::small);
    let includes = |part: Part| arguments.parts.contains(&part);
    let (minio, directory) = (Minio::start().await, tempfile::tempdir()?);
    let snapshot = directory.path().join("final.db");

    let mut sides = Vec::new();
    for build in arguments.builds.all() {
        println!("{}: writing {} objects and {revisions} revisions", builds::name(&build), base.count);
        let url = minio.url(&format!("side-{}", sides.len()));
        let source = Box::pin(Source::start(build, url, base, revisions)).await?;
        println!("{}", source.description);
        if source.build == Build::This && includes(Part::Baseline) {
            data::save_snapshot(&mut source.plane.etcd().await, &snapshot).await?;
            data::shrink(&snapshot).await?;
        }
        sides.push(Side { source, rows: BTreeMap::new() });
    }
    // The sources stop only now, because a new one would take the ports of a stopped one.
    for side in &mut sides {
        side.source.plane.stop().await;
    }

    let proxy = latency::start_proxy(minio.address(), LATENCY).await?;
    let (mut baseline, mut steps) = (Sample::default(), Steps::default());
    for _ in 0..rounds {
        if includes(Part::Baseline) {
            baseline.0.push(time_etcdutl(&snapshot, sides[0].source.objects).await?);
        }
        for side in &mut sides {
            let url = side.source.backups.url.clone();
            if includes(Part::New) {
                let steps = (side.source.build == Build::This).then_some(&mut steps);
                side.restore_into_new("New control plane", &url, steps).await?;
            }
            if includes(Part::Latency) {
                let url = url.replace(&minio.address().to_string(), &proxy.to_string());
                let title = format!("With {} ms of latency", LATENCY.as_millis());
                side.restore_into_new(&title, &url, None).await?;
            }
        }
    }

    // This part is last, because each restore in place changes the latest state in the store.
    if includes(Part::InPlace) {
        Box::pin(in_place(rounds, &mut sides)).await?;
    }

    if let [this, other] = sides.as_slice() {
        for (title, row) in &this.rows {
            let other = &other.rows[title];
            builds::print_comparison(title, &row.total, &other.total);
            builds::print_comparison("  without the API", &row.without_api, &other.without_api);
        }
    }

    let page = tables(rounds, &sides[0], &baseline, &steps);
    page.print();
    if includes(Part::Baseline) && includes(Part::New) {
        page.publish()?;
    }
    Ok(())
}

async fn time_etcdutl(snapshot: &Path, objects: i64) -> Result<f64> {
    shell("sync").await;
    let began = Instant::now();
    let mut plain = PlainEtcd::restore(snapshot).await;
    let seconds = began.elapsed().as_secs_f64();
    ensure!(data::count(&mut plain.client).await? == objects, "the baseline lacks objects");
    println!("Baseline: {seconds:.1} s");
    Ok(seconds)
}

async fn in_place(rounds: u32, sides: &mut [Side]) -> Result<()> {
    for side in &mut *sides {
        let plane = &mut side.source.plane;
        plane.start();
        plane.until_ready(TIMEOUT).await;
        side.source.until_verified().await;
    }

    for _ in 0..rounds {
        for side in &mut *sides {
            let times = Box::pin(side.source.restore_in_place()).await?;
            side.record("In place, until the new base is stored", times);
        }
    }
    Ok(())
}

fn tables(rounds: u32, side: &Side, baseline: &Sample, steps: &Steps) -> Page {
    let conditions = format!("Interleaved rounds: {rounds}. {}", side.source.description);
    let mut page = Page::of_this_run("restore", &conditions);

    if !baseline.0.is_empty() {
        let cells = |title: &str, total: &Sample, without_api: &Sample| {
            [title.to_owned(), range(total, 1, "s"), range(without_api, 1, "s"), ratio(total, baseline)]
        };
        let mut rows = vec![cells("Baseline, until etcd is ready", baseline, baseline)];
        rows.extend(side.rows.iter().map(|(title, row)| cells(title, &row.total, &row.without_api)));
        page.table("totals", &["Restore", "Time", "Of which without the API", "Ratio"], rows);
    }

    let rows = steps.0.iter().map(|(name, seconds)| [name.clone(), range(seconds, 2, "s")]);
    page.table("steps", &["Step", "Time"], rows);
    page
}
