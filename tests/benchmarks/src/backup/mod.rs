//! Measures the RPO and the cost of the continuous backup.

mod writes;

use std::time::Duration;

use anyhow::Result;
use test_harness::Minio;

use crate::page::{Page, range};
use crate::sample::Sample;

/// Options of the backup benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of measurements of each side
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Duration of the load in each round
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = humantime::parse_duration)]
    load_time: Duration,
    /// Time over which the uploads of an idle control plane are counted
    #[arg(long, default_value = "3m", value_name = "DURATION", value_parser = humantime::parse_duration)]
    idle_time: Duration,
}

/// Runs the benchmark and publishes its results.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let minio = Minio::start().await;
    let writes = writes::measure(arguments, &minio).await?;
    tables(arguments, &writes).publish()
}

fn tables(arguments: &Arguments, writes: &writes::Results) -> Page {
    let milliseconds = |sample: &Sample| range(&Sample::of(&sample.0, |seconds| seconds * 1e3), 1, "ms");
    let added = (writes.latency_with.median() / writes.latency_without.median() - 1.0) * 100.0;
    let uploads = format!("Uploads of an idle control plane, over {} s", arguments.idle_time.as_secs());
    let rows = [
        ("RPO at the median", range(&writes.rpo_median, 2, "s")),
        ("RPO at p99", range(&writes.rpo_p99, 2, "s")),
        ("p99 write latency without a backup", milliseconds(&writes.latency_without)),
        ("p99 write latency with a backup", milliseconds(&writes.latency_with)),
        ("Change of the p99 write latency", format!("{added:+.1} %")),
        (&uploads, format!("{:.1} per minute", writes.idle_uploads_per_minute)),
    ];
    let conditions =
        format!("{} interleaved rounds with {} s of load.", arguments.rounds, arguments.load_time.as_secs());
    let mut page = Page::of_this_run("backup", &conditions);
    page.table("writes", &["Measurement", "Result"], rows.map(|(name, result)| [name.to_owned(), result]));
    page
}

/// Timeout for a start on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(600);
