//! A cloud controller manager, twice: one leads and gives Services their addresses; when it ends, its twin does.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

#[path = "failover/twins.rs"]
mod twins;

use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use kube::Client;
use kube::api::{Api, PostParams};
use serde_json::json;
use test_harness::{ControlPlane, Instance, SMALLEST, client, eventually};
use tokio::time::Instant;
use twins::{FAILOVER_LIMIT, Twins, WAYS, Way};

const COMPONENT: &str = "cloud-controller-manager";
/// What upstream's fake cloud gives to every load balancer (tests/support/upstream/cloud-controller-manager-fake).
const ADDRESS: &str = "203.0.113.10";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_get_their_addresses_also_after_leaders_ended() {
    let plane = ControlPlane::ready_with_cloud(&SMALLEST).await;
    let sizes = |instances: &[Instance], component: &str| {
        instances.iter().filter(|instance| instance.component == component).count()
    };
    let instances = plane.status().await.unwrap();
    for component in ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"] {
        assert_eq!(sizes(&instances, component), 1, "{instances:#?}");
    }
    assert_eq!(sizes(&instances, COMPONENT), 2, "{instances:#?}");

    let client = client(&plane.kubeconfig()).await;
    let mut twins = Twins::of(COMPONENT, &plane, &client);
    gets_its_address(&client, "before").await;
    for way in WAYS {
        let failovers = twins.fail_over(way, 1).await;
        println!("failover of {COMPONENT}, {way:?}: {failovers}");
        assert!(failovers.slowest() <= FAILOVER_LIMIT, "{way:?}: {failovers:?}");
    }
    let asked_at = Instant::now();
    gets_its_address(&client, "after").await;
    println!("a Service had its address {:?} after that", asked_at.elapsed());
    twins.replace_the_standby(Way::ChildKilled).await;
    twins.assert_nobody_else_lost_it();
}

/// Creates a Service of type `LoadBalancer` and waits for its address.
async fn gets_its_address(client: &Client, name: &str) {
    let services: Api<Service> = Api::default_namespaced(client.clone());
    let service: Service = serde_json::from_value(json!({
        "metadata": {"name": name},
        "spec": {"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"port": 80}]}
    }))
    .unwrap();
    services.create(&PostParams::default(), &service).await.unwrap();
    eventually(&format!("Service {name} has its address"), Duration::from_secs(30), async || {
        let status = services.get(name).await.map_err(|error| error.to_string())?.status;
        let balancer = status.and_then(|status| status.load_balancer);
        let given = balancer.and_then(|balancer| balancer.ingress).unwrap_or_default();
        if given.iter().any(|ingress| ingress.ip.as_deref() == Some(ADDRESS)) {
            Ok(())
        } else {
            Err(format!("{given:?}"))
        }
    })
    .await;
}
