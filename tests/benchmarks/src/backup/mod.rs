//! Measures the RPO and the cost of the continuous backup.

mod page;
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
}

/// Runs the benchmark and returns its page.
pub(crate) async fn run(arguments: &Arguments) -> Result<Page> {
    let minio = Minio::start().await;
    let writes = writes::measure(arguments, &minio).await?;
    Ok(page::render(arguments, &writes, &machine::describe()))
}

/// Timeout for a start on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(600);
