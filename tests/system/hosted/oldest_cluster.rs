//! Hosts the newest Kubernetes version on the oldest management cluster that the chart accepts.

use std::time::Duration;

use base_names::Component;
use test_harness::hosted::{Release, TestNodes, node_options, with_release_on};

const PODS: usize = 9;
const TIMEOUT: Duration = Duration::from_secs(240);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: needs Kubernetes 1.33"]
async fn kubernetes_1_33_hosts_a_control_plane() {
    let nodes = TestNodes::own("oldest", node_options::oldest_kubernetes).await;
    let kubelet = ["get", "node/node-1", "-o=jsonpath={.status.nodeInfo.kubeletVersion}"];
    let kubelet = nodes.cluster.kubectl(kubelet).await.unwrap().output;
    assert!(kubelet.starts_with("v1.33."), "{kubelet}");
    let values = [
        &*Release::values_file("values-small.yaml"),
        "--set=etcd.replicas=3,podDisruptionBudgets=true,readinessProbePeriodSeconds=1",
    ];
    with_release_on(nodes, &values, PODS, async |plane, _| {
        let error = plane.release.upgrade_rejected(&["--set=images.supervisorDelivery=ImageVolume"]).await;
        assert!(error.contains("the management cluster has v1.33."), "{error}");

        // This rollout depends on the StatefulSet's status, on evictions and on the disruption budget.
        Box::pin(plane.roll(Component::Etcd, TIMEOUT)).await;
        plane.release.wait().await.unwrap();
        let tested = plane.release.test().await;
        assert!(tested.succeeded, "helm test: {}{}", tested.output, tested.errors);
        plane.release.uninstall().await;
    })
    .await;
}
