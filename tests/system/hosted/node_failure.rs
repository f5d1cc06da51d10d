//! A node of the management cluster dies, or only seems to.

use std::collections::BTreeSet;
use std::time::Duration;

use base_names::Component::{self, CertificateAuthority, Etcd, Konnectivity, KubeApiserver};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use net::health::Reason;
use test_harness::hosted::node_failure::{OpenLoopClients, placement, until_monitored};
use test_harness::hosted::{
    HostedPlane, PodView, Tenant, TestNodes, Workers, node_of, with_release_on, with_workers,
};
use test_harness::{eventually, with_slow_polling};

const TIMEOUT: Duration = Duration::from_secs(360);
/// Longer than two heartbeats and the hosted cluster's grace period for nodes.
const OBSERVATION: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_node_leaves_the_services_and_its_etcd_member_returns() {
    let nodes = TestNodes::own("dead-node", |_| ()).await;
    // Both workers lose their API server. In a real cluster, too few do to start the outage guard.
    with_workers(
        &nodes,
        &[&placement(), "etcd.lostVolumeTimeout=5s,nodes.outageGuard=0s"],
        async |workers| {
            workers.join_all().await;
            let claim = format!("data-{}", pod_on(&workers.plane, Etcd, 2).await.name);
            let before = claims(workers.tenant).await;
            Box::pin(the_node_dies(workers)).await;
            Box::pin(the_member_returns(&workers.plane, workers.tenant)).await;
            let after = claims(workers.tenant).await;
            let replaced: Vec<_> = before.iter().filter(|it| !after.contains(it)).map(|it| &it.0).collect();
            assert_eq!(replaced, [&claim]);
        },
    )
    .await;
}

async fn the_node_dies(workers: &Workers<'_>) {
    let plane = &workers.plane;
    // This moves the connections of all kubelets and controllers to the node that will die.
    plane.kill_child(&pod_on(plane, KubeApiserver, 3).await).await;
    plane.until_healthy(TIMEOUT).await;
    until_monitored(plane).await;
    let before = transitions(workers).await;
    let service = (plane.hosted.server(), plane.hosted.server_name());
    let clients = OpenLoopClients::start(plane, service, &[], OBSERVATION).await;
    // The worst moment: the kubelet receives a watch event just before its next heartbeat is due.
    let due = next_heartbeat(workers).await.1 + Duration::from_secs(8);
    tokio::time::sleep(Timestamp::now().duration_until(due).try_into().unwrap_or_default()).await;
    workers.until(&["annotate", "node", "worker-1", "changed=true"]).await;
    plane.cluster.kill_node(2).await.unwrap();
    until_only_node_3_serves(workers.tenant).await;
    assert!(pod_on(plane, Etcd, 2).await.ready, "Kubernetes noticed the dead node first");
    let (last, next) = next_heartbeat(workers).await;
    println!("worker-1 sent no heartbeat for {:#}", last.duration_until(next));
    println!("{:?}", clients.finish().await);
    assert_eq!(transitions(workers).await, before);
    workers.until_add_ons_ready().await;
}

/// Waits for a heartbeat of the first worker. Returns the times of the previous one and of this one.
async fn next_heartbeat(workers: &Workers<'_>) -> (Timestamp, Timestamp) {
    let line = [
        "-n=kube-node-lease",
        "get",
        "lease/worker-1",
        "--request-timeout=5s",
        "-o=jsonpath={.spec.renewTime}",
    ];
    let read = async || workers.until(&line).await.parse::<Timestamp>().unwrap();
    let last = read().await;
    let renewed = async || Some(read().await).filter(|now| *now != last).ok_or(last);
    (last, eventually("the kubelet renews its Lease", TIMEOUT, renewed).await)
}

/// Changes if a worker stops being Ready, or a controller loses its Lease.
async fn transitions(workers: &Workers<'_>) -> [String; 2] {
    let ready = "-o=jsonpath={.items[*].status.conditions[?(@.type=='Ready')].lastTransitionTime}";
    let holders = "-o=jsonpath={.items[*].spec.holderIdentity}";
    let leases = ["-n=kube-system", "get", "leases", "kube-controller-manager", "kube-scheduler", holders];
    [workers.until(&["get", "nodes", ready]).await, workers.until(&leases).await]
}

