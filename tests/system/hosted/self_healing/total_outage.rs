//! Kills and revives all nodes at once. No write may be lost, and every Pod gets a new address.
//!
//! The clients run outside the nodes, so that they survive.

use std::collections::BTreeSet;
use std::time::Duration;

use test_harness::hosted::HostedPlane;
use test_harness::{NetworkNamespace, eventually};
use test_load::{Disruption, Settings};
use tokio::time::Instant;

use super::READY_TIMEOUT;

/// The number of successful requests that counts as progress. A third of them are writes.
const PROGRESS_REQUESTS: u64 = 100;
/// Clients time out an unresponsive connection after 8 s, and a request after 10 s.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn all_nodes_die(plane: &HostedPlane<'_>) {
    let (network, load) = clients_outside(plane).await;
    wait_for_progress(&load).await;
    let before = addresses(plane).await;

    load.mark("all nodes killed");
    for node in 1..=3 {
        plane.cluster.kill_node(node).await.unwrap();
    }

    let started = Instant::now();
    let revive = |node| plane.cluster.revive_node(node);
    tokio::try_join!(revive(1), revive(2), revive(3)).unwrap();
    let revived = started.elapsed();

    eventually("every Pod has another address", READY_TIMEOUT, async || {
        let now = addresses(plane).await;
        if before.is_disjoint(&now) { Ok(()) } else { Err((before.clone(), now)) }
    })
    .await;
    plane.until_healthy(READY_TIMEOUT).await;
    let healthy = started.elapsed();

    wait_for_progress(&load).await;
    let report = network.run(load.stop()).await.expect("the final checks succeed");
    assert_eq!(report.problems(), [""; 0], "{}", report.text());
    println!(
        "all nodes killed: revived after {revived:.1?}, healthy after {healthy:.1?}; longest read gap {:.1} s, \
         write gap {:.1} s; none of {} acknowledged writes was lost",
        report.longest_read_gap.seconds, report.longest_write_gap.seconds, report.writes.acknowledged
    );
}

/// Waits until more requests have succeeded.
async fn wait_for_progress(load: &Disruption) {
    let (before, _) = load.request_counts();
    eventually("requests succeed", PROGRESS_TIMEOUT, async || match load.request_counts() {
        (succeeded, _) if succeeded >= before + PROGRESS_REQUESTS => Ok(()),
        observations => Err(observations),
    })
    .await;
}

/// Starts clients outside the cluster, with a route to the Service through a node's kube-proxy.
async fn clients_outside(plane: &HostedPlane<'_>) -> (NetworkNamespace, Disruption) {
    let server = plane.hosted.server().trim_start_matches("https://").to_owned();
    let (service, _port) = server.rsplit_once(':').unwrap();
    let node = &plane.cluster.node_states()[0].address;
    plane.cluster.outside_exec("ip", ["route", "replace", service, "via", node]).await.unwrap();
    let network = NetworkNamespace::outside(plane.cluster);
    let settings = Settings {
        servers: vec![server],
        clients: 4,
        fresh_clients: 1,
        rate: 25.0,
        watches: 5,
        ..Settings::light(plane.hosted.kubeconfig())
    };
    let load = network.run(Disruption::start(settings)).await.expect("the load starts");
    (network, load)
}

async fn addresses(plane: &HostedPlane<'_>) -> BTreeSet<Option<String>> {
    plane.release.pods().await.into_iter().map(|pod| pod.address).collect()
}
