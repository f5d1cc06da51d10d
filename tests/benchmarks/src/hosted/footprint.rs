//! What the Pods of a release hold in memory and have worked, and what of it is ours.
//! Refuses to tell whose a process is by anything but the program it runs.

use anyhow::{Context as _, Result};
use base_names::Component;
use hosted_tests::{PodView, node_of};
use management_cluster::ManagementCluster;

use crate::{machine, memory};

/// Resident memory in MiB, anonymous and shared pages, of all processes of a release but the sandboxes'.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Footprint {
    /// Upstream's processes.
    pub(crate) upstream: f64,
    /// Our processes: supervisors and services.
    pub(crate) ours: f64,
    /// How many of ours.
    pub(crate) processes_of_ours: usize,
}

impl Footprint {
    pub(crate) fn total(self) -> f64 {
        self.upstream + self.ours
    }
}

/// Seconds of all processors together since a moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Work {
    /// Of everything on this machine, that which makes containers too.
    pub(crate) machine: f64,
    /// Of upstream's processes in the Pods.
    pub(crate) upstream: f64,
    /// Of our processes in the Pods that still run.
    pub(crate) ours: f64,
}

impl Work {
    /// Since the machine had worked `before`, which was when no process of these Pods ran yet.
    pub(crate) fn since(before: f64, cluster: &ManagementCluster, pods: &[PodView]) -> Result<Self> {
        let mut work = Self { machine: machine::worked()? - before, upstream: 0.0, ours: 0.0 };
        for process in processes(cluster, pods)? {
            let worked = machine::worked_by(process.pid)?;
            *if process.is_ours { &mut work.ours } else { &mut work.upstream } += worked;
        }
        Ok(work)
    }
}

/// Looks at the memory of every process of the Pods.
pub(crate) fn of(cluster: &ManagementCluster, pods: &[PodView]) -> Result<Footprint> {
    let mut footprint = Footprint::default();
    for process in processes(cluster, pods)? {
        let held = memory::resident(process.pid, &memory::OWN)?;
        if process.is_ours {
            footprint.ours += held;
            footprint.processes_of_ours += 1;
        } else {
            footprint.upstream += held;
        }
    }
    Ok(footprint)
}

struct Process {
    /// As the host numbers it.
    pid: u32,
    is_ours: bool,
}

fn processes(cluster: &ManagementCluster, pods: &[PodView]) -> Result<Vec<Process>> {
    let mut processes = Vec::new();
    for pod in pods {
        for process in cluster.pod_processes(node_of(pod), &pod.uid)? {
            let program = std::fs::read_link(format!("/proc/{}/exe", process.pid))
                .with_context(|| format!("cannot tell what {} of {} runs", process.command, pod.name))?;
            let name = program.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let is_upstreams = Component::ALL.iter().any(|known| known.has_child() && known.name() == name);
            processes.push(Process { pid: process.pid, is_ours: !is_upstreams });
        }
    }
    Ok(processes)
}