async fn the_member_returns(plane: &HostedPlane<'_>, tenant: &Tenant) {
    // As in most clusters, the scheduler's message alone then does not prove that the Node is gone.
    plane.cluster.kubectl(["taint", "node", "node-1", "reserved:NoSchedule"]).await.unwrap();
    plane.cluster.kubectl(["delete", "node", "node-2"]).await.unwrap();
    until_waits_for_own_node(tenant, Etcd).await;
    // The machine registers as a new Node.
    plane.cluster.revive_node(2).await.unwrap();
    eventually("three members are Ready", TIMEOUT, async || {
        let members = plane.pods_of(Etcd).await;
        let ready = members.iter().filter(|pod| pod.ready).count();
        if ready == 3 { Ok(()) } else { Err(members) }
    })
    .await;
    eventually("the old member is replaced", TIMEOUT, async || {
        let signals = plane.document(&plane.etcd_leader().await).await?.signals;
        if (signals.members, signals.voters) == (Some(3), Some(3)) {
            Ok(())
        } else {
            Err(format!("{signals:?}"))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_and_drains_remove_nothing_that_is_needed() {
    // The API servers and konnectivity share one Service of this type.
    let shared = "--set=apiServer.service.type=LoadBalancer,apiServer.externalAddresses={192.0.2.1}";
    let values = ["--set", &placement(), "--set=etcd.lostVolumeTimeout=1s", shared];
    let nodes = TestNodes::own("partition", |_| ()).await;
    with_slow_polling(Box::pin(with_release_on(nodes, &values, 12, async |plane, tenant| {
        Box::pin(an_isolated_node_evicts_nothing(plane, tenant)).await;
        Box::pin(each_side_sees_the_other_dead(plane)).await;
        Box::pin(a_drained_node_keeps_its_volume(plane, tenant)).await;
        Box::pin(nothing_is_evicted_without_the_management_api(plane)).await;
    })))
    .await;
}

async fn an_isolated_node_evicts_nothing(plane: &HostedPlane<'_>, tenant: &Tenant) {
    until_monitored(plane).await;
    let working = [pod_on(plane, KubeApiserver, 3).await, pod_on(plane, Konnectivity, 3).await];
    let isolated = pod_on(plane, CertificateAuthority, 2).await;
    // A replacement would otherwise be Ready on the isolated node, which its kubelet still manages.
    plane.cluster.kubectl(["cordon", "node-2", "node-3"]).await.unwrap();
    cut_node_2(plane, "10.244.1.0/24, 10.244.3.0/24").await;
    until_reports(plane, &isolated, Reason::EvictionBlocked, "no majority").await;
    until_only_node_3_serves(tenant).await;
    assert_eq!(remaining(plane, &working).await, 2);
    plane.cluster.kubectl(["uncordon", "node-2", "node-3"]).await.unwrap();
    heal(plane).await;
}

async fn each_side_sees_the_other_dead(plane: &HostedPlane<'_>) {
    until_monitored(plane).await;
    let replicas = [plane.pods_of(KubeApiserver).await, plane.pods_of(Konnectivity).await];
    let observers = plane.pods_of(CertificateAuthority).await;
    // Without replacements, a second eviction would remove the last replica.
    plane.cluster.kubectl(["cordon", "node-2", "node-3"]).await.unwrap();
    cut_node_2(plane, "10.244.3.0/24").await;
    eventually("one replica is evicted, and the other side gives up", TIMEOUT, async || {
        let left = [remaining(plane, &replicas[0]).await, remaining(plane, &replicas[1]).await];
        assert!(!left.contains(&0), "the last replica was evicted: {left:?}");
        let mut reports = String::new();
        for observer in &observers {
            reports += &message(plane, observer, Reason::EvictionBlocked).await?;
        }
        let is_settled = left[1] == 1 && reports.matches("is not evicted").count() == 2;
        if is_settled { Ok(()) } else { Err(format!("{left:?}: {reports}")) }
    })
    .await;
    eventually("the API works", TIMEOUT, async || plane.hosted.kubectl(1, &["get", "namespaces"]).await)
        .await;
    plane.cluster.kubectl(["uncordon", "node-2", "node-3"]).await.unwrap();
    heal(plane).await;
}

async fn a_drained_node_keeps_its_volume(plane: &HostedPlane<'_>, tenant: &Tenant) {
    let (before, member) = (claims(tenant).await, pod_on(plane, Etcd, 2).await);
    plane.cluster.kubectl(["cordon", "node-2"]).await.unwrap();
    let server = pod_on(plane, KubeApiserver, 2).await;
    tenant.kubectl(&["delete", "pod", &member.name, &server.name]).await.unwrap();
    until_waits_for_own_node(tenant, KubeApiserver).await;
    until_reports(plane, &plane.etcd_leader().await, Reason::EtcdVolumeLost, "if that node will not return")
        .await;
    plane.uncordon(2).await;
    plane.until_healthy(TIMEOUT).await;
    assert_eq!(claims(tenant).await, before);
}

async fn nothing_is_evicted_without_the_management_api(plane: &HostedPlane<'_>) {
    until_monitored(plane).await;
    let (observer, survivor) =
        (pod_on(plane, CertificateAuthority, 3).await, pod_on(plane, KubeApiserver, 3).await);
    plane.cluster.stop_api_server().await.unwrap();
    plane.cluster.kill_node(2).await.unwrap();
    until_reports(plane, &observer, Reason::EvictionBlocked, "cannot evict").await;
    plane.until_pod_ready(&survivor).await;
}

/// Drops the packets from these Pod subnets. Every node still reaches the management API.
async fn cut_node_2(plane: &HostedPlane<'_>, subnets: &str) {
    let rules = format!(
        "add table ip cut; add chain ip cut pods {{ type filter hook forward priority 0; }}; \
         add rule ip cut pods ip saddr {{ {subnets} }} drop"
    );
    plane.cluster.node_exec(2, "nft", [rules]).await.unwrap();
}

async fn heal(plane: &HostedPlane<'_>) {
    plane.cluster.node_exec(2, "nft", ["delete table ip cut"]).await.unwrap();
    plane.until_healthy(TIMEOUT).await;
}

async fn pod_on(plane: &HostedPlane<'_>, component: Component, node: u8) -> PodView {
    let pods = plane.pods_of(component).await;
    let found = pods.iter().find(|pod| node_of(pod) == node);
    found.unwrap_or_else(|| panic!("no Pod is on node-{node}: {pods:?}")).clone()
}

/// Waits until the scheduler keeps a replica off the nodes of the others.
async fn until_waits_for_own_node(tenant: &Tenant, component: Component) {
    let labeled = ListParams::default().labels(&format!("app.kubernetes.io/component={component}"));
    eventually(&format!("a Pod of {component} waits for its own node"), TIMEOUT, async || {
        let pods = tenant.objects::<Pod>().list(&labeled).await.unwrap();
        let nodes: Vec<_> = pods.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.clone()).collect();
        let is_shared = nodes.iter().collect::<BTreeSet<_>>().len() < nodes.len();
        assert!(!is_shared, "replicas of {component} share a node: {nodes:?}");
        let conditions = pods.into_iter().filter_map(|pod| pod.status?.conditions).flatten();
        let messages: String = conditions.filter_map(|condition| condition.message).collect();
        if messages.contains("topology spread constraints") { Ok(()) } else { Err(messages) }
    })
    .await;
}

/// Counts the `pods` that have not been evicted.
async fn remaining(plane: &HostedPlane<'_>, pods: &[PodView]) -> usize {
    let now = plane.release.pods().await;
    now.iter().filter(|it| !it.terminating && pods.iter().any(|pod| pod.uid == it.uid)).count()
}

/// Returns the name and UID of each claim.
async fn claims(tenant: &Tenant) -> Vec<(String, String)> {
    let listed = tenant.objects::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap();
    listed.into_iter().filter_map(|claim| claim.metadata.name.zip(claim.metadata.uid)).collect()
}

/// Returns the message of the Pod's problem with this reason, or an empty one.
async fn message(plane: &HostedPlane<'_>, pod: &PodView, reason: Reason) -> Result<String, String> {
    let problems = plane.document(pod).await?.problems;
    Ok(problems.into_iter().filter(|it| it.reason == reason).map(|it| it.message).collect())
}

async fn until_reports(plane: &HostedPlane<'_>, pod: &PodView, reason: Reason, text: &str) {
    let report = eventually(&format!("{} reports {text:?}", pod.name), TIMEOUT, async || {
        let report = message(plane, pod, reason).await?;
        if report.contains(text) { Ok(report) } else { Err(report) }
    })
    .await;
    println!("{report}");
}

async fn until_only_node_3_serves(tenant: &Tenant) {
    let exposed =
        ListParams::default().labels("kubernetes.io/service-name in (demo-kube-apiserver,demo-konnectivity)");
    eventually("only node-3 is in the Services", TIMEOUT, async || {
        let slices = tenant.objects::<EndpointSlice>().list(&exposed).await.unwrap();
        let endpoints = slices.into_iter().flat_map(|slice| slice.endpoints);
        let ready: Vec<_> =
            endpoints.filter_map(|it| it.conditions?.ready?.then_some(it.node_name?)).collect();
        if ready.len() >= 2 && ready.iter().all(|node| node == "node-3") { Ok(()) } else { Err(ready) }
    })
    .await;
}
