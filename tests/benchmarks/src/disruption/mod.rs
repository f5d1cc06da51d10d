//! Measures the effect of changes and failures on clients, for Pilothouse and the baseline.

mod actions;
mod elections;
mod installation;
mod local;
mod measurement;
mod overhead;
mod results;
mod scenario;
mod side;
mod slowness;
mod tables;
mod together;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use installation::{Installation, with_sides};
use management_cluster::ComponentVersions;
use measurement::Measurement;
use results::{Results, Run};
use scenario::Scenario;
use side::{Kind, Side};
use test_harness::hosted::{TestNodes, node_options};
use test_harness::{Build, components, older_components};
use tokio::sync::Barrier;

use crate::builds::Builds;
use crate::cleanup::remove;
use crate::page::Page;
use crate::timeout::with_timeout;
use crate::{files, machine};

/// The load of all published results.
const CLIENTS: usize = 20;
const RATE: f64 = 200.0;
const WATCHES: usize = 50;

/// Options of the disruption benchmark.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "With another load or build, --set, --local or --without-baseline, the results are only printed."
)]
#[command(mut_arg("compare_with", |it| it.requires("mode")))]
pub(crate) struct Arguments {
    /// Number of measurements of each change
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Changes to measure, separated by commas. Other changes keep their results [default: all]
    #[arg(long, value_delimiter = ',')]
    changes: Vec<Scenario>,
    /// Number of clients. One in ten opens a new connection for every request
    #[arg(long, default_value_t = CLIENTS)]
    clients: usize,
    /// Total requests per second
    #[arg(long, default_value_t = RATE)]
    rate: f64,
    /// Number of watches
    #[arg(long, default_value_t = WATCHES)]
    watches: usize,
    /// Chart value to set, as in `helm --set`. Can be repeated
    #[arg(long)]
    set: Vec<String>,
    /// Do not measure the plain Pods
    #[arg(long)]
    without_baseline: bool,
    /// Install each side once, and measure all sides at the same time with a fifth of the rate. The
    /// changes run in the given order, and can repeat
    #[arg(long, requires = "changes", group = "mode")]
    together: bool,
    /// Measure on this machine instead of in Pods, with a fifth of the rate, a backup and one other watcher
    /// of etcd. Only for the changes etcd-leader-stopped, etcd-leader-killed and etcd-leader-frozen
    #[arg(long, requires = "changes", group = "mode")]
    local: bool,
    #[command(flatten)]
    builds: Builds,
}

/// The load of a run.
#[derive(Debug, Clone)]
pub(crate) struct LoadOptions {
    pub(crate) clients: usize,
    pub(crate) rate: f64,
    pub(crate) watches: usize,
    /// Whether all changes get a lower rate.
    pub(crate) is_light: bool,
}

/// The name of the nodes, cgroups and state directory.
const NAME: &str = "disruption";
/// The size in bytes of a node's sparse disk, which faults can slow down.
const DISK: u64 = 4 << 30;
/// For both the baseline and Pilothouse.
const API_SERVERS: usize = 2;
/// Much longer than any change takes.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(300);
/// The typical and the maximum duration of one measurement.
const TYPICAL_DURATION: Duration = Duration::from_secs(75);
const MAX_DURATION: Duration = Duration::from_secs(240);
const SETUP_TIME: Duration = Duration::from_secs(240);
/// The extra time to wait for certificate renewal.
const RENEWAL: Duration = Duration::from_secs(480);

impl Arguments {
    fn options(&self) -> LoadOptions {
        let Self { clients, rate, watches, together, local, .. } = *self;
        LoadOptions { clients, rate, watches, is_light: together || local }
    }

    /// Returns whether the results are comparable with the published ones.
    fn is_standard(&self) -> bool {
        let load = (self.clients, self.rate.to_bits(), self.watches);
        load == (CLIENTS, RATE.to_bits(), WATCHES)
            && self.set.is_empty()
            && !self.without_baseline
            && !self.local
            && self.builds.all().len() == 1
    }

    fn selected(&self) -> Vec<Scenario> {
        let wanted = |change: &Scenario| self.changes.is_empty() || self.changes.contains(change);
        Scenario::ALL.into_iter().filter(wanted).collect()
    }

    /// Pilothouse comes last.
    fn kinds(&self) -> &'static [Kind] {
        if self.without_baseline { &[Kind::Pilothouse] } else { &[Kind::Baseline, Kind::Pilothouse] }
    }

    fn times(&self, one: Duration) -> Duration {
        if self.together {
            return SETUP_TIME + one * self.changes.len() as u32 * self.rounds;
        }
        let changes = self.selected();
        let renewal = if changes.contains(&Scenario::CertificatesRenewed) { RENEWAL } else { Duration::ZERO };
        let each: Duration = changes.iter().map(|_| one * 2).sum();
        SETUP_TIME + (renewal + each).saturating_mul(self.rounds)
    }
}

