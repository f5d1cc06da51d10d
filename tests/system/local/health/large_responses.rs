//! Supervisors and the CLI do not load objects that a tenant has made large.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use test_harness::{LocalPlane, SMALLEST, client, eventually, reexec_in_namespaces, shell};

const TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_lease_and_a_large_cluster_info_are_not_read_whole() {
    if !reexec_in_namespaces(&["--net"], 4 * TIMEOUT).await {
        return;
    }
    shell("ip link set lo up; ip address add 192.0.2.1 dev lo").await;
    let plane = LocalPlane::ready(&[&SMALLEST[..], &["--advertise-address=192.0.2.1"]].concat()).await;
    let (admin, parameters) = (client(&plane.kubeconfig()).await, PatchParams::apply("test"));
    let leases = Api::<Lease>::namespaced(admin.clone(), "kube-system");
    for (size, leader) in [(200_000, Some(false)), (1_400_000, None)] {
        let patch =
            Patch::Merge(json!({"spec": {"holderIdentity": "x".repeat(size), "leaseDurationSeconds": 3600}}));
        eventually("the Lease exists", TIMEOUT, async || {
            leases.patch("kube-scheduler", &parameters, &patch).await
        })
        .await;
        eventually("the status stays small", TIMEOUT, async || {
            let scheduler = plane.instance("kube-scheduler-0").await;
            let seen = (scheduler.signals.leader, scheduler.details.get("leaseHolder").map(String::len));
            if seen == (leader, Some(128)) { Ok(()) } else { Err(seen) }
        })
        .await;
    }

    let maps = Api::<ConfigMap>::namespaced(admin, "kube-public");
    let patch =
        Patch::Apply(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "cluster-info"},
            "data": {"padding": "x".repeat(900_000)}}));
    eventually("join-command rejects cluster-info", TIMEOUT, async || {
        maps.patch("cluster-info", &parameters, &patch).await.map_err(|error| error.to_string())?;
        let (_, _, error) = plane.command(&["join-command"]).await;
        if error.contains("cluster-info") && error.contains("limit") { Ok(()) } else { Err(error) }
    })
    .await;
}
