//! What clients of a control plane notice while it changes, beside the same changes made to plain Pods without supervisors.
//! Refuses to hide what it counts: every measurement is on the page, the bad ones too.

mod change;
mod elections;
mod installation;
mod making;
mod measured;
mod page;
mod results;
mod side;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use hosted_tests::TestNodes;
use management_cluster::ComponentVersions;

use crate::bounded::bounded;
use crate::machine;
use crate::page::Page;
use change::Change;
use installation::Installation;
use measured::Measured;
use results::{Occasion, Results};
use side::{Kind, Side};

/// The load of all that is published.
const CLIENTS: usize = 20;
const RATE: f64 = 200.0;
const WATCHES: usize = 50;

/// How often and how much.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// How often each change is measured
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Which changes, separated by commas; all if none is named
    #[arg(long, value_delimiter = ',')]
    changes: Vec<Change>,
    /// Clients; one in ten makes a new connection for every request
    #[arg(long, default_value_t = CLIENTS)]
    clients: usize,
    /// Requests per second of all clients together
    #[arg(long, default_value_t = RATE)]
    rate: f64,
    /// Watches
    #[arg(long, default_value_t = WATCHES)]
    watches: usize,
    /// Values of our chart, as helm takes them, to compare settings of ours (repeat)
    #[arg(long)]
    set: Vec<String>,
    /// Leave the plain Pods out
    #[arg(long)]
    without_floor: bool,
}

/// How much load there is, and on what.
#[derive(Debug, Clone)]
pub(crate) struct Much {
    pub(crate) clients: usize,
    pub(crate) rate: f64,
    pub(crate) watches: usize,
    /// Values of our chart that are not the defaults.
    pub(crate) set: Vec<String>,
}

/// Of its nodes, cgroups and directory.
const NAME: &str = "disruption";
/// On either side.
const API_SERVERS: usize = 2;
/// A change is over long before.
const WHOLE_LIMIT: Duration = Duration::from_secs(300);
/// What one measurement usually takes, and when a run is given up.
const USUALLY: Duration = Duration::from_secs(75);
const AT_MOST: Duration = Duration::from_secs(240);
const SETTING_UP: Duration = Duration::from_secs(240);
/// What certificates take more than other changes: they are waited for.
const RENEWAL: Duration = Duration::from_secs(480);

impl Arguments {
    fn much(&self) -> Much {
        let Self { clients, rate, watches, .. } = *self;
        Much { clients, rate, watches, set: self.set.clone() }
    }

    /// Whether its measurements may stand beside those of other runs.
    fn is_usual(&self) -> bool {
        let load = (self.clients, self.rate.to_bits(), self.watches);
        load == (CLIENTS, RATE.to_bits(), WATCHES) && self.set.is_empty() && !self.without_floor
    }

    /// The changes that are made to the same control plane, by the values that it is installed with.
    fn groups(&self) -> BTreeMap<Vec<String>, Vec<Change>> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let wanted = |change: &Change| self.changes.is_empty() || self.changes.contains(change);
        for change in Change::ALL.into_iter().filter(wanted) {
            groups.entry(change.values()).or_default().push(change);
        }
        groups
    }

    /// Ours is the last.
    fn kinds(&self) -> &'static [Kind] {
        if self.without_floor { &[Kind::Ours] } else { &[Kind::Floor, Kind::Ours] }
    }

    fn times(&self, one: Duration) -> Duration {
        let changes: Vec<Change> = self.groups().into_values().flatten().collect();
        let renewal = if changes.contains(&Change::CertificatesRenewed) { RENEWAL } else { Duration::ZERO };
        let each: Duration = changes.iter().map(|_| one * 2).sum();
        SETTING_UP + (renewal + each).saturating_mul(self.rounds)
    }
}

/// Measures, and writes into `output` what is measured after every measurement.
pub(crate) async fn run(arguments: &Arguments, output: &Path) -> Result<Page> {
    let (usually, at_most) = (arguments.times(USUALLY), arguments.times(AT_MOST));
    let results = bounded(usually, at_most, measure(arguments, output)).await?;
    Ok(page::render(&results, &arguments.much()))
}

async fn measure(arguments: &Arguments, output: &Path) -> Result<Results> {
    let mut results = if arguments.is_usual() { Results::read(output)? } else { Results::default() };
    let (nodes, versions) = TestNodes::for_upgrade_in_state_directory(NAME).await;
    let [.., older, newest] = versions.as_slice() else {
        bail!("there is no version to begin with: {versions:?}")
    };
    let much = arguments.much();
    let (day, machine) = (time::OffsetDateTime::now_utc().date().to_string(), machine::describe());
    let mut occasions: BTreeMap<Change, Occasion> = BTreeMap::new();
    let mut keep = |change: Change, kind: Kind, measured: Measured| {
        let nothing = || Occasion { day: day.clone(), machine: machine.clone(), measured: BTreeMap::new() };
        let occasion = occasions.entry(change).or_insert_with(nothing);
        occasion.measured.entry(kind).or_default().push(measured);
        // Both sides of a change are from one run.
        if kind == Kind::Floor {
            return Ok(());
        }
        results.replace(change, occasion.clone());
        // What was measured in another way is no row that a later run may keep.
        if arguments.is_usual() {
            results.write(output)?;
        }
        page::render(&results, &much).write(output)
    };
    for round in 1..=arguments.rounds {
        for (group, (values, changes)) in arguments.groups().into_iter().enumerate() {
            let kubernetes = if changes.contains(&Change::MinorUpgrade) { older } else { newest };
            let installation = Installation {
                cluster: &nodes.cluster,
                begin: ComponentVersions { kubernetes: kubernetes.kubernetes.clone(), ..newest.clone() },
                newest,
                values: [values, arguments.set.clone()].concat(),
            };
            for &kind in arguments.kinds() {
                let possible: Vec<Change> =
                    changes.iter().copied().filter(|it| it.can_be_made_to(kind)).collect();
                if possible.is_empty() {
                    continue;
                }
                let all = async |side: &Side<'_>| {
                    for change in possible {
                        let measured = side.measure(change, &much).await?;
                        println!("round {round}: {:10} {:24} {measured}", kind.name(), change.name());
                        keep(change, kind, measured)?;
                    }
                    Ok(())
                };
                installation.alone(kind, &format!("{round}-{group}"), all).await?;
            }
        }
    }
    nodes.cluster.down().await?;
    Ok(results)
}
