//! `helm install` of hosted control planes on three real nodes, beside the floor: the same components as plain Pods.
//! Refuses to run for ever, and to leave its nodes behind: a killed run's are removed by the next.

mod at_once;
mod footprint;
mod install;
mod page;
mod rounds;

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use hosted_tests::{NetworkNamespace, TestNodes};
use management_cluster::ComponentVersions;

use crate::bounded::bounded;
use crate::floor;
use crate::machine;
use crate::page::Page;
use install::Watch;
use rounds::{COPIED, MOUNTED, Rounds};

/// How often and how many.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// How often each installation is measured
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// How many small control planes are installed at once; 0 leaves that out
    #[arg(long, default_value_t = 10)]
    control_planes: usize,
    /// Seconds from ready Pods to the look at their memory
    #[arg(long, default_value_t = 5)]
    settle_seconds: u64,
}

/// Of its nodes, cgroups and directory.
const NAME: &str = "bench";
/// A first install takes a quarter of a minute, the floor three quarters.
const INSTALL_LIMIT: Duration = Duration::from_secs(180);
/// Ten control planes on two cores take minutes.
const AT_ONCE_LIMIT: Duration = Duration::from_secs(420);
const MINUTE: u32 = 60;

impl Arguments {
    /// Seconds that everything usually takes on two cores, and after which it is given up.
    fn duration(&self) -> (Duration, Duration) {
        let seconds = |seconds: u32| Duration::from_secs(seconds.into());
        let many = u32::from(self.control_planes > 0);
        let usually = seconds(MINUTE) + seconds(140) * self.rounds + seconds(6 * MINUTE) * many;
        let at_most = seconds(5 * MINUTE) + seconds(6 * MINUTE) * self.rounds + seconds(24 * MINUTE) * many;
        (usually, at_most)
    }
}

/// Measures, and writes into `output` what is measured before the next thing is begun.
pub(crate) async fn run(arguments: &Arguments, output: &Path) -> Result<Page> {
    let (usually, at_most) = arguments.duration();
    let results = bounded(usually, at_most, measure(arguments, output)).await?;
    Ok(page::render(&results))
}

async fn measure(arguments: &Arguments, output: &Path) -> Result<page::Results> {
    let nodes = TestNodes::in_state_directory(NAME).await;
    let network = NetworkNamespace::enter(&nodes.cluster, 1);
    let administrator = test_harness::client(&nodes.cluster.kubeconfig()).await;
    let versions = ComponentVersions::of(&test_harness::components()).await?;
    let images = floor::Images::loaded(&administrator, &versions).await?;
    let settle = Duration::from_secs(arguments.settle_seconds);
    let watch = |limit| Watch { cluster: &nodes.cluster, network: &network, limit };
    let rounds = Rounds { watch: watch(INSTALL_LIMIT), images: &images, settle };
    let mut results = page::Results::new(settle, machine::describe());
    for round in 1..=arguments.rounds {
        rounds.ours(round, COPIED, &mut results.ours).await?;
        rounds.ours(round, MOUNTED, &mut results.mounted).await?;
        rounds.floor(round, &mut results.floor).await?;
    }
    page::render(&results).write(output)?;
    if arguments.control_planes > 0 {
        for kind in [COPIED, MOUNTED] {
            let many = at_once::install(watch(AT_ONCE_LIMIT), kind, arguments.control_planes, settle).await?;
            results.at_once.push(many);
        }
    }
    drop(network);
    nodes.cluster.down().await?;
    Ok(results)
}
