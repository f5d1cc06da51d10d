//! Measures what many small control planes on three nodes cost while they hibernate. If a run is
//! killed, the next run removes its nodes.

mod capacity;
mod hibernation;
mod metrics;
mod planes;
mod tables;
mod usage;
mod wake;

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::timeout::with_timeout;

/// The name of the nodes, cgroups and state directory.
const NAME: &str = "density";

/// Options of the density benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of control planes
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=32))]
    control_planes: u32,
}

/// Runs the benchmark and publishes its results, also if a wake fails.
pub(crate) async fn run(&Arguments { control_planes }: &Arguments) -> Result<()> {
    let typical = Duration::from_secs(150) + Duration::from_secs(45) * control_planes;
    let results = with_timeout(typical, typical * 3, hibernation::measure(control_planes)).await?;
    tables::of(&results).publish()?;
    ensure!(results.failures.is_empty(), "some control planes did not wake: {:#?}", results.failures);
    Ok(())
}

/// Compares a frozen control plane with a stopped one, and publishes the results.
pub(crate) async fn run_wake() -> Result<()> {
    let typical = Duration::from_mins(5);
    with_timeout(typical, typical * 3, Box::pin(wake::measure())).await?.publish()
}
