//! The memory and CPU time of a release's Pods, split into upstream and Pilothouse processes by
//! executable name.

use anyhow::{Context as _, Result};
use base_names::Component;
use management_cluster::ManagementCluster;
use test_harness::hosted::{PodView, node_of};

use crate::{machine, memory};

/// Resident anonymous and shared memory of a release, in MiB. Pod sandboxes are excluded.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Footprint {
    /// etcd and the Kubernetes components.
    pub(crate) upstream: f64,
    /// The supervisors and the other Pilothouse processes.
    pub(crate) pilothouse: f64,
    /// The number of Pilothouse processes.
    pub(crate) pilothouse_processes: usize,
}

impl Footprint {
    pub(crate) fn total(self) -> f64 {
        self.upstream + self.pilothouse
    }
}

/// CPU time in seconds, summed over all CPUs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CpuTime {
    /// The whole machine, including the container runtimes.
    pub(crate) machine: f64,
    /// The upstream processes in the Pods.
    pub(crate) upstream: f64,
    /// The Pilothouse processes in the Pods that are still running.
    pub(crate) pilothouse: f64,
}

impl CpuTime {
    /// Measures the CPU time since `before`, the machine's CPU time before these Pods started.
    pub(crate) fn since(before: f64, cluster: &ManagementCluster, pods: &[PodView]) -> Result<Self> {
        let mut work = Self { machine: machine::cpu_seconds()? - before, upstream: 0.0, pilothouse: 0.0 };
        for process in processes(cluster, pods)? {
            let cpu_seconds = machine::process_cpu_seconds(process.pid)?;
            *if process.is_pilothouse { &mut work.pilothouse } else { &mut work.upstream } += cpu_seconds;
        }
        Ok(work)
    }
}

/// Measures the memory of every process in the Pods.
pub(crate) fn of(cluster: &ManagementCluster, pods: &[PodView]) -> Result<Footprint> {
    let mut footprint = Footprint::default();
    for process in processes(cluster, pods)? {
        let held = memory::resident(process.pid, &memory::OWN)?;
        if process.is_pilothouse {
            footprint.pilothouse += held;
            footprint.pilothouse_processes += 1;
        } else {
            footprint.upstream += held;
        }
    }
    Ok(footprint)
}

struct Process {
    /// The PID in the host's namespace.
    pid: u32,
    is_pilothouse: bool,
}

fn processes(cluster: &ManagementCluster, pods: &[PodView]) -> Result<Vec<Process>> {
    let mut processes = Vec::new();
    for pod in pods {
        for process in cluster.pod_processes(node_of(pod), &pod.uid)? {
            let program = std::fs::read_link(format!("/proc/{}/exe", process.pid)).with_context(|| {
                format!("cannot find the executable of {} in {}", process.command, pod.name)
            })?;
            let name = program.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let is_upstream = name == "proxy-server"
                || Component::ALL.iter().any(|known| known.has_child() && known.name() == name);
            processes.push(Process { pid: process.pid, is_pilothouse: !is_upstream });
        }
    }
    Ok(processes)
}
