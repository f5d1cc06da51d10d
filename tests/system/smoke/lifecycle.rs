//! Takes one control plane through a start, a failover, the loss of an etcd member and a restart.
//! The steps share a control plane because starting one takes most of the time.

use std::collections::BTreeSet;
use std::time::Duration;

use base_process::ChildExit;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod};
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt as _};
use nix::sys::signal::Signal;
use serde_json::json;
use test_harness::{
    ChildPort, Instance, LocalPlane, START_TIMEOUT, Writer, assert_no_processes_left, client,
    create_namespace, eventually, lease_holder, send_signal,
};
use tokio::time::Instant;

/// Long enough for a leader lease to expire (15 s), which is how a failover works on a machine that
/// allows no user namespaces.
const TIMEOUT: Duration = Duration::from_secs(60);
const NAMESPACE: &str = "writes";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_control_plane_schedules_pods_and_survives_faults_and_a_restart() {
    let began = Instant::now();
    let done = |step: &str| println!("{:>5.1?}: {step}", began.elapsed());

    let mut plane = crate::smoke::start::start().await;
    let admin = client(&plane.kubeconfig()).await;
    done("started");
    schedule_pods(&admin, "after-start", Duration::from_secs(20)).await;
    done("scheduled Pods");

    tokio::join!(
        fail_over(&plane, &admin, "kube-controller-manager"),
        fail_over(&plane, &admin, "kube-scheduler")
    );
    schedule_pods(&admin, "after-failover", TIMEOUT).await;
    plane.until_ready(TIMEOUT).await;
    done("failed over both leaders");

    create_namespace(&admin, NAMESPACE).await;
    let writer = Writer::start(admin, NAMESPACE, Duration::from_millis(20));
    wipe_etcd_member(&plane, "etcd-1").await;
    let report = writer.stop_and_check().await;
    println!("{} writes acknowledged, failed: {:?}", report.acknowledged.len(), report.failed);
    done("replaced a wiped etcd member");

    assert_eq!(plane.stop().await, ChildExit::Exited(0), "{}", plane.output());
    assert_no_processes_left(&plane.state_directory(), Duration::from_secs(2)).await;
    done("stopped");
    plane.start();
    plane.until_ready(START_TIMEOUT).await;
    let admin = client(&plane.kubeconfig()).await;
    assert_config_maps_exist(&admin, &report.acknowledged).await;
    schedule_pods(&admin, "after-restart", TIMEOUT).await;
    done("restarted with all data");
}

/// Registers a node and creates a Deployment for it, both called `name`, and waits until its Pods
/// are bound. This needs a working controller manager and scheduler. `controller_timeout` bounds
/// the wait for the controller manager's first reaction.
async fn schedule_pods(client: &Client, name: &str, controller_timeout: Duration) {
    let nodes: Api<Node> = Api::all(client.clone());
    register_node(&nodes, name).await;
    eventually("the node has a Pod CIDR", controller_timeout, async || {
        let node = nodes.get(name).await.map_err(|error| error.to_string())?;
        let cidr = node.spec.and_then(|spec| spec.pod_cidr).unwrap_or_default();
        if cidr.starts_with("10.244.") { Ok(()) } else { Err(cidr) }
    })
    .await;

    let deployment: Deployment = serde_json::from_value(json!({
        "metadata": {"name": name},
        "spec": {
            "replicas": 3,
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {
                    "nodeSelector": {"kubernetes.io/hostname": name},
                    "containers": [{"name": "main", "image": "example.invalid/nothing"}]
                }
            }
        }
    }))
    .unwrap();
    Api::default_namespaced(client.clone()).create(&PostParams::default(), &deployment).await.unwrap();

    let selector = ListParams::default().labels(&format!("app={name}"));
    eventually("three Pods are bound to the node", TIMEOUT, async || {
        let pods = Api::<Pod>::default_namespaced(client.clone()).list(&selector).await;
        let bound: Vec<_> =
            pods.iter().flatten().filter_map(|pod| pod.spec.as_ref()?.node_name.clone()).collect();
        if bound == [name; 3] { Ok(()) } else { Err(bound) }
    })
    .await;
}

