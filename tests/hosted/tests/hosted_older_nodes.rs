//! The chart as it is, with the newest Kubernetes hosted, in management clusters of every older minor version that it allows: kubelets,
//! kube-proxies, API servers and controllers of that version. Installed, replaced, moved and uninstalled while clients work.
#![allow(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

use std::time::Duration;

use base_names::Component;
use hosted_tests::{
    COMPONENTS, Load, Release, Scene, Stage, leadership_moved, node_of, older_clusters, on_stage,
};
use management_cluster::ComponentVersions;
use test_harness::eventually;
use tokio::time::Instant;

const HIGHLY_AVAILABLE: usize = 12;
const LIMIT: Duration = Duration::from_secs(240);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes four minutes for each version; cargo xtask test --step hosted-faults"]
async fn every_older_cluster_that_the_chart_allows_hosts_a_control_plane() {
    for cluster in older_clusters() {
        let version = ComponentVersions::of(&cluster.0).await.unwrap().kubernetes;
        println!("[in a management cluster of Kubernetes {version}]");
        let stage = Stage::of_version("older", cluster).await;
        let told =
            stage.cluster.kubectl(["get", "nodes", "-o=jsonpath={.items[*].status.nodeInfo.kubeletVersion}"]);
        let told = told.await.unwrap().output;
        assert_eq!(told, [format!("v{version}").as_str(); 3].join(" "));
        let values = [&*Release::values_file("values-ha.yaml"), "--set=test.timeoutSeconds=20"];
        on_stage(stage, &values, HIGHLY_AVAILABLE, async |scene, _| Box::pin(works(scene)).await).await;
    }
}

async fn works(scene: &Scene<'_>) {
    for pod in scene.release.pods().await {
        assert_eq!(pod.restarts, 0, "a fresh install restarts nothing: {pod:?}");
    }
    let told = scene.release.test().await;
    assert!(told.succeeded, "helm test: {}{}", told.output, told.errors);
    its_test_misses_schedulers(scene).await;

    // Each Pod with a supervisor is replaced for it, and the new ones have a kind of volume that old nodes may not know.
    let load = Load::start(scene.cluster, 1, scene.hosted).await;
    let began = Instant::now();
    let mut before = scene.release.pods().await;
    before.retain(|pod| COMPONENTS.iter().any(|one| one.has_child() && pod.component == one.name()));
    scene.release.change(&["--set=images.supervisors=ImageVolume"]).await;
    eventually("every supervised Pod is another", LIMIT, async || {
        let mut left = scene.release.pods().await;
        left.retain(|pod| before.iter().any(|old| old.uid == pod.uid));
        if left.is_empty() { Ok(()) } else { Err(left) }
    })
    .await;
    scene.until_whole(LIMIT).await;
    let what = format!("supervisors from image volumes (after {:.1?})", began.elapsed());
    leadership_moved(&load.end(&what).await, 1);

    let leads = node_of(&scene.etcd_leader().await);
    let load = Load::start(scene.cluster, leads % 3 + 1, scene.hosted).await;
    scene.drain(leads).await;
    scene.until_whole(LIMIT).await;
    leadership_moved(&load.end("the node of etcd's leader drained").await, 1);
    scene.release.uninstall().await;
}

/// The lease of those that were there tells nothing of it.
async fn its_test_misses_schedulers(scene: &Scene<'_>) {
    let deployment = format!("deployment/{}", scene.release.objects().component(Component::KubeScheduler));
    let namespace = format!("--namespace={}", scene.release.namespace());
    let scaled = async |replicas: &str| {
        scene.cluster.kubectl(["scale", &deployment, replicas, &namespace]).await.unwrap();
    };
    scaled("--replicas=0").await;
    eventually("no scheduler is left", LIMIT, async || {
        let left = scene.pods_of(Component::KubeScheduler).await;
        if left.is_empty() { Ok(()) } else { Err(left) }
    })
    .await;
    let told = scene.release.test().await;
    assert!(!told.succeeded, "helm test passes without schedulers: {}", told.output);
    scaled("--replicas=2").await;
    scene.until_whole(LIMIT).await;
}
