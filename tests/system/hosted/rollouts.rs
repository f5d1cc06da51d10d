//! Measures and bounds the client disruption of routine changes and single failures.
//!
//! Covers restarts, crashes, a node drain and scaling etcd. For a comparison
//! with unsupervised Pods, run `cargo xtask bench upgrade`.

use std::time::Duration;

use base_names::Component;
use test_harness::hosted::{HostedPlane, Release, TestNodes, node_of, with_release_on};
use test_harness::{
    Load, assert_controllers_resumed, assert_leader_crash, assert_no_delays, assert_no_disruption,
    assert_no_failures, assert_planned_etcd_change, without_warnings,
};
use test_load::Report;
use tokio::time::Instant;

const HA_PODS: usize = 14;
const READY_TIMEOUT: Duration = Duration::from_secs(240);
/// The longest lease pause after a whole container is killed, as by the OOM killer. The lease is
/// released only after the kubelet restarts the container, which took 1.8 to 2.4 s. An expired
/// lease takes at least 13 s.
const MAX_PAUSE_AFTER_CONTAINER_KILL: f64 = 10.0;
/// The longest read gap after the only API server crashes. The restart delay is 0.2 s, and
/// kube-apiserver starts within 5 s. Readiness and the endpoints follow.
const MAX_GAP_WITH_ONE_SERVER: f64 = 20.0;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_do_not_disrupt_clients() {
    let nodes = TestNodes::own("changes", |_| ()).await;
    with_release_on(nodes, &[&Release::values_file("values-ha.yaml")], HA_PODS, async |plane, _| {
        Box::pin(without_warnings(plane, roll_every_component(plane))).await;
        Box::pin(kill_the_leaders(plane)).await;
        Box::pin(scale_etcd_to_one_and_back(plane)).await;
        Box::pin(one_api_server(plane)).await;
    })
    .await;
}

async fn roll_every_component(plane: &HostedPlane<'_>) {
    without_disruption(plane, "API server flag changed", 1, async || {
        plane
            .replaced(Component::KubeApiserver, READY_TIMEOUT, async || {
                plane.release.change(&["--set=apiServer.extraArgs={--v=1}"]).await;
            })
            .await;
    })
    .await;
    // The leader's supervisor evicts one member at a time and itself last, so leadership moves
    // once.
    let rolled =
        under_load(plane, "etcd rolled", 1, async || plane.roll(Component::Etcd, READY_TIMEOUT).await);
    assert_planned_etcd_change(&rolled.await);
    without_disruption(plane, "controllers rolled", 1, async || {
        plane.roll(Component::KubeControllerManager, READY_TIMEOUT).await;
        plane.roll(Component::KubeScheduler, READY_TIMEOUT).await;
    })
    .await;
}

async fn kill_the_leaders(plane: &HostedPlane<'_>) {
    let leader = plane.leader(1, Component::KubeControllerManager).await;
    without_disruption(plane, "the leading controller-manager killed", 1, async || {
        assert!(plane.kill_child(&leader).await, "the Pod has a supervised process");
    })
    .await;

    let leader = plane.leader(1, Component::KubeControllerManager).await;
    let killed =
        under_load(plane, "the leading controller-manager and its supervisor killed", 1, async || {
            plane.kill_container(&leader).await;
        });
    let killed = killed.await;
    assert_no_failures(&killed);
    let pause = killed.longest_controller_pause_without_stalls();
    assert!(pause <= MAX_PAUSE_AFTER_CONTAINER_KILL, "{}", killed.text());
    assert_controllers_resumed(&killed);

    let killed = under_load(plane, "etcd's leader killed", 1, async || {
        assert!(plane.kill_child(&plane.etcd_leader().await).await, "the Pod has a supervised process");
    });
    assert_leader_crash(&killed.await);

    // Drain a node with an API server but without the etcd leader. Other tests cover the leader.
    let leads = plane.etcd_leader().await;
    let servers = plane.pods_of(Component::KubeApiserver).await;
    let node = servers.iter().map(node_of).find(|node| *node != node_of(&leads));
    let node = node.unwrap_or_else(|| panic!("{servers:?} are all on the node of {leads:?}"));
    without_disruption(plane, "node drained", node % 3 + 1, async || {
        println!("the drain took {:.1?}", plane.drain_and_cordon(node).await);
        // The evicted etcd member cannot run on another node, so the budget must protect the
        // others.
        plane.assert_eviction_blocked(node_of(&leads), Component::Etcd).await;
        plane.uncordon(node).await;
    })
    .await;
}

/// Tests the worst case: all clients are connected to the member that is removed while it runs.
async fn scale_etcd_to_one_and_back(three_members: &HostedPlane<'_>) {
    three_members.make_etcd_leader(1).await;
    let one_member = HostedPlane { pods: HA_PODS - 2, ..*three_members };
    let scaled = under_load(&one_member, "etcd scaled from 3 to 1", 1, async || {
        one_member.release.change(&["--set=etcd.replicas=1"]).await;
    });
    assert_planned_etcd_change(&scaled.await);
    without_disruption(three_members, "etcd scaled from 1 to 3", 1, async || {
        three_members.release.change(&["--set=etcd.replicas=3"]).await;
    })
    .await;
}

/// With one API server, a rollout fails no request, and a crash causes only a short outage.
async fn one_api_server(two_servers: &HostedPlane<'_>) {
    two_servers.release.change(&["--set=apiServer.replicas=1"]).await;
    let plane = HostedPlane { pods: HA_PODS - 1, ..*two_servers };
    plane.until_healthy(READY_TIMEOUT).await;
    let rolled = under_load(&plane, "the only API server rolled", 1, async || {
        plane.roll(Component::KubeApiserver, READY_TIMEOUT).await;
    });
    assert_no_delays(&rolled.await);
    let load = Load::start(plane.cluster, 1, plane.hosted).await;
    let pods = plane.pods_of(Component::KubeApiserver).await;
    let [pod] = pods.as_slice() else { panic!("{pods:?}") };
    assert!(plane.kill_child(pod).await, "the Pod has a supervised process");
    plane.until_healthy(READY_TIMEOUT).await;
    let report = load.finish("the only API server killed").await;
    assert!(report.longest_read_gap.seconds <= MAX_GAP_WITH_ONE_SERVER, "{}", report.text());
}

/// Asserts that `change` causes no failed request and no long delay.
async fn without_disruption(plane: &HostedPlane<'_>, what: &str, node: u8, change: impl AsyncFnOnce()) {
    assert_no_disruption(&under_load(plane, what, node, change).await);
}

/// Runs load from `node` before, during and after `change`.
async fn under_load(plane: &HostedPlane<'_>, what: &str, node: u8, change: impl AsyncFnOnce()) -> Report {
    let load = Load::start(plane.cluster, node, plane.hosted).await;
    load.mark(what);
    let started = Instant::now();
    change().await;
    plane.until_healthy(READY_TIMEOUT).await;
    load.finish(&format!("{what} (healthy after {:.1?})", started.elapsed())).await
}
