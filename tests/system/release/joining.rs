//! Workers join from behind NAT, with kubeadm or through Cluster API.

use base_names::Component;
use management_cluster::ManagementCluster;
use test_harness::eventually;
use test_harness::hosted::cluster_api::{ClusterApi, EXAMPLE, resolver};
use test_harness::hosted::samples::{NAMESPACE, PORT};
use test_harness::hosted::{HostedPlane, WORKER_TIMEOUT, Workers};

use super::installations::{SMALL_PODS, new_tenant};
use crate::hosted::cluster_api::Test;

pub(super) async fn kubeadm(workers: &Workers<'_>) {
    workers.join_all().await;
    for worker in &workers.machines {
        let connect = ["-z", "-w2", &worker.address().to_string(), "10250"];
        worker.execute("nc", connect).await.expect("the kubelet listens");
        let direct = workers.plane.cluster.node_exec(2, "nc", connect).await;
        assert!(direct.is_err(), "{} is not behind NAT", worker.name());
    }
    workers.start_samples().await;
    // This needs the tunnel, cluster DNS and kube-proxy.
    let url = format!("http://web:{PORT}/hostname");
    let name = workers.until(&["-n", NAMESPACE, "exec", "deployment/web", "--", "curl", "-sm5", &url]).await;
    assert!(name.starts_with("web-"), "{name}");
}

pub(super) async fn cluster_api(cluster: &ManagementCluster) {
    let tenant = new_tenant(cluster).await;
    let api = ClusterApi::start(cluster).await;
    let hosted = api.install(tenant, &[]).await;
    let release = hosted.release();
    let plane = HostedPlane { cluster, release: &release, hosted: &hosted.api, pods: SMALL_PODS };
    let test = Test { api: &api, hosted: &hosted, plane };
    let steps = async {
        api.apply(EXAMPLE).await;
        api.until("wait cluster/demo --for=condition=Available").await;
        scale_up_and_drain(&test).await;
        api.until("delete cluster demo --ignore-not-found").await;
        test.until_reported(Component::ClusterBootstrap, "PilothouseControlPlane demo was deleted").await;
        hosted.until("get deployment resolver").await;
    };
    api.with_provider(&hosted, Box::pin(steps)).await;
}

async fn scale_up_and_drain(test: &Test<'_>) {
    let Test { api, hosted, .. } = test;
    api.until("scale machinedeployment demo --replicas=2").await;
    hosted.api.apply(1, &resolver()).await;
    test.until_nodes(&["worker-1", "worker-2"]).await;
    // Only a drain respects a disruption budget.
    hosted.until("create poddisruptionbudget hold --selector=app=resolver --min-available=1").await;
    let node = hosted.until("get pods --output=jsonpath={..spec.nodeName}").await;
    let machines = test.machines().await;
    let machine = machines.iter().find(|it| it["status"]["nodeRef"]["name"] == node).unwrap();
    let name = machine["metadata"]["name"].as_str().unwrap();
    api.until(&format!("annotate machine {name} cluster.x-k8s.io/delete-machine=yes")).await;
    api.until("scale machinedeployment demo --replicas=1").await;
    eventually("the budget holds the drain", WORKER_TIMEOUT, async || {
        let status = api.until(&format!("get machine {name} --output=jsonpath={{.status}}")).await;
        if status.contains("disruption budget") { Ok(()) } else { Err(status) }
    })
    .await;
    assert_eq!(api.workers().len(), 2);
    hosted.until("delete poddisruptionbudget hold").await;
    test.until_nodes(&[if node == "worker-1" { "worker-2" } else { "worker-1" }]).await;
}
