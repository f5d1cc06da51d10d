//! A cloud controller manager with upstream's fake provider initializes workers, as the node guide describes.

use management_cluster::{ComponentVersions, ManagementCluster, Worker, values_for_workers};
use serde_json::json;
use test_harness::hosted::{Helm, Release, WORKER_TIMEOUT, Workers, helm_binary, with_workers_of};
use test_harness::{components, eventually};

use super::installations::new_tenant;
use crate::hosted::services::cloud::cloud_values;

const FLAG: &str = "--cloud-provider=external";
const TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";
const KUBEADM_FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";

pub(super) async fn initialize_nodes(cluster: &ManagementCluster) {
    let tenant = new_tenant(cluster).await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let versions = ComponentVersions::of(&components()).await.unwrap();
    let cloud = &cloud_values(&versions.kubernetes)["cloudControllerManager"];
    let values = [
        &*Release::values_file("values-small.yaml"),
        &format!("--set={}", values_for_workers().join(",")),
        &format!("--set-json=cloudControllerManager={cloud}"),
        // The controller logs the targets of load balancers at this level.
        "--set=cloudControllerManager.replicas=1,cloudControllerManager.extraArgs={--cloud-provider=fake,--v=2}",
    ];
    let release = Release::new(&tenant, &helm, "demo", &values);
    Box::pin(with_workers_of(cluster, &tenant, &release, async |workers| {
        Box::pin(join_by_the_printed_command(workers, &workers.machines[0])).await;
        Box::pin(initialize_an_earlier_node(workers, &workers.machines[1])).await;
        workers.until_add_ons_ready().await;
        Box::pin(turn_the_controller_off(workers, &workers.machines[0])).await;
    }))
    .await;
}

async fn join_by_the_printed_command(workers: &Workers<'_>, worker: &Worker) {
    workers.until(&["create", "service", "loadbalancer", "web", "--tcp=80"]).await;
    workers.until(&["wait", "service/web", "--for=jsonpath={.status.loadBalancer.ingress}"]).await;
    shell(worker, "echo KUBELET_EXTRA_ARGS=--node-labels=own=flag >/etc/default/kubelet").await;
    worker.join(&workers.join_command().await).await.unwrap();
    until_initialized(workers, worker).await;
    assert_eq!(field(workers, worker, "metadata.labels.own").await, "flag");
    let target = format!("load balancer default/web with 1 nodes: [{}]", worker.name());
    eventually("the load balancer has its target", WORKER_TIMEOUT, async || {
        let log = workers.tenant.kubectl(&["logs", "deployment/demo-cloud-controller-manager"]).await?;
        if log.contains(&target) { Ok(()) } else { Err(log) }
    })
    .await;

    // The kubelet leaves its addresses to the cloud, and the fake cloud knows only those in the status.
    assert_eq!(field(workers, worker, "status.addresses[*].type").await, "Hostname");
    let addresses = json!({"status": {"addresses": [
        {"type": "InternalIP", "address": worker.address().to_string()},
        {"type": "ExternalIP", "address": "198.51.100.1"},
        {"type": "InternalDNS", "address": "machine-1.cloud.internal"},
    ]}});
    let patch = format!("--patch={addresses}");
    workers.until(&["patch", "node", worker.name(), "--subresource=status", &patch]).await;

    worker.kubeadm("kubeadm upgrade node").await.unwrap();
    shell(worker, &format!("grep -e {FLAG} {KUBEADM_FLAGS}")).await;
}

async fn initialize_an_earlier_node(workers: &Workers<'_>, worker: &Worker) {
    let kubeconfig = std::fs::read_to_string(workers.plane.hosted.kubeconfig()).unwrap();
    let create = r#"echo "$0" >/run/admin.conf && kubeadm token create --print-join-command --kubeconfig /run/admin.conf"#;
    worker.join(&worker.execute("sh", ["-c", create, &kubeconfig]).await.unwrap().output).await.unwrap();
    workers.until(&["wait", "node", worker.name(), "--for=condition=Ready"]).await;
    assert_eq!(field(workers, worker, "spec.providerID").await, "");

    shell(worker, &format!("echo KUBELET_EXTRA_ARGS={FLAG} >/etc/default/kubelet")).await;
    worker.restart_kubelet().await.unwrap();
    workers.until(&["taint", "node", worker.name(), &format!("{TAINT}=true:NoSchedule")]).await;
    until_initialized(workers, worker).await;
}

async fn turn_the_controller_off(workers: &Workers<'_>, worker: &Worker) {
    workers.set("cloudControllerManager.enabled=false").await;
    assert!(!workers.join_command().await.contains("cloud-provider"));
    shell(worker, &format!("sed -i s/{FLAG}// {KUBEADM_FLAGS}")).await;
    worker.restart_kubelet().await.unwrap();
    eventually("the kubelet reports its own addresses", WORKER_TIMEOUT, async || {
        let types = field(workers, worker, "status.addresses[*].type").await;
        if types == "InternalIP Hostname" { Ok(()) } else { Err(types) }
    })
    .await;
    workers.until_add_ons_ready().await;
}

async fn until_initialized(workers: &Workers<'_>, worker: &Worker) {
    eventually(&format!("{} is initialized", worker.name()), WORKER_TIMEOUT, async || {
        let spec = field(workers, worker, "spec").await;
        let has_id = spec.contains(&format!(r#""providerID":"fake://{}""#, worker.name()));
        if has_id && !spec.contains(TAINT) { Ok(()) } else { Err(spec) }
    })
    .await;
}

async fn field(workers: &Workers<'_>, worker: &Worker, path: &str) -> String {
    workers.until(&["get", "node", worker.name(), &format!("--output=jsonpath={{.{path}}}")]).await
}

async fn shell(worker: &Worker, line: &str) {
    worker.execute("sh", ["-c", line]).await.unwrap();
}
