//! Installs and removes the releases of the steps. One release runs at a time, as `tenant/demo`.

use std::panic::{AssertUnwindSafe, resume_unwind};

use futures_util::FutureExt as _;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::PostParams;
use management_cluster::{ManagementCluster, values_for_workers};
use serde_json::json;
use test_harness::hosted::node_failure::placement;
use test_harness::hosted::{
    Helm, HostedApi, HostedPlane, Release, Tenant, Workers, delete_namespace, helm_binary,
    kubernetes_version, upgrade_versions, with_workers_of,
};
use test_harness::{Backups, Plane as _, SETTLE_TIMEOUT, client};

const DEFAULT_PODS: usize = 14;
/// The number of Pods of the small preset.
pub(super) const SMALL_PODS: usize = 7;
/// The value of `etcd.metricsPort` in the default release.
pub(super) const ETCD_METRICS: u16 = 2382;
/// The value of `serviceAccountKeyOverlap` in the default release, in seconds.
pub(super) const KEY_OVERLAP: u64 = 30;

pub(super) async fn new_tenant(cluster: &ManagementCluster) -> Tenant {
    Tenant::new(&cluster.kubeconfig(), "tenant").await
}

/// Installs `values-ha.yaml`, which is the default with one node for each replica.
pub(super) async fn with_default(
    cluster: &ManagementCluster,
    is_previous_version: bool,
    steps: impl AsyncFnOnce(&HostedPlane<'_>),
) {
    let mut values = vec![
        Release::values_file("values-ha.yaml"),
        format!("--set=etcd.metricsPort={ETCD_METRICS}"),
        format!("--set=certificateAuthority.rotation.serviceAccountKeyOverlap={KEY_OVERLAP}s"),
    ];
    if is_previous_version {
        values.push(kubernetes_version(&upgrade_versions().await[0]));
    }
    let values: Vec<_> = values.iter().map(String::as_str).collect();
    Box::pin(with_values(cluster, &new_tenant(cluster).await, &values, DEFAULT_PODS, steps)).await;
}

/// Installs the small preset with more Helm arguments, and waits for this number of `pods`.
pub(super) async fn with_small(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    values: &[&str],
    pods: usize,
    step: impl AsyncFnOnce(&HostedPlane<'_>),
) {
    let preset = Release::values_file("values-small.yaml");
    Box::pin(with_values(cluster, tenant, &[&[preset.as_str()], values].concat(), pods, step)).await;
}

async fn with_values(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    values: &[&str],
    pods: usize,
    steps: impl AsyncFnOnce(&HostedPlane<'_>),
) {
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let release = Release::new(tenant, &helm, "demo", values);
    release.install().await;
    let hosted = HostedApi::new(cluster, tenant, &release, SETTLE_TIMEOUT).await;
    let plane = HostedPlane { cluster, release: &release, hosted: &hosted, pods };
    let work = async {
        plane.until_healthy(SETTLE_TIMEOUT).await;
        steps(&plane).await;
    };
    if let Err(panic) = AssertUnwindSafe(Box::pin(work)).catch_unwind().await {
        plane.print_diagnostics().await;
        resume_unwind(panic);
    }
}

/// Installs a release that survives the death of node 2, and starts two workers. The backup goes to a
/// volume on node 1. `steps` gets the operator's identity.
pub(super) async fn with_workers(
    cluster: &ManagementCluster,
    steps: impl AsyncFnOnce(&Workers<'_>, &Backups),
) {
    let (tenant, backups) = (new_tenant(cluster).await, Backups::in_directory());
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let claim = serde_json::from_value(json!({"metadata": {"name": "store"}, "spec": spec})).unwrap();
    tenant.objects::<PersistentVolumeClaim>().create(&PostParams::default(), &claim).await.unwrap();
    let backup = json!({"url": "/backups", "recipients": [backups.recipient()], "pod": {
        "nodeSelector": {"kubernetes.io/hostname": "node-1"},
        "volumes": [{"name": "store", "persistentVolumeClaim": {"claimName": "store"}}],
        "volumeMounts": [{"name": "store", "mountPath": "/backups"}],
    }});
    let values = [
        &format!("--set-json=backup={backup}"),
        &format!("--set={},{}", values_for_workers().join(","), placement()),
        "--set=apiServer.shutdown.delay=15s,etcd.lostVolumeTimeout=5s",
    ];
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let release = Release::new(&tenant, &helm, "demo", &values);
    Box::pin(with_workers_of(cluster, &tenant, &release, async |workers| steps(workers, &backups).await))
        .await;
}

/// Opens the store of [`with_workers`] on the node's disk. This also works while no Pod runs.
pub(super) async fn backup_store(workers: &Workers<'_>) -> Backups {
    let volume = workers.tenant.kubectl(&["get", "pvc/store", "-o=jsonpath={.spec.volumeName}"]).await;
    Backups::at(workers.plane.cluster.volumes(1).unwrap().join(volume.unwrap()).display().to_string())
}

/// Removes the previous release with its workers and tools, without a graceful shutdown.
pub(super) async fn remove(cluster: &ManagementCluster) {
    cluster.remove_workers().await.unwrap();
    let tools = "validatingwebhookconfigurations,mutatingwebhookconfigurations,crds";
    cluster.kubectl(["delete", tools, "--all"]).await.unwrap();
    delete_namespace(&client(&cluster.kubeconfig()).await, "tenant").await;
}
