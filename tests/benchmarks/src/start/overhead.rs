//! The overhead of the Pilothouse processes: memory, idle CPU time and binary size.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use base_names::Component;
use test_harness::{Instance, binary};

use crate::{machine, memory};

/// The measured overhead. Memory and CPU are the maximum over a component's instances.
#[derive(Debug)]
pub(crate) struct Overhead {
    /// Resident anonymous and shared memory by component, in MiB.
    pub(crate) memory: BTreeMap<String, f64>,
    /// All resident memory by component, in MiB. This includes pages of the binary.
    pub(crate) with_binary: BTreeMap<String, f64>,
    /// CPU use by component, in percent of one core.
    pub(crate) cpu: BTreeMap<String, f64>,
    /// Resident memory of all children together, in MiB.
    pub(crate) children_memory: f64,
    /// The duration of the CPU measurement.
    pub(crate) period: Duration,
    /// File size by binary, in MiB.
    pub(crate) size: BTreeMap<String, f64>,
}

/// Measures a ready, idle control plane.
pub(crate) async fn measure(instances: &[Instance], period: Duration) -> Result<Overhead> {
    let before = instances.iter().map(cpu_seconds).collect::<Result<Vec<_>>>()?;
    tokio::time::sleep(period).await;
    let mut largest: BTreeMap<String, f64> = BTreeMap::new();
    let mut with_binary: BTreeMap<String, f64> = BTreeMap::new();
    let mut cpu: BTreeMap<String, f64> = BTreeMap::new();
    let mut children_memory = 0.0;
    for (instance, before) in instances.iter().zip(before) {
        let used = (cpu_seconds(instance)? - before) / period.as_secs_f64() * 100.0;
        let supervisor = supervisor(instance)?;
        let max = |map: &mut BTreeMap<String, f64>, value: f64| {
            let known = map.entry(instance.component.clone()).or_default();
            *known = known.max(value);
        };
        max(&mut largest, memory::resident(supervisor, &memory::OWN)?);
        max(&mut with_binary, memory::resident(supervisor, &memory::ALL)?);
        max(&mut cpu, used);
        if let Some(child) = instance.pid {
            children_memory += memory::resident(child, &memory::ALL)?;
        }
    }
    let mut size = BTreeMap::new();
    // Include binaries that did not run.
    for name in Component::ALL.map(Component::supervisor).into_iter().chain(["pilothouse"]) {
        let bytes = std::fs::metadata(binary(name)).with_context(|| format!("no binary {name}"))?.len();
        size.insert(name.to_owned(), bytes as f64 / f64::from(1 << 20));
    }
    Ok(Overhead { memory: largest, with_binary, cpu, children_memory, period, size })
}

fn supervisor(instance: &Instance) -> Result<u32> {
    instance.supervisor_pid.with_context(|| format!("{} has no supervisor", instance.name))
}

/// Returns the CPU time that the supervisor has used so far.
fn cpu_seconds(instance: &Instance) -> Result<f64> {
    machine::process_cpu_seconds(supervisor(instance)?)
}
