//! Runs idle control planes side by side and measures them in the same minutes.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, ensure};
use futures_util::future::join_all;
use test_harness::{LocalPlane, Plane as _, SMALLEST};

use super::results::{Idle, Split};
use super::{Arguments, TIMEOUT, wake};
use crate::bare::Bare;
use crate::usage::{self, Process, ProcessUsage, Usage};

/// A running control plane.
struct Side {
    name: String,
    processes: Vec<Process>,
}

impl Side {
    /// Waits until the control plane is ready.
    async fn of(name: &str, plane: &LocalPlane) -> Self {
        plane.until_ready(TIMEOUT).await;
        println!("{name} is ready");
        Self { name: name.to_owned(), processes: Process::all_of(plane).await }
    }
}

/// Measures one replica of each component. The first result is bare.
pub(super) async fn single(arguments: &Arguments) -> Result<Vec<Idle>> {
    let mut compared = Compared::start(&SMALLEST).await?;
    compared.add("Pilothouse, small preset", wake::start_small(&[]).await).await;
    let sleeper = wake::start_small(&[wake::HIBERNATE]).await;
    wake::until_asleep(&sleeper).await;
    compared.sides.push(Side::of("Pilothouse, asleep", &sleeper).await);
    let frozen = wake::start_small(&[wake::HIBERNATE, wake::FREEZE]).await;
    wake::until_asleep(&frozen).await;
    compared.add("Pilothouse, frozen", frozen).await;

    tokio::time::sleep(arguments.settle_time).await;
    let measured = measure(arguments, &compared.sides).await?;
    // The children of a control plane that woke up were not measured.
    sleeper
        .status()
        .await
        .check_asleep()
        .map_err(|why| anyhow!("a sleeping control plane woke up: {why}"))?;
    Ok(measured)
}

/// Measures the default, highly available control plane. The first result is bare.
pub(super) async fn ha(arguments: &Arguments) -> Result<Vec<Idle>> {
    let compared = Compared::start(&[]).await?;
    tokio::time::sleep(arguments.settle_time).await;
    measure(arguments, &compared.sides).await
}

/// The control planes of one comparison. Dropping it kills them.
struct Compared {
    sides: Vec<Side>,
    planes: Vec<LocalPlane>,
    _bare: Bare,
}

impl Compared {
    /// Starts bare, and then Pilothouse. `size` holds the flags of `up`.
    async fn start(size: &[&str]) -> Result<Self> {
        let mut bare = Bare::from_template(LocalPlane::ready(size).await).await?;
        // The other sides also start with empty data.
        bare.delete_data()?;
        bare.start_in_order().await?;
        let sides = vec![Side { name: "Bare".to_owned(), processes: bare.processes() }];
        let mut compared = Self { sides, planes: Vec::new(), _bare: bare };
        compared.add("Pilothouse", LocalPlane::starting(size)).await;
        Ok(compared)
    }

    async fn add(&mut self, name: &str, plane: LocalPlane) {
        self.sides.push(Side::of(name, &plane).await);
        self.planes.push(plane);
    }
}

/// Measures all sides at once in each round.
async fn measure(arguments: &Arguments, sides: &[Side]) -> Result<Vec<Idle>> {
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
fn by_binary(usage: &Usage) -> String {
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
