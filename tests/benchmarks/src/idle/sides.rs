//! Runs idle control planes side by side and measures them in the same minutes.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use futures_util::future::join_all;
use test_harness::{LocalPlane, SMALLEST};

use super::results::{Idle, Split};
use super::{Arguments, TIMEOUT, wake};
use crate::bare::Bare;
use crate::usage::{self, Process, ProcessUsage, Usage};

/// A running control plane.
pub(super) struct Side {
    name: String,
    pub(super) processes: Vec<Process>,
}

impl Side {
    /// Waits until the control plane is ready.
    pub(super) async fn of(name: &str, plane: &LocalPlane) -> Self {
        plane.until_ready(TIMEOUT).await;
        println!("{name} is ready");
        Self { name: name.to_owned(), processes: Process::all_of(plane).await }
    }
}

/// Starts a control plane with one replica of each component and the given `GOGC`.
pub(super) fn start_with_gogc(gogc: u32) -> LocalPlane {
    let mut plane = LocalPlane::planned(&SMALLEST);
    plane.set_environment(&[("GOGC", &gogc.to_string())]);
    plane.start();
    plane
}

/// Measures one replica of each component. The first result is bare.
pub(super) async fn single(arguments: &Arguments) -> Result<Vec<Idle>> {
    let mut compared = Compared::start(arguments, &SMALLEST).await?;
    let other = arguments.other_binaries.as_deref().map(|it| (arguments.other_name.as_str(), Some(it)));
    let mut sleepers = Vec::new();
    for (name, build) in [("Pilothouse", None)].into_iter().chain(other) {
        compared.add(&format!("{name}, small preset"), wake::start_small(build, &[]).await).await;
        let sleeper = wake::start_small(build, &[wake::HIBERNATE]).await;
        wake::until_asleep(&sleeper).await;
        compared.sides.push(Side::of(&format!("{name}, asleep"), &sleeper).await);
        sleepers.push(sleeper);
    }

    let measured = measure(arguments, &compared.sides).await?;
    // The children of a control plane that woke up were not measured.
    for sleeper in sleepers {
        let instances = sleeper.instances().await.map_err(anyhow::Error::msg)?;
        ensure!(wake::is_asleep(&instances), "a sleeping control plane woke up");
    }
    Ok(measured)
}

/// Measures the default, highly available control plane. The first result is bare.
pub(super) async fn ha(arguments: &Arguments) -> Result<Vec<Idle>> {
    let compared = Compared::start(arguments, &[]).await?;
    measure(arguments, &compared.sides).await
}

/// The control planes of one comparison. Dropping it kills them.
struct Compared {
    sides: Vec<Side>,
    planes: Vec<LocalPlane>,
    _bare: Bare,
}

impl Compared {
    /// Starts bare, Pilothouse and the other build in turn. `size` holds the flags of `up`.
    async fn start(arguments: &Arguments, size: &[&str]) -> Result<Self> {
        let mut bare = Bare::from_template(LocalPlane::ready(size).await).await?.with_default_retry_period();
        // The other sides also start with empty data.
        bare.delete_data()?;
        bare.start_in_order().await?;
        let sides = vec![Side { name: "Bare".to_owned(), processes: bare.processes() }];
        let mut compared = Self { sides, planes: Vec::new(), _bare: bare };
        compared.add("Pilothouse", LocalPlane::starting(size)).await;
        if let Some(directory) = &arguments.other_binaries {
            let mut other = LocalPlane::planned(size);
            other.set_binaries(directory);
            other.start();
            compared.add(&arguments.other_name, other).await;
        }
        Ok(compared)
    }

    async fn add(&mut self, name: &str, plane: LocalPlane) {
        self.sides.push(Side::of(name, &plane).await);
        self.planes.push(plane);
    }
}

/// Lets the sides settle, then measures all of them at once in each round.
pub(super) async fn measure(arguments: &Arguments, sides: &[Side]) -> Result<Vec<Idle>> {
    tokio::time::sleep(arguments.settle_time).await;
    let mut results: Vec<Idle> =
        sides.iter().map(|side| Idle { name: side.name.clone(), ..Idle::default() }).collect();
    for round in 1..=arguments.rounds {
        let rounds =
            sides.iter().map(|side| usage::during(&side.processes, tokio::time::sleep(arguments.round_time)));
        for (result, ((), usage)) in results.iter_mut().zip(join_all(rounds).await) {
            println!("round {round}: {}: {}", result.name, by_binary(&usage));
            ensure!(usage.exited().is_empty(), "{}: {:?} exited", result.name, usage.exited());
            add(&mut result.millicores, &usage, |process| process.millicores);
            add(&mut result.memory, &usage, |process| process.memory);
        }
    }
    Ok(results)
}

fn add(split: &mut Split, usage: &Usage, field: fn(&ProcessUsage) -> f64) {
    split.all.0.push(usage.total(field));
    split.ours.0.push(usage.total(|process| if process.ours { field(process) } else { 0.0 }));
}

/// Formats the millicores and the memory of each binary, summed over its replicas.
pub(super) fn by_binary(usage: &Usage) -> String {
    let mut sums: BTreeMap<&str, (f64, f64)> = BTreeMap::new();
    for process in &usage.processes {
        let (millicores, memory) = sums.entry(&process.name).or_default();
        *millicores += process.millicores;
        *memory += process.memory;
    }
    let sums =
        sums.iter().map(|(name, (millicores, memory))| format!("{name} {millicores:.1}m {memory:.1}Mi"));
    sums.collect::<Vec<_>>().join(", ")
}
