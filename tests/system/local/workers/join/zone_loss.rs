//! Most or all nodes stop sending heartbeats. The kubelets and the load balancer are fakes.

use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use test_harness::{Instance, LocalPlane, SMALLEST, client, eventually, send_signal, with_slow_polling};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout};

use super::objects::{create, get, patch, until_field};
use super::{ADDRESS, NETWORK, TIMEOUT, in_own_network};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const PODS: &str = "/api/v1/namespaces/default/pods";
const ZONE: [&str; 2] = ["a-1", "a-2"];
const SURVIVOR: &str = "b-1";
const LOAD_BALANCER_PORT: u16 = 7443;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubernetes_alone_handles_dead_nodes_and_a_cut_in_their_network() {
    if !in_own_network().await {
        return;
    }
    let plane = LocalPlane::ready(&[&SMALLEST[..], &NETWORK].concat()).await;
    let admin = &client(&plane.kubeconfig()).await;
    let all = &[ZONE[0], ZONE[1], SURVIVOR];

    let (zone, survivor) = start_nodes(admin).await;
    drop(zone);
    until_kubernetes_has_decided(admin, &ZONE, 1).await;
    assert_new_pods_avoid_the_zone(admin).await;

    let zone = fake_kubelets(admin, &ZONE);
    report_ready(admin, &ZONE).await;
    drop((zone, survivor));
    until_kubernetes_has_decided(admin, all, 0).await;

    let _kubelets = fake_kubelets(admin, all);
    report_ready(admin, all).await;
    for node in all {
        until_field(admin, &format!("/api/v1/nodes/{node}"), "/spec/taints", Value::Null).await;
        assert_eq!(get(admin, &format!("{PODS}/{node}")).await["metadata"]["deletionTimestamp"], Value::Null);
    }
}

/// Sends the last heartbeat of the `silent` nodes, and waits until only `left` Pods serve. Fails if anything
/// writes to their Leases meanwhile.
async fn until_kubernetes_has_decided(admin: &Client, silent: &[&str], left: usize) {
    let versions = async || {
        let leases = join_all(silent.iter().map(async |node| get(admin, &format!("{LEASES}/{node}")).await));
        leases.await.iter().map(|lease| lease["metadata"]["resourceVersion"].clone()).collect::<Vec<_>>()
    };
    heartbeat(admin, silent).await;
    let (before, lost) = (versions().await, Instant::now());

    with_slow_polling(until_ready_endpoints(admin, left)).await;
    println!("the Pods of {silent:?} left their Service after {:.0?}", lost.elapsed());
    assert_eq!(versions().await, before);
}

