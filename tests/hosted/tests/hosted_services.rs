//! How clients outside reach a control plane behind a NodePort and behind a load balancer, and a cloud controller manager in the
//! chart's own slot; installed, upgraded, rolled back and uninstalled by Helm 3. The cloud is upstream's fake one, in the
//! management cluster as in the hosted one; kubelets and kube-proxies are real.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

#[path = "hosted_services/cloud.rs"]
mod cloud;

use std::io::Write as _;
use std::time::Duration;

use base_names::Component;
use hosted_tests::{Helm, Hosted, Place, Release, Scene, Stage, Tenant, chart, helm_3_binary};
use k8s_openapi::api::core::v1::Service;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use test_harness::eventually;
use tokio::time::Instant;

/// One of each, and two cloud controller managers.
const PODS: usize = 6 + 2;
const LIMIT: Duration = Duration::from_secs(240);
/// Supervisors ask every minute what their certificates should hold; the rest is for pods that are replaced and two processors.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(150);
const NODE_PORT: u16 = 30_643;
/// What the fake cloud gives to every load balancer (tests/support/upstream/cloud-controller-manager-fake), another one, and one
/// that no certificate carries.
const BALANCER: &str = "203.0.113.10";
const NEXT_BALANCER: &str = "203.0.113.20";
const STRANGER: &str = "203.0.113.99";
/// All of them (TEST-NET-3).
const BALANCERS: &str = "203.0.113.0/24";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes five minutes; cargo xtask test --step hosted-faults"]
async fn clients_outside_follow_the_address_of_the_service() {
    let (stage, versions) = Stage::with_cloud("services").await;
    let node = stage.cluster.node_states()[0].address.clone();
    // A router that leads to the load balancers; behind it is any node, whose kube-proxy knows their addresses.
    let route = ["route", "replace", BALANCERS, "via", &node];
    stage.cluster.outside_exec("ip", route).await.unwrap();
    let tenant = Tenant::new(&stage.cluster.kubeconfig(), "tenant").await;
    let helm = Helm::new(helm_3_binary(), tenant.kubeconfig());
    let [node_port, load_balancer, slot] =
        [node_port(&node), load_balancer(), cloud::slot(&versions.kubernetes)].map(|values| file(&values));
    let [node_port, load_balancer, slot] =
        [&node_port, &load_balancer, &slot].map(|file| format!("--values={}", file.path().display()));
    let small = Release::values_file("values-small.yaml");
    let release = Release::new(&tenant, &helm, "demo", &[&small, &slot, &node_port]);
    release.install().await;
    let hosted = Hosted::new(&stage.cluster, &tenant, &release, LIMIT).await;
    let scene = Scene { cluster: &stage.cluster, release: &release, hosted: &hosted, pods: PODS };
    scene.until_whole(LIMIT).await;
    leads_to(&scene, &tenant, "behind a NodePort", &node, NODE_PORT).await;
    strangers_are_refused(&hosted).await;

    Box::pin(cloud::it_leads_and_is_replaced(&scene)).await;

    release.upgrade(&chart(), &[&load_balancer]).await;
    leads_to(&scene, &tenant, "behind a load balancer from now on", BALANCER, 6443).await;
    scene.until_whole(LIMIT).await;
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": NEXT_BALANCER}]}}});
    let service = release.objects().component(Component::KubeApiserver);
    let services = tenant.objects::<Service>();
    services.patch_status(&service, &PatchParams::default(), &Patch::Merge(&status)).await.unwrap();
    leads_to(&scene, &tenant, "with another address", NEXT_BALANCER, 6443).await;

    release.roll_back().await;
    leads_to(&scene, &tenant, "behind the NodePort again", &node, NODE_PORT).await;
    scene.until_whole(LIMIT).await;
    for pod in release.pods().await {
        assert_eq!(pod.restarts, 0, "{pod:?}");
    }
    release.uninstall().await;
    stage.cluster.down().await.unwrap();
}

/// Waits until the kubeconfig names this address. In that moment certificates carry it already, and clients reach it with
/// nothing else. So do Pods in the hosted cluster that ask for `kubernetes`.
async fn leads_to(scene: &Scene<'_>, tenant: &Tenant, what: &str, host: &str, port: u16) {
    let (hosted, began) = (scene.hosted, Instant::now());
    let server = format!("https://{host}:{port}");
    eventually(&format!("the kubeconfig names {server}"), FOLLOWS_WITHIN, async || {
        hosted.fetch_again(tenant, scene.release).await;
        let told = hosted.told_server();
        if told == server { Ok(()) } else { Err(told) }
    })
    .await;
    let took = began.elapsed();
    let as_that = format!("--tls-server-name={host}");
    let carried = hosted.kubectl(1, &[&as_that, "get", "--raw=/readyz"]).await;
    assert!(carried.is_ok(), "{what}: the kubeconfig was ahead of the certificate: {carried:?}");
    for place in [Place::Outside, Place::Node(1), Place::Node(2)] {
        eventually(&format!("a client reaches {server} from {place:?}"), LIMIT, async || {
            hosted.kubectl_as_told(place, &["get", "--raw=/readyz"]).await
        })
        .await;
    }
    println!(
        "{what}: the kubeconfig named {server} after {took:.1?}, clients reached it after {:.1?}",
        began.elapsed()
    );
    let line = [
        "--namespace=default",
        "get",
        "endpointslice",
        "kubernetes",
        "--output=jsonpath={.endpoints[*].addresses[*]}:{.ports[0].port}",
    ];
    eventually("Pods are told the same", LIMIT, async || {
        let told = hosted.kubectl(1, &line).await?;
        if told == format!("{host}:{port}") { Ok(()) } else { Err(told) }
    })
    .await;
}

/// What kubectl accepts it verified.
async fn strangers_are_refused(hosted: &Hosted<'_>) {
    let stranger = format!("--tls-server-name={STRANGER}");
    let refused = hosted.kubectl_as_told(Place::Outside, &[&stranger, "get", "--raw=/readyz"]).await;
    let why = refused.expect_err("the certificate is not good for everybody");
    assert!(why.contains("x509") && why.contains(STRANGER), "{why}");
}

fn node_port(node: &str) -> Value {
    json!({"apiServer": {"service": {"type": "NodePort", "nodePort": NODE_PORT}, "externalAddresses": [node]}})
}

fn load_balancer() -> Value {
    json!({"apiServer": {"service": {"type": "LoadBalancer", "nodePort": 0}, "externalAddresses": []}})
}

/// A file with values for helm.
fn file(values: &Value) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::with_suffix(".json").unwrap();
    file.write_all(values.to_string().as_bytes()).unwrap();
    file
}
