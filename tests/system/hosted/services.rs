//! Tests external access through a NodePort and a load balancer, and the cloud controller manager.
//!
//! The release is managed with Helm 3. Both clusters use upstream's fake cloud provider.

pub(crate) mod cloud;

use std::io::Write as _;
use std::time::Duration;

use crate::hosted::PUBLIC_LOAD_BALANCER;
use base_names::Component;
use k8s_openapi::api::core::v1::Service;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use test_harness::hosted::{
    Helm, HostedApi, HostedPlane, Location, Release, Tenant, TestNodes, chart, helm_3_binary,
};
use test_harness::{Health, Status, eventually};
use tokio::time::Instant;

/// One Pod per component, and two cloud controller managers.
const PODS: usize = 7 + 2;
const TIMEOUT: Duration = Duration::from_secs(240);
/// Supervisors check their certificate names every minute. The rest covers Pod restarts on two
/// CPUs.
const ADDRESS_CHANGE_TIMEOUT: Duration = Duration::from_secs(150);
const NODE_PORT: u16 = 30_643;
/// The address that the fake cloud assigns (tests/support/upstream/cloud-controller-manager-fake),
/// a replacement address, and an address that is in no certificate.
pub(super) const BALANCER: &str = "203.0.113.10";
const NEXT_BALANCER: &str = "203.0.113.20";
const UNKNOWN_ADDRESS: &str = "203.0.113.99";
/// The range of these addresses (TEST-NET-3).
const BALANCERS: &str = "203.0.113.0/24";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 5 minutes"]
async fn external_clients_follow_the_service_address() {
    let nodes = TestNodes::own("services", |it| (it.nodes, it.cloud) = (2, true)).await;
    let versions = management_cluster::ComponentVersions::of(&test_harness::components()).await.unwrap();
    let node = nodes.cluster.node_states()[0].address.clone();
    // Route the load balancer addresses to a node, whose kube-proxy handles them.
    let route = ["route", "replace", BALANCERS, "via", &node];
    nodes.cluster.outside_exec("ip", route).await.unwrap();
    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "tenant").await;
    let helm = Helm::new(helm_3_binary(), tenant.kubeconfig());
    let [node_port, load_balancer, cloud_values] =
        [node_port(&node), load_balancer(), cloud::cloud_values(&versions.kubernetes)]
            .map(|values| file(&values));
    let [node_port, load_balancer, cloud_values] =
        [&node_port, &load_balancer, &cloud_values].map(|file| format!("--values={}", file.path().display()));
    let small = Release::values_file("values-small.yaml");
    let release = Release::new(&tenant, &helm, "demo", &[&small, &cloud_values, &node_port]);
    release.install().await;
    let hosted = HostedApi::new(&nodes.cluster, &tenant, &release, TIMEOUT).await;
    let plane = HostedPlane { cluster: &nodes.cluster, release: &release, hosted: &hosted, pods: PODS };
    plane.until_healthy(TIMEOUT).await;
    check_address(&plane, &tenant, "behind a NodePort", &node, NODE_PORT).await;
    unknown_names_are_rejected(&hosted).await;

    Box::pin(cloud::check_failover(&plane)).await;

    release.upgrade(&chart(), &[&load_balancer]).await;
    check_address(&plane, &tenant, "behind a load balancer from now on", BALANCER, 6443).await;
    plane.until_healthy(TIMEOUT).await;
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": NEXT_BALANCER}]}}});
    let service = release.objects().component(Component::KubeApiserver);
    let services = tenant.objects::<Service>();
    services.patch_status(&service, &PatchParams::default(), &Patch::Merge(&status)).await.unwrap();
    check_address(&plane, &tenant, "with another address", NEXT_BALANCER, 6443).await;

    release.roll_back().await;
    check_address(&plane, &tenant, "behind the NodePort again", &node, NODE_PORT).await;
    plane.until_healthy(TIMEOUT).await;
    for pod in release.pods().await {
        assert_eq!(pod.restarts, 0, "{pod:?}");
    }
    release.uninstall().await;
    nodes.cluster.down().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_install_waits_for_neither_its_dns_record_nor_its_cluster_object() {
    const NAME: &str = "api.example.test";
    let nodes = TestNodes::own("record", |it| (it.nodes, it.cloud) = (1, true)).await;
    let (fake, own) = (file(&fake_cluster_definition()), chart().join("cluster-api-crd.yaml"));
    for path in [fake.path(), own.as_path()] {
        nodes.cluster.kubectl(["apply", "--filename", path.to_str().unwrap()]).await.unwrap();
    }
    nodes.cluster.kubectl(["wait", "crds", "--all", "--for=condition=Established"]).await.unwrap();
    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "tenant").await;
    let helm = Helm::new(helm_3_binary(), tenant.kubeconfig());
    let small = Release::values_file("values-small.yaml");
    let address = format!("{PUBLIC_LOAD_BALANCER},apiServer.externalAddresses={{{NAME}}}");
    let values = [&small, &address, "--set=clusterAPI.enabled=true", "--atomic", "--timeout=240s"];
    let release = Release::new(&tenant, &helm, "demo", &values);
    release.install().await;
    release.wait().await.unwrap();
    let tested = release.test().await;
    assert!(tested.succeeded, "{}{}", tested.output, tested.errors);

    let status = eventually("the status names what is missing", TIMEOUT, async || {
        let status = Status::of(&release, tenant.kubeconfig()).await;
        let is_named = [NAME, "Cluster demo does not exist"].iter().all(|it| status.output.contains(it));
        if is_named { Ok(status) } else { Err(status.output) }
    })
    .await;
    assert_eq!((status.code, status.verdict.health), (0, Health::Ready), "{}", status.output);
    assert!(status.verdict.problems.iter().any(|it| it.message.contains(NAME)), "{}", status.output);
    let hosted = HostedApi::new(&nodes.cluster, &tenant, &release, TIMEOUT).await;
    assert_eq!(hosted.kubeconfig_server(), format!("https://{NAME}:6443"));
    until_endpoint(&hosted, BALANCER, 6443).await;
    nodes.finish().await;
}

