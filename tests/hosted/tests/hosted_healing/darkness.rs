//! All nodes are killed at once and revived, while clients work and check: nothing acknowledged is lost, and every Pod comes back
//! with another address. Refuses clients on nodes, as all other tests have them: they would be gone, too.

use std::collections::BTreeSet;
use std::time::Duration;

use hosted_tests::{NodeNetwork, Scene};
use test_harness::eventually;
use test_load::{Disruption, Settings};
use tokio::time::Instant;

use crate::READY_LIMIT;

/// Successes before and after that show that clients are at work: a third of them are writes.
const AT_WORK: u64 = 100;
/// Clients give up a silent connection after 8 s and a request after 10 s.
const AT_WORK_LIMIT: Duration = Duration::from_secs(60);

pub(crate) async fn all_nodes_die(scene: &Scene<'_>) {
    let (network, load) = clients_outside(scene).await;
    are_at_work(&load).await;
    let before = addresses(scene).await;
    load.mark("all nodes killed");
    for node in 1..=3 {
        scene.cluster.kill_node(node).await.unwrap();
    }
    let began = Instant::now();
    let revive = |node| scene.cluster.revive_node(node);
    tokio::try_join!(revive(1), revive(2), revive(3)).unwrap();
    let revived = began.elapsed();
    eventually("every Pod has another address", READY_LIMIT, async || {
        let now = addresses(scene).await;
        if before.is_disjoint(&now) { Ok(()) } else { Err((before.clone(), now)) }
    })
    .await;
    scene.until_whole(READY_LIMIT).await;
    let whole = began.elapsed();
    are_at_work(&load).await;
    let report = network.run(load.stop()).await.expect("what happened is checked");
    assert_eq!(report.broken_promises(), [""; 0], "{}", report.text());
    println!(
        "all nodes killed: revived after {revived:.1?}, whole after {whole:.1?}; longest gap of reads {:.1} s, of writes {:.1} s; \
         none of {} acknowledged writes is lost",
        report.longest_gap_of_reads.seconds, report.longest_gap_of_writes.seconds, report.writes.acknowledged
    );
}

/// Waits until more requests have succeeded.
async fn are_at_work(load: &Disruption) {
    let (before, _) = load.so_far();
    eventually("requests succeed", AT_WORK_LIMIT, async || match load.so_far() {
        (succeeded, _) if succeeded >= before + AT_WORK => Ok(()),
        so_far => Err(so_far),
    })
    .await;
}

/// Clients behind a router that leads to the control plane's Service by way of a node, whose kube-proxy does the rest.
async fn clients_outside(scene: &Scene<'_>) -> (NodeNetwork, Disruption) {
    let server = scene.hosted.server().trim_start_matches("https://").to_owned();
    let (service, _port) = server.rsplit_once(':').unwrap();
    let node = &scene.cluster.node_states()[0].address;
    scene.cluster.outside_exec("ip", ["route", "replace", service, "via", node]).await.unwrap();
    let network = NodeNetwork::outside(scene.cluster);
    let settings = Settings {
        servers: vec![server],
        clients: 4,
        fresh_clients: 1,
        rate: 25.0,
        watches: 5,
        ..Settings::light(scene.hosted.kubeconfig())
    };
    let load = network.run(Disruption::start(settings)).await.expect("the load begins");
    (network, load)
}

async fn addresses(scene: &Scene<'_>) -> BTreeSet<Option<String>> {
    scene.release.pods().await.into_iter().map(|pod| pod.address).collect()
}
