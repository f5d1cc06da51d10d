//! Supervisors and etcd find new Pods without DNS (`docs/design/management-cluster.md#address-hints`).

use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::node::v1::RuntimeClass;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use serde_json::json;
use test_harness::hosted::{HostedPlane, Release, Tenant, TestNodes, with_release_on};
use test_harness::{Load, assert_planned_etcd_change, client, eventually, without_warnings};

const PODS: usize = 14;
const TIMEOUT: Duration = Duration::from_secs(240);

/// DNS never learns of a new Pod during this test.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_pod_is_replaced_behind_a_dns_cache_of_an_hour() {
    let nodes = TestNodes::own("hints", |it| it.dns_cache_seconds = 3600).await;
    with_release_on(nodes, &[], PODS, async |plane, _| {
        let load = Load::start(plane.cluster, 1, plane.hosted).await;
        plane.release.change(&["--set=pods.annotations.replaced=once"]).await;
        without_warnings(plane, plane.release.wait()).await.unwrap();
        let report = load.finish("every Pod replaced").await;
        assert_planned_etcd_change(&report);

        // No member and no API server has a correct address from DNS or from an open connection.
        plane.force_delete(Component::Etcd).await;
        plane.release.wait().await.unwrap();
        plane.hosted.kubectl(1, &["create", "namespace", "after"]).await.unwrap();
    })
    .await;
}

/// With a runtime class, the members have no hosts file, and the test nodes cache DNS for 30 s.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_is_replaced_with_dns_alone_under_a_runtime_class() {
    let nodes = TestNodes::own("class", |_| ()).await;
    let classes: Api<RuntimeClass> = Api::all(client(&nodes.cluster.kubeconfig()).await);
    let class = json!({"metadata": {"name": "sandbox"}, "handler": "runc"});
    classes.create(&PostParams::default(), &serde_json::from_value(class).unwrap()).await.unwrap();

    let small = Release::values_file("values-small.yaml");
    let values = [&small, "--set=pods.runtimeClassName=sandbox,etcd.replicas=3,konnectivity.enabled=false"];
    with_release_on(nodes, &values, 8, async |plane, tenant| {
        let pods = tenant.objects::<Pod>().list(&ListParams::default()).await.unwrap();
        assert!(!json!(pods.items).to_string().contains("subPath"), "a Pod mounts a subPath");

        let load = Load::start(plane.cluster, 1, plane.hosted).await;
        let rollout = async {
            plane.roll(Component::Etcd, TIMEOUT).await;
            plane.release.wait().await.unwrap();
        };
        without_warnings(plane, rollout).await;
        assert_planned_etcd_change(&load.finish("etcd replaced with DNS alone").await);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_or_missing_hints_fail_no_request() {
    with_release_on(TestNodes::shared(3).await, &[], PODS, async |plane, tenant| {
        let load = Load::start(plane.cluster, 1, plane.hosted).await;
        with_wrong_addresses(plane, tenant).await;

        // The certificate authority does not see the endpoints of a Service without this label.
        tenant.kubectl(&["label", "services", "--all", "app.kubernetes.io/instance-"]).await.unwrap();
        plane.roll(Component::Etcd, TIMEOUT).await;
        plane.release.wait().await.unwrap();
        assert_planned_etcd_change(&load.finish("wrong and missing hints").await);
    })
    .await;
}

/// Lists an unused address and an API server as etcd members, and the reverse, until both were rejected.
async fn with_wrong_addresses(plane: &HostedPlane<'_>, tenant: &Tenant) {
    let slices: Api<EndpointSlice> = Api::namespaced(tenant.administrator().clone(), tenant.namespace());
    for (service, wrong, client, detail) in [
        ("demo-etcd-peers", Component::KubeApiserver, Component::KubeApiserver, "etcdMembers"),
        ("demo-kube-apiserver-addresses", Component::Etcd, Component::KubeScheduler, "apiServers"),
    ] {
        let addresses = ["10.244.1.250".to_owned(), plane.pods_of(wrong).await[0].address.clone().unwrap()];
        let labels = json!({
            "kubernetes.io/service-name": service,
            "service.kubernetes.io/headless": "",
            "app.kubernetes.io/instance": "demo",
            "app.kubernetes.io/component": "etcd",
        });
        let endpoints = addresses.each_ref().map(|it| json!({"addresses": [it]}));
        let slice = json!({"metadata": {"name": "wrong", "labels": labels}, "addressType": "IPv4", "endpoints": endpoints});
        slices.create(&PostParams::default(), &serde_json::from_value(slice).unwrap()).await.unwrap();

        let client = plane.pods_of(client).await.remove(0);
        eventually("the proxy has rejected both addresses", TIMEOUT, async || {
            let backends = plane.document(&client).await?.details.remove(detail).unwrap_or_default();
            let is_rejected = |address: &String| {
                let state = backends.split("; ").find(|it| it.starts_with(&format!("{address}:")));
                state.is_some_and(|it| it.contains("is not serving") || it.contains("is unresponsive"))
            };
            if addresses.iter().all(is_rejected) { Ok(()) } else { Err(backends) }
        })
        .await;

        slices.delete("wrong", &DeleteParams::default()).await.unwrap();
    }
}
