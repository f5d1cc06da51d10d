//! A cloud controller manager in the chart's slot, twice: one leads and gives Services of the hosted cluster their addresses;
//! when it dies, another one does.

use std::time::Duration;

use base_names::Component;
use hosted_tests::{Hosted, NodeNetwork, Scene};
use management_cluster::CLOUD_CONTROLLER_MANAGER;
use serde_json::{Value, json};
use test_harness::{LeaseHistory, eventually};
use tokio::time::Instant;

const COMPONENT: Component = Component::CloudControllerManager;
/// Upstream's own answer is 15 s and more, the lease's duration; two processors run two nodes and two control planes.
const FAILOVER_LIMIT: Duration = Duration::from_secs(5);
const LIMIT: Duration = Duration::from_secs(60);

/// The values by which a release has it.
pub(crate) fn slot(kubernetes: &str) -> Value {
    json!({"cloudControllerManager": {
        "enabled": true,
        "replicas": 2,
        "image": {"repository": CLOUD_CONTROLLER_MANAGER, "tag": format!("v{kubernetes}")},
        "command": "/bin/cloud-controller-manager",
        "extraArgs": ["--cloud-provider=fake"],
    }})
}

/// The leader is killed; whoever is first leads: its twin, or what its supervisor starts in its place.
pub(crate) async fn it_leads_and_is_replaced(scene: &Scene<'_>) {
    let network = NodeNetwork::enter(scene.cluster, 1);
    let configuration = scene.hosted.configuration().await;
    let following = async move {
        let client = kube::Client::try_from(configuration).expect("a client");
        LeaseHistory::follow(client, COMPONENT.name())
    };
    let history = network.run(following).await;
    let leader = scene.leader(1, COMPONENT).await;
    gets_its_address(scene.hosted, "before").await;
    let holder = eventually("the lease is seen", LIMIT, async || {
        let holder = history.holder();
        if holder.starts_with(&format!("{}_", leader.name)) { Ok(holder) } else { Err(holder) }
    })
    .await;
    let killed_at = Instant::now();
    let victim = scene.kill_upstream(&leader);
    let next = eventually("another one leads", LIMIT, async || {
        let held = history.held().into_iter();
        let mut after = held.filter(|held| held.at > killed_at && !held.holder.is_empty());
        after.find(|held| held.holder != holder).ok_or_else(|| history.held())
    })
    .await;
    let took = next.at - killed_at;
    gets_its_address(scene.hosted, "after").await;
    println!(
        "process {victim}, the leading {COMPONENT}, killed: {} leads after {took:.1?}; the next Service had its address after {:.1?}",
        next.holder,
        killed_at.elapsed()
    );
    assert!(took <= FAILOVER_LIMIT, "{took:?}: {:#?}", history.held());
    scene.until_whole(LIMIT).await;
}

/// Creates a Service of type `LoadBalancer` in the hosted cluster and waits for its address.
async fn gets_its_address(hosted: &Hosted<'_>, name: &str) {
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
    eventually(&format!("Service {name} has its address"), LIMIT, async || {
        let given = hosted.kubectl(1, &line).await?;
        if given == crate::BALANCER { Ok(()) } else { Err(given) }
    })
    .await;
}
