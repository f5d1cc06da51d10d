//! Compares `helm install` of Pilothouse with the baseline on three nodes. If a run is killed, the
//! next run removes its nodes.

mod concurrent;
mod footprint;
mod install;
mod page;
mod rounds;

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use hosted_tests::{NetworkNamespace, TestNodes};
use management_cluster::ComponentVersions;

use crate::baseline;
use crate::machine;
use crate::page::Page;
use crate::timeout::with_timeout;
use install::Observer;
use rounds::{COPIED, MOUNTED, Rounds};

/// Options of the install benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of measurements of each install
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Number of small control planes to install at once. 0 skips this part
    #[arg(long, default_value_t = 10)]
    control_planes: usize,
    /// Delay between ready Pods and the memory measurement
    #[arg(long, default_value = "5s", value_name = "DURATION", value_parser = humantime::parse_duration)]
    settle_time: Duration,
}

/// The name of the nodes, cgroups and state directory.
const NAME: &str = "bench";
/// An install usually takes 15 to 45 s.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(180);
/// Ten control planes on two cores take minutes.
const CONCURRENT_TIMEOUT: Duration = Duration::from_secs(420);
const MINUTE: u32 = 60;

impl Arguments {
    /// Returns the typical duration on two cores and the timeout.
    fn duration(&self) -> (Duration, Duration) {
        let seconds = |seconds: u32| Duration::from_secs(seconds.into());
        let many = u32::from(self.control_planes > 0);
        let typical = seconds(MINUTE) + seconds(140) * self.rounds + seconds(6 * MINUTE) * many;
        let max_duration =
            seconds(5 * MINUTE) + seconds(6 * MINUTE) * self.rounds + seconds(24 * MINUTE) * many;
        (typical, max_duration)
    }
}

/// Runs the benchmark and returns its page. Writes partial results to `output` on the way.
pub(crate) async fn run(arguments: &Arguments, output: &Path) -> Result<Page> {
    let (typical, max_duration) = arguments.duration();
    let results = with_timeout(typical, max_duration, measure(arguments, output)).await?;
    Ok(page::render(&results))
}

async fn measure(arguments: &Arguments, output: &Path) -> Result<page::Results> {
    let nodes = TestNodes::in_state_directory(NAME).await;
    let network = NetworkNamespace::enter(&nodes.cluster, 1);
    let administrator = test_harness::client(&nodes.cluster.kubeconfig()).await;
    let versions = ComponentVersions::of(&test_harness::components()).await?;
    let images = baseline::Images::loaded(&administrator, &versions).await?;
    let settle = arguments.settle_time;
    let observer = |timeout| Observer { cluster: &nodes.cluster, network: &network, timeout };
    let rounds = Rounds { observer: observer(INSTALL_TIMEOUT), images: &images, settle };
    let mut results = page::Results::new(settle, machine::describe());
    for round in 1..=arguments.rounds {
        rounds.pilothouse(round, COPIED, &mut results.pilothouse).await?;
        rounds.pilothouse(round, MOUNTED, &mut results.mounted).await?;
        rounds.baseline(round, &mut results.baseline).await?;
    }
    page::render(&results).write(output)?;
    if arguments.control_planes > 0 {
        for kind in [COPIED, MOUNTED] {
            let many =
                concurrent::install(observer(CONCURRENT_TIMEOUT), kind, arguments.control_planes, settle)
                    .await?;
            results.concurrent.push(many);
        }
    }
    drop(network);
    nodes.cluster.down().await?;
    Ok(results)
}
