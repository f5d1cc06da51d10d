//! With image volumes, no component runs a binary from the kubelet's directory.

use test_harness::hosted::{Release, TestNodes, with_release_on};

const PODS: usize = 7;
const MOUNT_WITH_NOEXEC: &str = "pods=/var/lib/kubelet/pods && mount --rbind $pods $pods && \
                                 mount -o remount,bind,noexec $pods";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_component_starts_from_an_image_volume() {
    let nodes = TestNodes::own("noexec", |it| it.nodes = 1).await;
    nodes.cluster.node_exec(1, "sh", ["-c", MOUNT_WITH_NOEXEC]).await.unwrap();

    let values = [&*Release::values_file("values-small.yaml"), "--set=images.supervisorDelivery=ImageVolume"];
    with_release_on(nodes, &values, PODS, async |plane, _| {
        plane.hosted.kubectl(1, &["create", "namespace", "runs"]).await.unwrap();
    })
    .await;
}
