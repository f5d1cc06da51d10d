//! Measures many small control planes on three nodes: how fast they install at once, and what they
//! cost while they hibernate. If a run is killed, the next run removes its nodes.

mod capacity;
mod hibernation;
mod hibernation_page;
mod installs;
mod installs_page;
mod metrics;
mod planes;
mod usage;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;

use crate::page::Page;
use crate::timeout::with_timeout;

/// The name of the nodes, cgroups and state directory.
const NAME: &str = "density";

/// The parts of the density benchmark.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Part {
    /// Install many control planes at once
    Installs {
        /// Number of control planes
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=25))]
        control_planes: u32,
        /// Number of measurements of each build
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        rounds: u32,
        /// Directory with the images/ and charts/ of another build
        #[arg(long, value_name = "DIRECTORY")]
        compare_with: Option<PathBuf>,
    },
    /// Let many control planes hibernate, and wake each in turn
    Hibernation {
        /// Number of control planes
        #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=32))]
        control_planes: u32,
    },
}

/// Runs one part and returns its page. If a wake fails, writes the page to `output` and fails.
pub(crate) async fn run(part: &Part, output: &Path) -> Result<Page> {
    let seconds = |seconds: u32| Duration::from_secs(seconds.into());
    match part {
        Part::Installs { control_planes, rounds, compare_with } => {
            let batches = rounds * (1 + u32::from(compare_with.is_some()));
            let typical = seconds(45 + 15 * control_planes) * batches;
            let measure = installs::measure(*control_planes, *rounds, compare_with.as_deref());
            Ok(installs_page::render(&with_timeout(typical, typical * 6, measure).await?))
        }
        Part::Hibernation { control_planes } => {
            let typical = seconds(150 + 45 * control_planes);
            let results = with_timeout(typical, typical * 3, hibernation::measure(*control_planes)).await?;
            let page = hibernation_page::render(&results);
            if !results.failures.is_empty() {
                page.write(output)?;
                anyhow::bail!("some control planes did not wake: {:#?}", results.failures);
            }
            Ok(page)
        }
    }
}
