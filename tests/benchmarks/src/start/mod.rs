//! Compares the start time on one machine with and without supervisors, and measures the
//! supervisors' overhead.

mod baseline;
mod overhead;
mod pilothouse;
mod tables;

use std::time::Duration;

use anyhow::{Context as _, Result};
use test_harness::LocalPlane;

pub(crate) use self::pilothouse::{until_leases_held, until_ready};
use crate::bare::Bare;
use crate::sample::Starts;

/// Options of the start benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of measurements of each start
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// Time over which idle CPU use is measured
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = humantime::parse_duration)]
    idle_time: Duration,
}

/// Runs the benchmark and publishes its results.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    println!("starting a control plane to record its flags, certificates and overhead");
    // The cloud controller manager counts for the overhead, but not for the compared starts.
    let template = LocalPlane::ready_with_cloud(&[]).await;
    let instances = template.instances().await.map_err(anyhow::Error::msg)?;
    let overhead = overhead::measure(&instances, arguments.idle_time).await?;
    let mut bare = Bare::from_template(template).await?;
    let mut baseline = Starts::default();
    let mut pilothouse = Starts::default();
    for round in 1..=arguments.rounds {
        let start = baseline::start(&mut bare).await.with_context(|| format!("baseline start {round}"))?;
        println!(
            "round {round}: baseline    API ready {:.2} s, both leases {:.2} s",
            start.api_ready, start.leases_held
        );
        baseline.add(start);
        let start = pilothouse::start().await.with_context(|| format!("Pilothouse start {round}"))?;
        println!(
            "round {round}: Pilothouse  API ready {:.2} s, both leases {:.2} s",
            start.api_ready, start.leases_held
        );
        pilothouse.add(start);
    }
    tables::of(&baseline, &pilothouse, &overhead).publish()
}