/// Creates a ready Node object, as a kubelet would.
async fn register_node(nodes: &Api<Node>, name: &str) {
    let node = json!({"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}});
    nodes.create(&PostParams::default(), &serde_json::from_value(node).unwrap()).await.unwrap();
    let time = "2026-01-01T00:00:00Z";
    let status = json!({"status": {
        "capacity": {"cpu": "4", "memory": "8Gi", "pods": "110"},
        "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"},
        "conditions": [{
            "type": "Ready", "status": "True", "reason": "KubeletReady", "message": "reported by a test",
            "lastHeartbeatTime": time, "lastTransitionTime": time
        }]
    }});
    nodes.patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
}

/// Kills the leader of `component` and waits until the standby has taken over.
async fn fail_over(plane: &LocalPlane, client: &Client, component: &str) {
    let (leader, standby) = eventually("one replica leads and one stands by", TIMEOUT, async || {
        let replicas = plane.instances().await?.into_iter().filter(|it| it.component == component);
        let (leaders, standbys): (Vec<_>, Vec<_>) = replicas.partition(|it| acquired_the_lease(plane, it));
        match (&leaders[..], &standbys[..]) {
            ([leader], [standby]) if leader.ready && standby.ready => Ok((leader.clone(), standby.clone())),
            _ => Err(format!("leaders: {leaders:?}, standbys: {standbys:?}")),
        }
    })
    .await;

    let old_holder = lease_holder(client, component).await.unwrap().expect("the lease is held");
    let port = ChildPort::of(&leader);
    kill_child(&leader);
    // If the port cannot be taken in time, the restarted leader may win the election again.
    let blocked_port = port.take().await;

    eventually(&format!("{component} has a new leader"), TIMEOUT, async || {
        let holder = lease_holder(client, component).await.map_err(|error| error.to_string())?;
        let changed = holder.as_ref().is_some_and(|holder| *holder != old_holder);
        if changed && (blocked_port.is_none() || acquired_the_lease(plane, &standby)) {
            Ok(())
        } else {
            Err(format!("the holder is {holder:?} and was {old_holder:?}"))
        }
    })
    .await;
}

/// Reads client-go's log line, because the lease does not identify the replica when all replicas
/// share a hostname. The line's capitalization depends on the Kubernetes version.
fn acquired_the_lease(plane: &LocalPlane, instance: &Instance) -> bool {
    let log = plane.state_directory().join("instances").join(&instance.name).join("log");
    let log = std::fs::read(log).unwrap();
    String::from_utf8_lossy(&log).to_lowercase().contains("successfully acquired lease")
}

/// Deletes a member's data and kills it. The member must rejoin as a voter automatically.
async fn wipe_etcd_member(plane: &LocalPlane, name: &str) {
    let member = plane.instance(name).await;
    let data = member.data_directory.as_ref().expect("the status has etcd's data directory");
    for entry in std::fs::read_dir(data).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            std::fs::remove_dir_all(path).unwrap();
        } else {
            std::fs::remove_file(path).unwrap();
        }
    }
    kill_child(&member);
    let rejoined = |now: &Instance| now.name == name && now.ready && now.pid != member.pid;
    plane.until("the member is a voter again", TIMEOUT, |all| all.iter().any(rejoined)).await;
    plane.until_ready(Duration::from_secs(30)).await;
}

async fn assert_config_maps_exist(client: &Client, names: &[String]) {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    let found =
        eventually("ConfigMaps can be listed", TIMEOUT, async || maps.list(&ListParams::default()).await);
    let found: BTreeSet<String> = found.await.iter().map(ConfigMap::name_any).collect();
    let lost: Vec<_> = names.iter().filter(|name| !found.contains(*name)).collect();
    assert!(lost.is_empty(), "the restart lost acknowledged writes: {lost:?}");
}

fn kill_child(instance: &Instance) {
    let pid = instance.pid.expect("the child is running");
    send_signal(pid, Signal::SIGKILL);
}
