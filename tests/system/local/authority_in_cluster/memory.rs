//! The certificate-authority reads only the objects of its own release.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use pki_certificates::UPDATES_PATH;
use serde_json::{Value, json};
use test_harness::{LocalPlane, SMALLEST, eventually};

use super::TIMEOUT;
use super::authority::Authority;
use super::tenancy::{AUDIENCE, Tenancy};

/// The Services and the `EndpointSlices` each add up to 20 MB.
const FOREIGN_OBJECTS: usize = 80;
const ANNOTATION_BYTES: usize = 250_000;
/// Less than half of either kind, and more than two starts differ by.
const MAX_GROWTH_KIBIBYTES: u64 = 8 * 1024;
const KONNECTIVITY: &str = "--set=advertise.konnectivity.service=demo-konnectivity";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_does_not_depend_on_the_objects_of_others() {
    let plane = LocalPlane::ready(&SMALLEST).await;
    let tenancy = Tenancy::new(&plane).await;
    tenancy.grant("demo").await;
    allow_listing_services(&tenancy).await;
    tenancy.create::<EndpointSlice>(slice("demo-etcd-peers", "etcd", "")).await;
    let konnectivity = json!({
        "metadata": { "name": "demo-konnectivity" },
        "spec": { "type": "LoadBalancer", "ports": [{ "port": 8132 }] },
    });
    tenancy.create::<Service>(konnectivity).await;
    let alone = peak_of_a_start(&tenancy, "203.0.113.1").await;

    // A parent chart gives its objects the label of the same release.
    let padding = "x".repeat(ANNOTATION_BYTES);
    for number in 0..FOREIGN_OBJECTS {
        let name = format!("shop-{number}");
        let slice = slice(&name, "shop", &padding);
        let service = json!({ "metadata": slice["metadata"], "spec": { "clusterIP": "None" } });
        tenancy.create::<Service>(service).await;
        tenancy.create::<EndpointSlice>(slice).await;
    }
    let crowded = peak_of_a_start(&tenancy, "203.0.113.2").await;

    println!("peak memory: {alone} KiB alone, and {crowded} KiB next to the objects of others");
    assert!(crowded <= alone + MAX_GROWTH_KIBIBYTES, "{alone} KiB grew to {crowded} KiB");
}

/// A custom chart may grant more than ours, so the Role must not be what limits the memory.
async fn allow_listing_services(tenancy: &Tenancy) {
    let rule = json!({ "apiGroups": [""], "resources": ["services"], "verbs": ["get", "list", "watch"] });
    tenancy.create::<Role>(json!({ "metadata": { "name": "services" }, "rules": [rule] })).await;

    let binding = json!({
        "metadata": { "name": "services" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "services" },
        "subjects": [{ "kind": "ServiceAccount", "name": "demo-certificate-authority", "namespace": "tenants" }],
    });
    tenancy.create::<RoleBinding>(binding).await;
}

/// The EndpointSlice of a headless Service with the release's label.
fn slice(service: &str, component: &str, padding: &str) -> Value {
    let labels = json!({
        "kubernetes.io/service-name": service,
        "service.kubernetes.io/headless": "",
        "app.kubernetes.io/instance": "demo",
        "app.kubernetes.io/component": component,
    });
    json!({
        "metadata": { "name": service, "labels": labels, "annotations": { "padding": padding } },
        "addressType": "IPv4",
        "endpoints": [{ "addresses": ["10.244.0.7"] }],
    })
}

/// Starts a certificate-authority, and returns its peak memory once its watches have delivered.
async fn peak_of_a_start(tenancy: &Tenancy, address: &str) -> u64 {
    let authority = tenancy.authority(0, &[KONNECTIVITY]).await;
    authority.until("ready", |document| document.ready).await;

    until_served(&authority, UPDATES_PATH, "", "demo-etcd-peers.tenants.svc").await;
    for (service, profile) in
        [("demo-kube-apiserver", "apiserver-serving"), ("demo-konnectivity", "konnectivity-agent-serving")]
    {
        tenancy.set_load_balancer(service, address).await;
        let pod = tenancy.pod(&format!("{service}-0"), service).await;
        let token = tenancy.token(&pod, AUDIENCE).await;
        until_served(&authority, &format!("/v1/certificates/{profile}"), &token, address).await;
    }

    let peak = authority.peak_kibibytes();
    authority.stop().await;
    peak
}

async fn until_served(authority: &Authority, path: &str, token: &str, wanted: &str) {
    eventually(&format!("{path} has {wanted}"), TIMEOUT, async || {
        let (_, body) = authority.get(path, token).await;
        if body.contains(wanted) { Ok(()) } else { Err(body) }
    })
    .await;
}
