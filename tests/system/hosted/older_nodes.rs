//! Hosts the newest Kubernetes version on management clusters of every older supported version.
//!
//! The test installs, updates, drains and uninstalls the release.

use std::time::Duration;

use base_names::Component;
use management_cluster::ComponentVersions;
use test_harness::hosted::{HostedPlane, Release, TestNodes, node_of, older_clusters, with_release_on};
use test_harness::{Load, assert_planned_etcd_change, eventually};
use tokio::time::Instant;

const HA_PODS: usize = 14;
const TIMEOUT: Duration = Duration::from_secs(240);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 8 minutes"]
async fn every_supported_older_cluster_hosts_a_control_plane() {
    for cluster in older_clusters() {
        let version = ComponentVersions::of(&cluster.0).await.unwrap().kubernetes;
        println!("[in a management cluster of Kubernetes {version}]");
        let nodes = TestNodes::own("older", |it| {
            (it.binaries.components, it.binaries.node_tools) = cluster;
            it.extra_components = vec![test_harness::components()];
        })
        .await;
        let reported =
            nodes.cluster.kubectl(["get", "nodes", "-o=jsonpath={.items[*].status.nodeInfo.kubeletVersion}"]);
        let reported = reported.await.unwrap().output;
        assert_eq!(reported, [format!("v{version}").as_str(); 3].join(" "));
        let values = [&*Release::values_file("values-ha.yaml"), "--set=test.stepTimeout=20s"];
        with_release_on(nodes, &values, HA_PODS, async |plane, _| Box::pin(works(plane)).await).await;
    }
}

async fn works(plane: &HostedPlane<'_>) {
    for pod in plane.release.pods().await {
        assert_eq!(pod.restarts, 0, "a fresh install must not restart a container: {pod:?}");
    }
    let reported = plane.release.test().await;
    assert!(reported.succeeded, "helm test: {}{}", reported.output, reported.errors);
    helm_test_fails_without_schedulers(plane).await;

    // This replaces every supervised Pod, and uses a volume type that old nodes might not support.
    let load = Load::start(plane.cluster, 1, plane.hosted).await;
    let started = Instant::now();
    let mut before = plane.release.pods().await;
    before.retain(|pod| Component::ALL.iter().any(|one| one.has_child() && pod.component == one.name()));
    plane.release.change(&["--set=images.supervisorDelivery=ImageVolume"]).await;
    eventually("every supervised Pod is replaced", TIMEOUT, async || {
        let mut left = plane.release.pods().await;
        left.retain(|pod| before.iter().any(|old| old.uid == pod.uid));
        if left.is_empty() { Ok(()) } else { Err(left) }
    })
    .await;
    plane.until_healthy(TIMEOUT).await;
    let what = format!("supervisors from image volumes (after {:.1?})", started.elapsed());
    assert_planned_etcd_change(&load.finish(&what).await);

    let leads = node_of(&plane.etcd_leader().await);
    let load = Load::start(plane.cluster, leads % 3 + 1, plane.hosted).await;
    plane.drain(leads).await;
    plane.until_healthy(TIMEOUT).await;
    assert_planned_etcd_change(&load.finish("the node of etcd's leader drained").await);
    plane.release.uninstall().await;
}

/// Checks that `helm test` fails without schedulers, although their old lease still exists.
async fn helm_test_fails_without_schedulers(plane: &HostedPlane<'_>) {
    let deployment = format!("deployment/{}", plane.release.objects().component(Component::KubeScheduler));
    let namespace = format!("--namespace={}", plane.release.namespace());
    let scaled = async |replicas: &str| {
        plane.cluster.kubectl(["scale", &deployment, replicas, &namespace]).await.unwrap();
    };
    scaled("--replicas=0").await;
    eventually("no scheduler is left", TIMEOUT, async || {
        let left = plane.pods_of(Component::KubeScheduler).await;
        if left.is_empty() { Ok(()) } else { Err(left) }
    })
    .await;
    let reported = plane.release.test().await;
    assert!(!reported.succeeded, "helm test passes without schedulers: {}", reported.output);
    scaled("--replicas=2").await;
    plane.until_healthy(TIMEOUT).await;
}
