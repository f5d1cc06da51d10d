//! Compares `helm install` of Pilothouse with the baseline on three nodes. If a run is killed, the
//! next run removes its nodes.

mod footprint;
mod install;
mod rounds;
mod tables;

use std::time::Duration;

use anyhow::Result;
use install::Observer;
use management_cluster::ComponentVersions;
use rounds::{COPIED, Installs, MOUNTED, Rounds};
use test_harness::NetworkNamespace;
use test_harness::hosted::TestNodes;

use crate::baseline;
use crate::timeout::with_timeout;

/// Options of the install benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of measurements of each install
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Delay between ready Pods and the memory measurement
    #[arg(long, default_value = "5s", value_name = "DURATION", value_parser = humantime::parse_duration)]
    settle_time: Duration,
}

/// The name of the nodes, cgroups and state directory.
const NAME: &str = "bench";
/// An install usually takes 15 to 45 s.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(180);
const MINUTE: u32 = 60;

impl Arguments {
    /// Returns the typical duration on two cores and the timeout.
    fn duration(&self) -> (Duration, Duration) {
        let seconds = |seconds: u32| Duration::from_secs(seconds.into());
        let typical = seconds(MINUTE) + seconds(140) * self.rounds;
        let max_duration = seconds(5 * MINUTE) + seconds(6 * MINUTE) * self.rounds;
        (typical, max_duration)
    }
}

#[derive(Default)]
struct Results {
    baseline: Installs,
    /// With the chart's defaults.
    pilothouse: Installs,
    /// With image volumes.
    mounted: Installs,
}

/// Runs the benchmark and publishes its results.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let (typical, max_duration) = arguments.duration();
    let results = with_timeout(typical, max_duration, measure(arguments)).await?;
    tables::of(arguments, &results).publish()
}

async fn measure(arguments: &Arguments) -> Result<Results> {
    let nodes = TestNodes::in_state_directory(NAME).await;
    let network = NetworkNamespace::enter(&nodes.cluster, 1);
    let administrator = test_harness::client(&nodes.cluster.kubeconfig()).await;
    let versions = ComponentVersions::of(&test_harness::components()).await?;
    let images = baseline::Images::loaded(&administrator, &versions).await?;
    let settle = arguments.settle_time;
    let observer = Observer { cluster: &nodes.cluster, network: &network, timeout: INSTALL_TIMEOUT };
    let rounds = Rounds { observer, images: &images, settle };
    let mut results = Results::default();
    for round in 1..=arguments.rounds {
        rounds.pilothouse(round, COPIED, &mut results.pilothouse).await?;
        rounds.pilothouse(round, MOUNTED, &mut results.mounted).await?;
        rounds.baseline(round, &mut results.baseline).await?;
    }
    drop(network);
    nodes.cluster.down().await?;
    Ok(results)
}
