//! Measures the RPO and the cost of the continuous backup, and the time of a restore.

mod page;
mod restore;
mod writes;

use std::time::Duration;

use anyhow::Result;
use test_harness::Minio;

use crate::machine;
use crate::page::Page;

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
    /// Size of the restored base in MiB
    #[arg(long, default_value_t = 1024, value_name = "MIB")]
    size: usize,
    /// Number of revisions in the restored log
    #[arg(long, default_value_t = 200_000, value_name = "COUNT")]
    revisions: usize,
}

/// Runs the benchmark and returns its page.
pub(crate) async fn run(arguments: &Arguments) -> Result<Page> {
    let minio = Minio::start().await;
    let writes = writes::measure(arguments, &minio).await?;
    let restore = Box::pin(restore::measure(arguments, &minio)).await?;
    Ok(page::render(arguments, &writes, &restore, &machine::describe()))
}

/// Timeout for a start or a restore on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(600);
