//! Tests two cloud controller manager replicas: address assignment and leader failover.

use std::time::Duration;

use base_names::Component;
use management_cluster::CLOUD_CONTROLLER_MANAGER;
use serde_json::{Value, json};
use test_harness::hosted::{HostedApi, HostedPlane};
use test_harness::{LeaseHistory, NetworkNamespace, eventually};
use tokio::time::Instant;

const COMPONENT: Component = Component::CloudControllerManager;
/// Without a supervisor, failover takes at least 15 s. The bound allows for two busy CPUs.
const MAX_FAILOVER: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the values that enable the cloud controller manager.
pub(crate) fn cloud_values(kubernetes: &str) -> Value {
    json!({"cloudControllerManager": {
        "enabled": true,
        "replicas": 2,
        "image": {"repository": CLOUD_CONTROLLER_MANAGER, "tag": format!("v{kubernetes}")},
        "command": "/bin/cloud-controller-manager",
        "extraArgs": ["--cloud-provider=fake"],
    }})
}

/// Kills the leader. Either the standby or the restarted process must take over.
pub(crate) async fn check_failover(plane: &HostedPlane<'_>) {
    let network = NetworkNamespace::enter(plane.cluster, 1);
    let configuration = plane.hosted.configuration().await;
    let following = async move {
        let client = kube::Client::try_from(configuration).expect("a client");
        LeaseHistory::follow(client, COMPONENT.name())
    };
    let history = network.run(following).await;

    let leader = plane.leader(1, COMPONENT).await;
    gets_its_address(plane.hosted, "before").await;
    let holder = eventually("the lease is seen", TIMEOUT, async || {
        let holder = history.holder();
        if holder.starts_with(&format!("{}_", leader.name)) { Ok(holder) } else { Err(holder) }
    })
    .await;

    let killed_at = Instant::now();
    let victim = plane.kill_upstream(&leader);
    let next = eventually("a new leader holds the lease", TIMEOUT, async || {
        let held = history.terms().into_iter();
        let mut after = held.filter(|held| held.at > killed_at && !held.holder.is_empty());
        after.find(|held| held.holder != holder).ok_or_else(|| history.terms())
    })
    .await;
    let took = next.at - killed_at;

    gets_its_address(plane.hosted, "after").await;
    println!(
        "process {victim}, the leading {COMPONENT}, killed: {} leads after {took:.1?}; the next Service had its address after {:.1?}",
        next.holder,
        killed_at.elapsed()
    );
    assert!(took <= MAX_FAILOVER, "{took:?}: {:#?}", history.terms());

    plane.until_healthy(TIMEOUT).await;
}

/// Creates a Service of type `LoadBalancer` in the hosted cluster and waits for its address.
async fn gets_its_address(hosted: &HostedApi<'_>, name: &str) {
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"port": 80}]},
    });
    hosted.apply(1, &service).await;
    let line = [
        "--namespace=default",
        "get",
        "service",
        name,
        "--output=jsonpath={.status.loadBalancer.ingress[*].ip}",
    ];
    eventually(&format!("Service {name} has its address"), TIMEOUT, async || {
        let given = hosted.kubectl(1, &line).await?;
        if given == super::BALANCER { Ok(()) } else { Err(given) }
    })
    .await;
}
