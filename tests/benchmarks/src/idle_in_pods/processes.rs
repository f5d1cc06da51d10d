//! Finds the processes of a release, and those that its node runs for it.

use std::fs;

use anyhow::{Result, ensure};
use management_cluster::ManagementCluster;
use test_harness::hosted::{HostedPlane, node_of};

use crate::usage::Process;

/// The programs of a node that work for its Pods. The kernel truncates names to 15 bytes.
pub(super) const NODE_PROGRAMS: [&str; 3] = ["kubelet", "containerd", "containerd-shim"];

/// Returns the processes in a release's Pods, named after their components.
pub(super) async fn of_pods(plane: &HostedPlane<'_>, is_supervised: bool) -> Result<Vec<Process>> {
    let mut found = Vec::new();
    for pod in plane.release.pods().await {
        let processes = plane.cluster.pod_processes(node_of(&pod), &pod.uid)?;
        ensure!(!processes.is_empty(), "nothing runs in {pod:?}");
        for process in &processes {
            let is_child = processes.iter().any(|other| other.pid == process.parent);
            found.push(if is_supervised && !is_child {
                Process::ours(&pod.component, process.pid)
            } else {
                Process::upstream(&pod.component, process.pid)
            });
        }
    }
    Ok(found)
}

/// Returns the [`NODE_PROGRAMS`] in the PID namespace of a node.
pub(super) fn of_node(cluster: &ManagementCluster, node: u8) -> Result<Vec<Process>> {
    let namespace = fs::read_link(cluster.node_network(node)?.with_file_name("pid"))?;
    let select = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let name = fs::read_to_string(entry.path().join("comm")).ok()?;
        let is_on_node = fs::read_link(entry.path().join("ns/pid")).ok()? == namespace;
        (is_on_node && NODE_PROGRAMS.contains(&name.trim())).then(|| Process::upstream(name.trim(), pid))
    };
    let found: Vec<Process> = fs::read_dir("/proc")?.flatten().filter_map(select).collect();
    ensure!(!found.is_empty(), "found no kubelet on node {node}");
    Ok(found)
}