/// Does what kubelets do when they have reconnected, and waits until all Pods serve.
async fn report_ready(admin: &Client, nodes: &[&str]) {
    let status = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    heartbeat(admin, nodes).await;
    for node in nodes {
        patch(admin, &format!("/api/v1/nodes/{node}/status"), status.clone()).await;
        patch(admin, &format!("{PODS}/{node}/status"), status.clone()).await;
    }
    until_ready_endpoints(admin, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_open_connection_does_not_end_the_guard_while_the_address_is_broken() {
    if !in_own_network().await {
        return;
    }
    let load_balancer = TcpListener::bind((ADDRESS, LOAD_BALANCER_PORT)).await.unwrap();
    let address = format!("--set=nodes.joinAddress={ADDRESS}:{LOAD_BALANCER_PORT}");
    let plane = LocalPlane::ready(&[&SMALLEST[..], &NETWORK, &[&address]].concat()).await;
    let admin = &client(&plane.kubeconfig()).await;
    let ((zone, _survivor), ()) = tokio::join!(start_nodes(admin), forward_once(load_balancer, plane.port()));

    // As in an upgrade that breaks the load balancer, a new process never sees the address work.
    let record = "/metadata/annotations/pilothouse.io~1reached-addresses";
    until_field(
        admin,
        "/api/v1/namespaces/kube-node-lease",
        record,
        format!("{ADDRESS}:{LOAD_BALANCER_PORT}"),
    )
    .await;
    let before = plane.instance("cluster-bootstrap-0").await;
    send_signal(before.supervisor_pid.unwrap(), Signal::SIGTERM);
    let is_new =
        |it: &Instance| it.name == before.name && it.supervisor_pid != before.supervisor_pid && it.ready;
    plane.until("cluster-bootstrap is replaced", TIMEOUT, |all| all.iter().any(is_new)).await;

    drop(zone);
    // Without the guard, the Nodes would be unready by then.
    with_slow_polling(eventually("the zone has been guarded for a minute", 2 * TIMEOUT, async || {
        let outage = plane.instance("cluster-bootstrap-0").await.signals.node_outage;
        outage
            .filter(|outage| outage.guarded == 2 && (20 * 60..=29 * 60).contains(&outage.seconds_left))
            .ok_or(outage)
    }))
    .await;
    assert_eq!(ready_endpoints(admin).await, 3);
    assert_new_pods_avoid_the_zone(admin).await;

    let _zone = fake_kubelets(admin, &ZONE);
    for node in ZONE {
        until_field(admin, &format!("/api/v1/nodes/{node}"), "/spec/taints", Value::Null).await;
    }
}

/// Forwards the guard's first probe to the API server, and then closes the port.
async fn forward_once(listener: TcpListener, port: u16) {
    let (mut probe, _) = timeout(TIMEOUT, listener.accept()).await.expect("the guard probes").unwrap();
    let mut server = TcpStream::connect((ADDRESS, port)).await.unwrap();
    drop(timeout(TIMEOUT, tokio::io::copy_bidirectional(&mut probe, &mut server)).await.unwrap());
}

/// Creates three Nodes, each with one Pod of a Service. Returns the kubelets of the zone and the survivor.
async fn start_nodes(admin: &Client) -> (JoinSet<()>, JoinSet<()>) {
    until_field(admin, "/api/v1/namespaces/default/serviceaccounts/default", "/kind", "ServiceAccount").await;
    let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80}]});
    create(admin, "/api/v1/namespaces/default/services", json!({"metadata": {"name": "web"}, "spec": spec}))
        .await;

    let ready = json!([{"type": "Ready", "status": "True"}]);
    for (index, name) in ZONE.into_iter().chain([SURVIVOR]).enumerate() {
        let labels =
            json!({"topology.kubernetes.io/zone": name.split('-').next(), "kubernetes.io/hostname": name});
        let status = json!({"conditions": ready, "capacity": {"pods": "110", "cpu": "4", "memory": "8Gi"}});
        create(
            admin,
            "/api/v1/nodes",
            json!({"metadata": {"name": name, "labels": labels}, "status": status}),
        )
        .await;

        // The node controller ignores all renewals of a Lease that it first saw without a `renewTime`.
        let lease = json!({"renewTime": MicroTime(Timestamp::now()), "leaseDurationSeconds": 40});
        create(admin, LEASES, json!({"metadata": {"name": name}, "spec": lease})).await;

        create_pod(admin, name, Some(name)).await;
        let status = json!({"phase": "Running", "podIP": format!("10.244.{index}.2"), "conditions": ready});
        patch(admin, &format!("{PODS}/{name}/status"), json!({"status": status})).await;
    }

    let kubelets = (fake_kubelets(admin, &ZONE), fake_kubelets(admin, &[SURVIVOR]));
    until_ready_endpoints(admin, 3).await;
    kubelets
}

/// Sends heartbeats until the result is dropped.
fn fake_kubelets(admin: &Client, nodes: &'static [&str]) -> JoinSet<()> {
    let (admin, mut tasks) = (admin.clone(), JoinSet::new());
    tasks.spawn(async move {
        let mut ticks = interval(Duration::from_secs(10));
        loop {
            ticks.tick().await;
            heartbeat(&admin, nodes).await;
        }
    });
    tasks
}

async fn heartbeat(admin: &Client, nodes: &[&str]) {
    for node in nodes {
        patch(
            admin,
            &format!("{LEASES}/{node}"),
            json!({"spec": {"renewTime": MicroTime(Timestamp::now())}}),
        )
        .await;
    }
}

async fn create_pod(admin: &Client, name: &str, node: Option<&str>) {
    let spec = json!({"nodeName": node, "containers": [{"name": "web", "image": "web"}]});
    create(admin, PODS, json!({"metadata": {"name": name, "labels": {"app": "web"}}, "spec": spec})).await;
}

async fn assert_new_pods_avoid_the_zone(admin: &Client) {
    for name in (0..9).map(|number| format!("new-{number}")) {
        create_pod(admin, &name, None).await;
        until_field(admin, &format!("{PODS}/{name}"), "/spec/nodeName", SURVIVOR).await;
    }
}

async fn ready_endpoints(admin: &Client) -> usize {
    let slices = get(admin, "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices").await;
    let slices = slices["items"].as_array().into_iter().flatten();
    let endpoints = slices.filter_map(|slice| slice["endpoints"].as_array()).flatten();
    endpoints
        .filter(|endpoint| endpoint["nodeName"].is_string() && endpoint["conditions"]["ready"] == true)
        .count()
}

async fn until_ready_endpoints(admin: &Client, expected: usize) {
    eventually(&format!("the Service has {expected} ready Pods"), 2 * TIMEOUT, async || {
        let found = ready_endpoints(admin).await;
        if found == expected { Ok(()) } else { Err(found) }
    })
    .await;
}
