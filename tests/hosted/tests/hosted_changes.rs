//! Changes of which no client may notice anything: another minor version, half of it, and back where that is refused; new Pods of API
//! servers, controllers and etcd; a controller killed, alone and with its supervisor; a node taken out of service. Etcd's leader killed;
//! etcd scaled to one and back. What a crash costs where there is one API server only, which must be noticed, but not for long. The long
//! table beside plain Pods is made by `cargo xtask bench disruption`.
#![allow(
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

use std::time::Duration;

use base_names::Component;
use hosted_tests::{
    Load, Release, Scene, Stage, Upgrade, kubernetes_version, leader_killed, leadership_moved, nobody_waited,
    node_of, nothing_failed, nothing_noticed, on_stage,
};
use test_load::Report;
use tokio::time::Instant;

const HIGHLY_AVAILABLE: usize = 12;
const READY_LIMIT: Duration = Duration::from_secs(240);
/// Seconds without a renewal where nobody is left to hand the lease on until the kubelet has started the container again, as when the
/// kernel kills a whole group for want of memory: 1.8 to 2.4 were measured. A lease that runs out takes 13 and more.
const LONGEST_PAUSE_OF_A_CONTAINER: f64 = 10.0;
/// The pause after a crash of an only one is 0.2 s; kube-apiserver starts within 5 s, and readiness and endpoints follow.
const LONGEST_GAP_OF_ONE: f64 = 20.0;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_notices_that_api_servers_and_controllers_are_upgraded_and_replaced() {
    let (stage, versions) = Stage::to_upgrade("changes").await;
    let [.., older, newer] = versions.as_slice() else { panic!("there is nothing to upgrade: {versions:?}") };
    let values = [&Release::values_file("values-ha.yaml"), &*kubernetes_version(older)];
    on_stage(stage, &values, HIGHLY_AVAILABLE, async |scene, tenant| {
        let upgrade = Upgrade { scene, tenant, older, newer };
        upgrade.recorded(older).await;
        Box::pin(upgrade.is_half_done_and_undone()).await;
        Box::pin(upgrade.is_done()).await;
        Box::pin(upgrade.is_not_undone()).await;
        Box::pin(all_is_replaced(scene)).await;
        Box::pin(one_member_of_etcd_and_back(scene)).await;
        Box::pin(one_api_server(scene)).await;
    })
    .await;
}

async fn all_is_replaced(scene: &Scene<'_>) {
    unnoticed(scene, "another setting of API servers", 1, async || {
        scene
            .replaced(Component::KubeApiserver, READY_LIMIT, async || {
                scene.release.change(&["--set=apiServer.extraArgs={--v=1}"]).await;
            })
            .await;
    })
    .await;
    // By the supervisor beside its leader, through evictions: one member after the other, so that leadership moves once.
    let rolled = changed(scene, "etcd rolled", 1, async || scene.roll(Component::Etcd, READY_LIMIT).await);
    leadership_moved(&rolled.await, 1);
    unnoticed(scene, "controllers rolled", 1, async || {
        scene.roll(Component::KubeControllerManager, READY_LIMIT).await;
        scene.roll(Component::KubeScheduler, READY_LIMIT).await;
    })
    .await;
    let leader = scene.leader(1, Component::KubeControllerManager).await;
    unnoticed(scene, "the leading controller-manager killed", 1, async || {
        assert!(scene.kill_child(&leader).await, "it had a child");
    })
    .await;
    let leader = scene.leader(1, Component::KubeControllerManager).await;
    let killed = changed(scene, "the leading controller-manager and its supervisor killed", 1, async || {
        scene.kill_container(&leader).await;
    });
    let killed = killed.await;
    nothing_failed(&killed);
    let pause = killed.longest_controller_pause_without_standstills();
    assert!(pause <= LONGEST_PAUSE_OF_A_CONTAINER, "{}", killed.text());
    let killed = changed(scene, "etcd's leader killed", 1, async || {
        assert!(scene.kill_child(&scene.etcd_leader().await).await, "it had a child");
    });
    leader_killed(&killed.await);
    // Where an API server is and no leader of etcd: that one's going is measured elsewhere, it cannot go unnoticed.
    let leads = scene.etcd_leader().await;
    let servers = scene.pods_of(Component::KubeApiserver).await;
    let node = servers.iter().map(node_of).find(|node| *node != node_of(&leads));
    let node = node.unwrap_or_else(|| panic!("{servers:?} are all beside {leads:?}"));
    unnoticed(scene, "node drained", node % 3 + 1, async || {
        println!("the drain took {:.1?}", scene.take_out(node).await);
        // It took a member of etcd along, which can be nowhere else: no other may go, least of all the leader.
        scene.budget_refuses(node_of(&leads), Component::Etcd).await;
        scene.give_back(node).await;
    })
    .await;
}

/// The worst way down: the member that would be the last to go, and so be removed while it runs, has all clients.
async fn one_member_of_etcd_and_back(of_three: &Scene<'_>) {
    of_three.let_lead(1).await;
    let of_one = Scene { pods: HIGHLY_AVAILABLE - 2, ..*of_three };
    let scaled = changed(&of_one, "etcd scaled from 3 to 1", 1, async || {
        of_one.release.change(&["--set=etcd.replicas=1"]).await;
    });
    leadership_moved(&scaled.await, 1);
    unnoticed(of_three, "etcd scaled from 1 to 3", 1, async || {
        of_three.release.change(&["--set=etcd.replicas=3"]).await;
    })
    .await;
}

/// With one replica nothing is lost while it is replaced; killed, it is missed for as long as another process takes to start.
async fn one_api_server(of_two: &Scene<'_>) {
    of_two.release.change(&["--set=apiServer.replicas=1"]).await;
    let scene = Scene { pods: HIGHLY_AVAILABLE - 1, ..*of_two };
    scene.until_whole(READY_LIMIT).await;
    let rolled = changed(&scene, "the only API server rolled", 1, async || {
        scene.roll(Component::KubeApiserver, READY_LIMIT).await;
    });
    nobody_waited(&rolled.await);
    let load = Load::start(scene.cluster, 1, scene.hosted).await;
    let pods = scene.pods_of(Component::KubeApiserver).await;
    let [pod] = pods.as_slice() else { panic!("{pods:?}") };
    assert!(scene.kill_child(pod).await, "it had a child");
    scene.until_whole(READY_LIMIT).await;
    let report = load.end("the only API server killed").await;
    assert!(report.longest_gap_of_reads.seconds <= LONGEST_GAP_OF_ONE, "{}", report.text());
}

/// Not one request may fail, and nobody may wait.
async fn unnoticed(scene: &Scene<'_>, what: &str, node: u8, change: impl AsyncFnOnce()) {
    nothing_noticed(&changed(scene, what, node, change).await);
}

/// Load from a node before, while and after a change.
async fn changed(scene: &Scene<'_>, what: &str, node: u8, change: impl AsyncFnOnce()) -> Report {
    let load = Load::start(scene.cluster, node, scene.hosted).await;
    load.mark(what);
    let began = Instant::now();
    change().await;
    scene.until_whole(READY_LIMIT).await;
    load.end(&format!("{what} (whole after {:.1?})", began.elapsed())).await
}
