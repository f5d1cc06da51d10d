//! Compares the idle cost of the default install with that of plain Pods, without or with many CRDs.
//!
//! Both sides run at the same time, so that the machine's drift affects them equally. Each side has
//! its own node, so that the work of a kubelet and a container runtime belongs to one side.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use management_cluster::{ComponentVersions, ManagementCluster};
use serde_json::json;
use test_harness::hosted::TestNodes;
use tokio::time::sleep;

use crate::results::Results;
use crate::side::{Installation, Kind, Side, with_both};
use crate::timeout::run_for_about;
use crate::usage::{self, Usage};

const SETTLE_TIME: Duration = Duration::from_secs(60);
/// The time between forced garbage collections in Go.
pub(crate) const IDLE_TIME: Duration = Duration::from_secs(120);
/// Runs the management cluster's CoreDNS, whose probes must not count for a side.
const DNS_NODE: &str = "node-1";
/// Shows what a node uses without Pods. The nodes of the sides follow it.
const EMPTY_NODE: u8 = 2;
/// The programs of a node that work for its Pods. The kernel truncates names to 15 bytes.
const NODE_PROGRAMS: [&str; 3] = ["kubelet", "containerd", "containerd-shim"];

/// What the hosted clusters contain.
#[derive(Clone, Copy)]
pub(crate) enum Content {
    Empty,
    Crds,
}

pub(crate) async fn run(content: Content) -> Result<()> {
    run_for_about(8, Box::pin(measure(content))).await
}

async fn measure(content: Content) -> Result<()> {
    let nodes = TestNodes::own("bench-idle", |it| it.nodes = node_of(Kind::Pilothouse)).await;
    let cluster = &nodes.cluster;
    let pod = json!({ "nodeSelector": { "kubernetes.io/hostname": DNS_NODE } });
    let patch = json!({ "spec": { "template": { "spec": pod } } }).to_string();
    cluster.kubectl(["--namespace=kube-system", "patch", "deployment/coredns", "--patch", &patch]).await?;
    cluster.kubectl(["--namespace=kube-system", "rollout", "status", "deployment/coredns"]).await?;

    let versions = &ComponentVersions::of(&test_harness::components()).await?;
    let both = Kind::ALL.map(|kind| Installation {
        kind,
        cluster,
        versions,
        node: Some(node_of(kind)),
        values: &[],
    });
    with_both(both, async |[plain, ours]| {
        let mut results = Results::of_this_run();
        match content {
            Content::Empty => {
                compare([plain, ours], &mut results).await?;
                measure_supervisors(ours, &mut results).await?;
                results.publish("idle")
            }
            Content::Crds => {
                tokio::try_join!(plain.install_crds(), ours.install_crds())?;
                compare([plain, ours], &mut results).await?;
                results.publish("idle-crds")
            }
        }
    })
    .await?;

    nodes.finish().await;
    Ok(())
}

/// Measures both sides once they have settled.
async fn compare([plain, ours]: [&Side<'_>; 2], results: &mut Results) -> Result<()> {
    sleep(SETTLE_TIME).await;
    let (empty, first, second) =
        tokio::try_join!(usage_of_node(plain.plane.cluster, EMPTY_NODE), usage_of(plain), usage_of(ours))?;

    for (side, (pods, node)) in [(plain, first), (ours, second)] {
        for (quantity, value) in [
            ("millicores", pods.millicores + node.millicores - empty.millicores),
            ("millicores-in-pods", pods.millicores),
            ("memory", pods.memory + node.memory - empty.memory),
            ("memory-in-pods", pods.memory),
            ("pods", side.plane.pods as f64),
        ] {
            results.add(side.kind, quantity, value);
        }
    }
    Ok(())
}

/// Adds the memory of each supervisor, and the size of its binary.
async fn measure_supervisors(side: &Side<'_>, results: &mut Results) -> Result<()> {
    for pod in side.plane.release.pods().await {
        for process in side.plane.cluster.pod_processes(node_of(side.kind), &pod.uid)? {
            let binary = format!("/proc/{}/exe", process.pid);
            if fs::read_link(&binary)?.to_string_lossy().ends_with("-supervisor") {
                results.add(side.kind, "supervisor-memory", usage::memory(process.pid)?);
                results.add(side.kind, "supervisor-size", fs::metadata(&binary)?.len() as f64 / 1e6);
            }
        }
    }
    Ok(())
}

fn node_of(kind: Kind) -> u8 {
    EMPTY_NODE + 1 + kind as u8
}

/// Returns the usage of a side's Pods, and that of its node.
async fn usage_of(side: &Side<'_>) -> Result<(Usage, Usage)> {
    let (cluster, node) = (side.plane.cluster, node_of(side.kind));
    let mut pids = Vec::new();
    for pod in side.plane.release.pods().await {
        let processes = cluster.pod_processes(node, &pod.uid)?;
        ensure!(!processes.is_empty(), "nothing runs in {}", pod.name);
        pids.extend(processes.iter().map(|process| process.pid));
    }
    tokio::try_join!(usage::during(&pids, sleep(IDLE_TIME)), usage_of_node(cluster, node))
}

/// Returns the usage of the [`NODE_PROGRAMS`] in the PID namespace of a node.
async fn usage_of_node(cluster: &ManagementCluster, node: u8) -> Result<Usage> {
    let namespace = fs::read_link(cluster.node_network(node)?.with_file_name("pid"))?;
    let select = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let name = fs::read_to_string(entry.path().join("comm")).ok()?;
        let is_on_node = fs::read_link(entry.path().join("ns/pid")).ok()? == namespace;
        (is_on_node && NODE_PROGRAMS.contains(&name.trim())).then_some(pid)
    };

    let pids: Vec<u32> = fs::read_dir("/proc")?.flatten().filter_map(select).collect();
    ensure!(!pids.is_empty(), "found no kubelet on node {node}");
    usage::during(&pids, sleep(IDLE_TIME)).await
}
