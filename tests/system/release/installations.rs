//! Installs and removes the releases of the steps. One release runs at a time, as `tenant/demo`.

use std::panic::{AssertUnwindSafe, resume_unwind};

use backup::store::Catalog;
use futures_util::FutureExt as _;
use management_cluster::{HUB_ADDRESS, ManagementCluster, values_for_workers};
use test_harness::hosted::node_failure::placement;
use test_harness::hosted::{
    Helm, HostedApi, HostedPlane, Release, Tenant, Workers, delete_namespace, helm_binary,
    kubernetes_version, upgrade_versions, with_workers_of,
};
use test_harness::{Backups, Minio, NetworkNamespace, Plane as _, SETTLE_TIMEOUT, client};

/// The number of Pods with the default values, of which three are etcd members.
pub(super) const DEFAULT_PODS: usize = 14;
/// The number of Pods of the small preset.
pub(crate) const SMALL_PODS: usize = 7;
/// The value of `etcd.metricsPort` in the default release.
pub(super) const ETCD_METRICS: u16 = 2382;
/// The value of `serviceAccountKeyOverlap` in the default release, in seconds.
pub(super) const KEY_OVERLAP: u64 = 30;

pub(crate) async fn new_tenant(cluster: &ManagementCluster) -> Tenant {
    Tenant::new(&cluster.kubeconfig(), "tenant").await
}

/// Installs `values-ha.yaml`, which has the default replicas, each on its own node.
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
pub(crate) async fn with_small(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    values: &[&str],
    pods: usize,
    step: impl AsyncFnOnce(&HostedPlane<'_>),
) {
    let preset = Release::values_file("values-small.yaml");
    Box::pin(with_values(cluster, tenant, &[&[preset.as_str()], values].concat(), pods, step)).await;
}

/// Installs the chart with these Helm arguments. Prints its logs if `steps` panics.
pub(super) async fn with_values(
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

/// Installs a release that survives the death of node 2 and backs up to MinIO. Starts two workers.
pub(super) async fn with_workers(
    cluster: &ManagementCluster,
    steps: impl AsyncFnOnce(&Workers<'_>, &Backups),
) {
    let minio = Minio::start_in(&cluster.outside_network().unwrap(), HUB_ADDRESS).await;
    let (tenant, backups) = (new_tenant(cluster).await, Backups::at(minio.url("demo")));
    let credentials = format!("--from-file={}", backups.credentials().display());
    tenant.kubectl(&["create", "secret", "generic", "store", &credentials]).await.unwrap();
    let values = [
        &format!("--set=backup.url={},backup.credentialsSecret=store", backups.url),
        &format!("--set=backup.recipients={{{}}}", backups.recipient()),
        &format!("--set={},{}", values_for_workers().join(","), placement()),
        "--set=apiServer.shutdown.delay=15s,etcd.lostVolumeTimeout=5s",
    ];
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let release = Release::new(&tenant, &helm, "demo", &values);
    Box::pin(with_workers_of(cluster, &tenant, &release, async |workers| steps(workers, &backups).await))
        .await;
}

/// Lists the store of [`with_workers`]. This also works while no Pod runs.
pub(super) async fn catalog(workers: &Workers<'_>, backups: &Backups) -> Catalog {
    let (store, network) = (backups.store(), NetworkNamespace::outside(workers.plane.cluster));
    network.run(async move { store.await.catalog().await }).await.unwrap()
}

/// Removes the previous release with its workers and tools, without a graceful shutdown.
pub(super) async fn remove(cluster: &ManagementCluster) {
    cluster.remove_workers().await.unwrap();
    let tools = "validatingwebhookconfigurations,mutatingwebhookconfigurations,crds";
    cluster.kubectl(["delete", tools, "--all"]).await.unwrap();
    delete_namespace(&client(&cluster.kubeconfig()).await, "tenant").await;
}
