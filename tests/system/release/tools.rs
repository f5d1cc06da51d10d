//! Pilothouse works with Flux, a vendor's manifests and PostgreSQL.

use base_names::Component;
use management_cluster::{HUB_ADDRESS, ManagementCluster};
use serde_json::json;
use test_harness::{NetworkNamespace, Plane as _, SETTLE_TIMEOUT, eventually};

use super::installations::{DEFAULT_PODS, SMALL_PODS, new_tenant, with_small, with_values};
use crate::hosted::flux::{change, with_flux};
use crate::hosted::standalone::store;
use crate::scenarios::postgresql::Datastore;
use crate::scenarios::vendor_files::{LABELED, calico_crds, write_vendor_files};

pub(super) async fn flux(cluster: &ManagementCluster) {
    Box::pin(with_flux(cluster, async |plane, _| {
        let old = plane.pods_of(Component::Etcd).await.remove(0);
        change(cluster, json!({"etcd": {"quota": "300Mi"}})).await;
        let new = plane.pods_of(Component::Etcd).await.remove(0);
        assert!(new.uid != old.uid && new.ready, "Flux has not waited for etcd: {new:?}");
    }))
    .await;
}

pub(super) async fn manifests(cluster: &ManagementCluster) {
    let (tenant, vendor) = (new_tenant(cluster).await, tempfile::tempdir().unwrap());
    let bundle = write_vendor_files(vendor.path()).await;
    let files = format!("--from-file={}", vendor.path().display());
    tenant.kubectl(&["create", "configmap", "vendor", &files]).await.unwrap();
    tenant.kubectl(&["create", "configmap", "own", &format!("--from-literal=shop={LABELED}")]).await.unwrap();
    let sources = json!([{"configMap": "own"}, {"configMap": "vendor", "namespace": "shop"}]);
    with_small(cluster, &tenant, &[&format!("--set-json=manifests={sources}")], SMALL_PODS, async |plane| {
        plane.release.wait().await.unwrap();
        let kubectl =
            async |line: &str| plane.hosted.kubectl(1, &line.split(' ').collect::<Vec<_>>()).await.unwrap();
        assert_eq!(kubectl("get namespace shop -o=jsonpath={.metadata.labels.level}").await, "high");
        assert_eq!(kubectl("-n=shop get job setup -o=jsonpath={..containers[1].image}").await, "setup:1");
        kubectl("get crd installations.operator.tigera.io").await;
        // This fails with a conflict if kubectl reads any value differently.
        let files = format!("-f {} -f {}", calico_crds(), bundle.display());
        kubectl(&format!("apply --server-side --dry-run=server -n=shop {files}")).await;
        let pod = plane.pods_of(Component::ClusterBootstrap).await.remove(0);
        assert_eq!(pod.restarts, 0, "the manifests must fit into the memory limit");
    })
    .await;
}

pub(super) async fn postgresql(cluster: &ManagementCluster) {
    let (tenant, database) = (new_tenant(cluster).await, Datastore::start().await);
    let address = (HUB_ADDRESS, database.address.port()).into();
    let _forwarder = NetworkNamespace::outside(cluster).expose(database.address, address).await;
    store(&tenant, "etcd-client", &database.credentials).await;
    let values =
        format!("--set=etcd.external.endpoints={{https://{address}}},etcd.external.secretName=etcd-client");
    with_values(cluster, &tenant, &[&values], DEFAULT_PODS - 3, async |plane| {
        let tested = plane.release.test().await;
        assert!(tested.succeeded, "{}{}", tested.output, tested.errors);
        test_harness::create_secret(&plane.admin().await.unwrap().client, "default", "kept").await;
        let query = "SELECT encode(value, 'escape') FROM kine WHERE name = '/registry/secrets/default/kept'";
        let row = database.query(query).await.unwrap();
        assert!(row.contains("k8s:enc:secretbox:v1:key1:"), "PostgreSQL has no encrypted Secret: {row}");

        plane.force_delete(Component::KubeApiserver).await;
        plane.until_healthy(SETTLE_TIMEOUT).await;
        let read = async || plane.hosted.kubectl(1, &["get", "secret/kept"]).await;
        eventually("a new API server reads the Secret", SETTLE_TIMEOUT, read).await;
    })
    .await;
    database.stop().await;
}
