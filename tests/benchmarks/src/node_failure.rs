//! Measures what client-go clients notice when a node with one of two API servers dies.

use std::time::Duration;

use anyhow::Result;
use management_cluster::HOSTED_API;
use test_harness::hosted::gateway::{PORT, host_names, routed, start_traefik};
use test_harness::hosted::node_failure::{OpenLoopClients, SHORT_KEEPALIVE, placement, until_monitored};
use test_harness::hosted::{HostedPlane, TestNodes, WORKER_TIMEOUT, node_of, with_release_on};
use test_harness::with_slow_polling;

use crate::page::Page;

/// Kubernetes notices a dead node within 55 s.
const DURATION: Duration = Duration::from_secs(60);

/// Runs the benchmark and publishes its results.
pub(crate) async fn run() -> Result<()> {
    let mut rows = Vec::new();
    for (evicts, kills_leader) in [(false, false), (true, false), (true, true)] {
        let (nodes, directory) = (TestNodes::up("bench-node-failure", None).await, tempfile::tempdir()?);
        let _traefik = start_traefik(&nodes.cluster, directory.path()).await;
        let values = format!("--set={},certificateAuthority.evictUnreachablePods={evicts}", placement());
        let values = [values.as_str(), &routed("tenant")];
        with_slow_polling(Box::pin(with_release_on(nodes, &values, 12, async |plane, _| {
            rows.push(Box::pin(measure(plane, evicts, kills_leader)).await);
        })))
        .await;
    }
    let header = [
        "Eviction",
        "etcd member on the node",
        "Clients",
        "Failed new connections",
        "Failed requests on open connections",
    ];
    let mut page = Page::of_this_run("node-failure", "Each row is one run.");
    page.table("failures", &header, rows.into_iter().collect::<Result<Vec<_>>>()?.concat());
    page.publish()
}

async fn measure(plane: &HostedPlane<'_>, evicts: bool, kills_leader: bool) -> Result<Vec<[String; 5]>> {
    // Node 1 runs the clients and Traefik.
    while kills_leader && node_of(&plane.etcd_leader().await) == 1 {
        plane.kill_child(&plane.etcd_leader().await).await;
        plane.until_healthy(WORKER_TIMEOUT).await;
    }
    if evicts {
        until_monitored(plane).await;
    }
    let victim = if (node_of(&plane.etcd_leader().await) == 2) == kills_leader { 2 } else { 3 };
    let service = (plane.hosted.server(), plane.hosted.server_name());
    let (gateway, [name, ..]) = (format!("https://{}:{PORT}", HOSTED_API.ip()), host_names("tenant"));
    let (default, short, routed) = tokio::join!(
        OpenLoopClients::start(plane, service, &[], DURATION),
        OpenLoopClients::start(plane, service, &SHORT_KEEPALIVE, DURATION),
        OpenLoopClients::start(plane, (&gateway, &name), &[], DURATION),
    );
    plane.cluster.kill_node(victim).await?;
    let mut rows = Vec::new();
    for (path, clients) in
        [("kube-proxy", default), ("kube-proxy, short keepalive", short), ("Gateway", routed)]
    {
        let outcome = clients.finish().await;
        println!("{path}: {outcome:?}");
        let [new, open] =
            [outcome.new, outcome.open].map(|it| format!("{} in {:.0} s", it.failed, it.last_failure));
        let (eviction, role) =
            (if evicts { "On" } else { "Off" }, if kills_leader { "Leader" } else { "Follower" });
        rows.push([eviction.to_owned(), role.to_owned(), path.to_owned(), new, open]);
    }
    Ok(rows)
}
