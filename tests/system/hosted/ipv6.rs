//! Control planes work in a management cluster whose nodes, Pods and Services have only IPv6.

use std::time::Duration;

use management_cluster::Family;
use test_harness::hosted::{Helm, HostedApi, Release, Tenant, TestNodes, helm_binary};

const TIMEOUT: Duration = Duration::from_secs(300);
/// The Pods of values-small.yaml.
const PODS: usize = 7;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_default_subnets_and_ipv6_subnets_work() {
    let nodes = TestNodes::own("ipv6", |it| (it.nodes, it.family) = (1, Family::V6)).await;
    let small = Release::values_file("values-small.yaml");
    // The second release also has etcd peers, and a supervisor in front of its API server.
    let all_ipv6 = [
        &*small,
        "--set=network.serviceSubnets={fd01::/108},network.podSubnets={fd02::/56}",
        "--set=etcd.replicas=3,etcd.pod.spreadOverNodes=None,hibernation.after=1h",
    ];
    for (namespace, values, pods) in [("plain", &[&*small][..], PODS), ("ipv6", &all_ipv6[..], PODS + 2)] {
        let tenant = Tenant::new(&nodes.cluster.kubeconfig(), namespace).await;
        let helm = Helm::new(helm_binary(), tenant.kubeconfig());
        let release = Release::new(&tenant, &helm, "demo", values);
        release.install().await;
        release.until_ready(pods, TIMEOUT).await;
        release.wait().await.unwrap();
        let tested = release.test().await;
        assert!(tested.succeeded, "helm test: {}{}", tested.output, tested.errors);

        let addresses = tenant.kubectl(&["get", "pods", "--output=jsonpath={..podIPs}"]).await.unwrap();
        assert!(addresses.contains("fd00::") && !addresses.contains('.'), "{addresses}");
        let hosted = HostedApi::new(&nodes.cluster, &tenant, &release, TIMEOUT).await;
        let family = ["get", "endpointslice/kubernetes", "--output=jsonpath={.addressType}"];
        assert_eq!(hosted.kubectl(1, &family).await.unwrap(), "IPv6");
    }
    nodes.cluster.down().await.unwrap();
}
