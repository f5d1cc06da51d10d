//! Checks what an uninstall leaves behind, by comparing the namespace with its initial contents.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret};
use kube::api::ListParams;
use management_cluster::ManagementCluster;
use test_harness::eventually;
use test_harness::hosted::Tenant;

use super::status::EXTRA_USERS;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Checks that only the volumes, the CA and key Secrets, and the records remain.
pub(crate) async fn check_kept_objects(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    before: &BTreeSet<String>,
) {
    let names = |metadata: kube::core::ObjectMeta| metadata.name.unwrap_or_default();
    let secrets = tenant.objects::<Secret>();
    eventually("only keys are kept", TIMEOUT, async || {
        let listed = secrets.list(&ListParams::default()).await.unwrap().items;
        let mut kept: Vec<String> = listed.into_iter().map(|secret| names(secret.metadata)).collect();
        kept.sort();
        let wanted = [
            "ca-cluster",
            "ca-etcd",
            "ca-etcd-peer",
            "ca-front-proxy",
            "ca-internal",
            "keys-encryption",
            "keys-service-account",
        ]
        .map(|suffix| format!("demo-{suffix}"));
        if kept == wanted { Ok(()) } else { Err(kept) }
    })
    .await;

    let maps = tenant.objects::<ConfigMap>();
    eventually("only the cluster record is kept", TIMEOUT, async || {
        let listed = maps.list(&ListParams::default()).await.unwrap().items;
        let mut kept: Vec<String> = listed.into_iter().map(|map| names(map.metadata)).collect();
        kept.sort();
        if kept == ["demo-etcd-record", "demo-settings-record", "demo-version-record", "kube-root-ca.crt"] {
            Ok(())
        } else {
            Err(kept)
        }
    })
    .await;

    let claims = tenant.objects::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap().items;
    assert_eq!(claims.len(), 3);

    // This includes objects that supervisors created at run time.
    eventually("nothing else of the release is left", TIMEOUT, async || {
        let kept = ["secret/", "configmap/", "persistentvolumeclaim/"];
        let mut left = new(cluster, tenant, before).await?;
        left.retain(|object| !kept.iter().any(|kind| object.starts_with(kind)));
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
}

/// Checks that the namespace has no object that was not there before the install.
pub(crate) async fn check_nothing_left(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    before: &BTreeSet<String>,
) {
    eventually("nothing is left", TIMEOUT, async || {
        let left = new(cluster, tenant, before).await?;
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
    // A Pod that was still running when its owner was deleted must not have recreated anything.
    let again = new(cluster, tenant, before).await.unwrap();
    assert!(again.is_empty(), "{again:?}");
}

/// Returns the namespace's initial contents, including the objects that Kubernetes creates.
pub(crate) async fn initial_objects(cluster: &ManagementCluster, tenant: &Tenant) -> BTreeSet<String> {
    eventually("the namespace has its default objects", TIMEOUT, async || {
        let found = everything(cluster, tenant).await?;
        let healthy =
            ["configmap/kube-root-ca.crt", "serviceaccount/default"].iter().all(|one| found.contains(*one));
        if healthy { Ok(found) } else { Err(format!("{found:?}")) }
    })
    .await
}

/// Lists all objects in the namespace except Events, as `kind/name`.
async fn everything(cluster: &ManagementCluster, tenant: &Tenant) -> Result<BTreeSet<String>, String> {
    let text = |error: management_cluster::ClusterError| format!("{error:#}");
    let line = ["api-resources", "--verbs=list", "--namespaced", "--output=name"];
    let kinds = cluster.kubectl(line).await.map_err(text)?.output;
    let kinds: Vec<&str> = kinds.lines().filter(|kind| !kind.starts_with("events")).collect();
    let line = ["get", &kinds.join(","), "--output=name", "--namespace", tenant.namespace()];
    let found = cluster.kubectl(line).await.map_err(text)?.output;
    Ok(found.lines().map(str::to_owned).collect())
}

async fn new(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    before: &BTreeSet<String>,
) -> Result<Vec<String>, String> {
    let now = everything(cluster, tenant).await?;
    let probe = |object: &str| EXTRA_USERS.iter().any(|name| object.ends_with(&format!("/{name}")));
    Ok(now.difference(before).filter(|object| !probe(object)).cloned().collect())
}
