//! One load balancer carries the API and konnectivity. It is a fake: the test assigns a node's
//! address, which kube-proxy then serves.

use crate::hosted::PUBLIC_LOAD_BALANCER;
use management_cluster::{HOSTED_API, ManagementCluster};
use serde_json::json;
use test_harness::hosted::gateway::{CURL, NFTABLES, SmallCluster};
use test_harness::hosted::{Tenant, TestNodes};
use test_harness::with_slow_polling;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_load_balancer_carries_the_api_and_the_tunnel() {
    let nodes = TestNodes::shared(1).await;
    with_slow_polling(Box::pin(run(&nodes.cluster))).await;
    nodes.finish().await;
}

async fn run(management: &ManagementCluster) {
    let tenant = Tenant::new(&management.kubeconfig(), "tenant").await;
    let values = [NFTABLES, PUBLIC_LOAD_BALANCER];
    let cluster = SmallCluster::install(management, tenant, &values).await;
    let kubectl = async |line: &str| {
        management.kubectl(line.split(' ').chain(["--namespace=tenant"])).await.unwrap().output
    };
    let balancers = kubectl("get services --field-selector=spec.type=LoadBalancer --output=name").await;
    assert_eq!(balancers.trim(), "service/demo-kube-apiserver");
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": HOSTED_API.ip()}]}}});
    kubectl(&format!("patch service demo-kube-apiserver --subresource=status --patch={status}")).await;

    let worker = cluster.start_worker(1).await;
    worker.join(&cluster.join_command().await).await.unwrap();
    cluster.run_pod(&worker).await;
    // The command travels through the tunnel, and its request through the API's port.
    cluster.in_pod(&worker, &format!("{CURL} https://kubernetes.default/api")).await;

    let slices = kubectl(
        "get endpointslices --selector=kubernetes.io/service-name=demo-kube-apiserver --no-headers \
         --output=custom-columns=:.ports[*].name,:.endpoints[*].targetRef.name",
    );
    let slices = slices.await;
    assert_eq!(slices.lines().count(), 2, "{slices}");
    for slice in slices.lines() {
        assert_eq!(slice.contains("agent"), slice.contains("konnectivity"), "{slices}");
        assert_eq!(slice.contains("https"), slice.contains("kube-apiserver"), "{slices}");
    }
}