/// Groups the changes by their chart values. Each group runs on one control plane.
fn groups(changes: &[Scenario]) -> BTreeMap<Vec<String>, Vec<Scenario>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for &change in changes {
        groups.entry(change.values()).or_default().push(change);
    }
    groups
}

/// Returns the tables of the saved results.
pub(crate) fn saved_page() -> Result<Page> {
    Ok(tables::of(&Results::read(&files::path(results::FILE))?))
}

/// Runs the benchmark. Publishes the results after every measurement.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let (typical, max_duration) = (arguments.times(TYPICAL_DURATION), arguments.times(MAX_DURATION));
    let results = with_timeout(typical, max_duration, Box::pin(measure(arguments))).await?;
    if !arguments.is_standard() {
        tables::of(&results).print();
    }
    Ok(())
}

/// Collects the measurements of this run.
struct Recorder<'a> {
    arguments: &'a Arguments,
    runs: BTreeMap<Scenario, Run>,
    results: Results,
}

impl Recorder<'_> {
    fn add(&mut self, change: Scenario, kind: Kind, measured: Measurement) {
        let run = self.runs.entry(change).or_insert_with(|| Run {
            day: machine::today(),
            machine: machine::describe(),
            together: self.arguments.together,
            measured: BTreeMap::new(),
        });
        let rounds = run.measured.entry(kind).or_default();
        println!("round {}: {:11} {:24} {measured}", rounds.len() + 1, kind.name(), change.name());
        rounds.push(measured);
    }

    /// Call this once all sides are measured, so that the published ones come from one run.
    fn publish(&mut self, change: Scenario) -> Result<()> {
        let run = &self.runs[&change];
        tables::print_ratios(change, run);
        self.results.replace(change, run.clone());
        if self.arguments.is_standard() {
            self.results.write(&files::path(results::FILE))?;
            tables::of(&self.results).render()?;
        }
        Ok(())
    }
}

async fn measure(arguments: &Arguments) -> Result<Results> {
    let file = files::path(results::FILE);
    let results = if arguments.is_standard() { Results::read(&file)? } else { Results::default() };
    let mut recorder = Recorder { arguments, runs: BTreeMap::new(), results };
    if arguments.local {
        Box::pin(local::measure(arguments, &mut recorder)).await?;
    } else if arguments.together {
        Box::pin(together::measure(arguments, &mut recorder)).await?;
    } else {
        Box::pin(one_at_a_time(arguments, &mut recorder)).await?;
    }
    Ok(recorder.results)
}

async fn start_nodes(name: &str, changes: &[Scenario], images: Vec<PathBuf>) -> TestNodes {
    TestNodes::own(name, |it| {
        node_options::fixed_directory(it);
        it.images = images;
        it.volume_disk = changes.iter().copied().any(Scenario::is_slowness).then_some(DISK);
        if changes.contains(&Scenario::MinorUpgrade) {
            node_options::older_images(it);
        }
    })
    .await
}

/// Installs each side again in each round, because the full load needs the whole machine.
async fn one_at_a_time(arguments: &Arguments, recorder: &mut Recorder<'_>) -> Result<()> {
    let selected = &arguments.selected();
    let upgrades = selected.contains(&Scenario::MinorUpgrade);
    let nodes = start_nodes(NAME, selected, Build::This.images()).await;
    let first = if upgrades { older_components().pop().context("no older version")? } else { components() };
    let older = &ComponentVersions::of(&first).await?;
    let newest = &ComponentVersions::of(&components()).await?;
    let options = arguments.options();

    for round in 1..=arguments.rounds {
        for (group, (values, changes)) in groups(selected).into_iter().enumerate() {
            let kubernetes = if changes.contains(&Scenario::MinorUpgrade) { older } else { newest };
            for &kind in arguments.kinds() {
                let possible: Vec<Scenario> =
                    changes.iter().copied().filter(|it| it.applies_to(kind)).collect();
                if possible.is_empty() {
                    continue;
                }

                let installation = Installation {
                    kind,
                    build: &Build::This,
                    cluster_name: NAME,
                    cluster: &nodes.cluster,
                    begin: ComponentVersions { kubernetes: kubernetes.kubernetes.clone(), ..newest.clone() },
                    newest,
                    values: [values.clone(), arguments.set.clone()].concat(),
                    changes: &changes,
                };

                let all = async |sides: &[Side<'_>]| {
                    for change in possible {
                        recorder.add(
                            change,
                            kind,
                            sides[0].measure(change, &options, &Barrier::new(1)).await?,
                        );
                        if kind == Kind::Pilothouse {
                            recorder.publish(change)?;
                        }
                    }
                    Ok(())
                };

                let namespace = format!("{kind:?}-{round}-{group}").to_lowercase();
                let tenants = Box::pin(with_sides(&[installation], &namespace, all)).await?;
                remove(&[&tenants[0]]).await?;
            }
        }
    }

    Ok(nodes.cluster.down().await?)
}