/// Waits until the kubeconfig has this address. The certificate must already include it, clients
/// must reach it, and the hosted `kubernetes` Service must point to it.
async fn check_address(plane: &HostedPlane<'_>, tenant: &Tenant, what: &str, host: &str, port: u16) {
    let (hosted, started) = (plane.hosted, Instant::now());
    let server = format!("https://{host}:{port}");
    eventually(&format!("the kubeconfig names {server}"), ADDRESS_CHANGE_TIMEOUT, async || {
        hosted.refresh_kubeconfig(tenant, plane.release).await;
        let reported = hosted.kubeconfig_server();
        if reported == server { Ok(()) } else { Err(reported) }
    })
    .await;
    let took = started.elapsed();

    let as_that = format!("--tls-server-name={host}");
    let carried = hosted.kubectl(1, &[&as_that, "get", "--raw=/readyz"]).await;
    assert!(carried.is_ok(), "{what}: the kubeconfig was ahead of the certificate: {carried:?}");

    for location in [Location::Outside, Location::Node(1), Location::Node(2)] {
        eventually(&format!("a client reaches {server} from {location:?}"), TIMEOUT, async || {
            hosted.kubectl_direct(location, &["get", "--raw=/readyz"]).await
        })
        .await;
    }
    println!(
        "{what}: the kubeconfig named {server} after {took:.1?}, clients reached it after {:.1?}",
        started.elapsed()
    );

    until_endpoint(hosted, host, port).await;
}

async fn until_endpoint(hosted: &HostedApi<'_>, host: &str, port: u16) {
    let line = [
        "--namespace=default",
        "get",
        "endpointslice",
        "kubernetes",
        "--output=jsonpath={.endpoints[*].addresses[*]}:{.ports[0].port}",
    ];
    eventually("the kubernetes EndpointSlice has the address", TIMEOUT, async || {
        let reported = hosted.kubectl(1, &line).await?;
        if reported == format!("{host}:{port}") { Ok(()) } else { Err(reported) }
    })
    .await;
}

/// Proves that kubectl verifies the certificate, by using a name that is not in it.
async fn unknown_names_are_rejected(hosted: &HostedApi<'_>) {
    let unrelated = format!("--tls-server-name={UNKNOWN_ADDRESS}");
    let rejected = hosted.kubectl_direct(Location::Outside, &[&unrelated, "get", "--raw=/readyz"]).await;
    let why = rejected.expect_err("the certificate is not valid for this name");
    assert!(why.contains("x509") && why.contains(UNKNOWN_ADDRESS), "{why}");
}

/// Stands in for the CRD of Cluster API.
fn fake_cluster_definition() -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "clusters.cluster.x-k8s.io"},
        "spec": {
            "group": "cluster.x-k8s.io", "scope": "Namespaced", "names": {"kind": "Cluster", "plural": "clusters"},
            "versions": [{"name": "v1beta2", "served": true, "storage": true, "schema": schema}],
        },
    })
}

fn node_port(node: &str) -> Value {
    json!({"apiServer": {"service": {"type": "NodePort", "nodePort": NODE_PORT}, "externalAddresses": [node]}})
}

fn load_balancer() -> Value {
    let service = json!({"type": "LoadBalancer", "loadBalancerSourceRanges": ["0.0.0.0/0"], "nodePort": 0});
    json!({"apiServer": {"service": service, "externalAddresses": []}})
}

/// Writes a values file.
fn file(values: &Value) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::with_suffix(".json").unwrap();
    file.write_all(values.to_string().as_bytes()).unwrap();
    file
}
