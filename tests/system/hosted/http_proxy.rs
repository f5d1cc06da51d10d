//! A control plane works although every container has `HTTPS_PROXY`, as on many corporate platforms.

use serde_json::json;
use test_harness::hosted::{Release, TestNodes, with_release_on};

/// values-small.yaml, with two more etcd members.
const PODS: usize = 7 + 2;
const COMPONENTS: [&str; 7] = [
    "etcd",
    "apiServer",
    "controllerManager",
    "scheduler",
    "konnectivity",
    "certificateAuthority",
    "clusterBootstrap",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 2 minutes"]
async fn internal_traffic_ignores_an_unreachable_proxy() {
    let environment = json!([
        {"name": "HTTPS_PROXY", "value": "http://127.0.0.1:1"},
        {"name": "HTTP_PROXY", "value": "http://127.0.0.1:1"},
        {"name": "NO_PROXY", "value": "localhost,127.0.0.1,.cluster.local,10.0.0.0/8"},
    ]);
    let proxies = COMPONENTS.map(|component| format!("--set-json={component}.extraEnv={environment}"));
    let small = Release::values_file("values-small.yaml");
    let mut values = vec![small.as_str(), "--set=etcd.replicas=3"];
    values.extend(proxies.iter().map(String::as_str));
    with_release_on(TestNodes::shared(3).await, &values, PODS, async |plane, _| {
        let reported = plane.release.test().await;
        assert!(reported.succeeded, "helm test: {}{}", reported.output, reported.errors);
    })
    .await;
}
