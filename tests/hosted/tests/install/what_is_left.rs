//! What an uninstalled release leaves: by default what a cluster cannot be had back without, and nothing at all if told so.
//! Refuses to know names where nothing may be left: it compares everything in the namespace with what was there before.

use std::collections::BTreeSet;
use std::time::Duration;

use hosted_tests::Tenant;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret};
use kube::api::ListParams;
use management_cluster::ManagementCluster;
use test_harness::eventually;

use crate::what_status_tells::VISITORS;

const LIMIT: Duration = Duration::from_secs(60);

/// Volumes, CA and key Secrets and the cluster record stay; everything else of the release is gone.
pub(crate) async fn what_is_kept(cluster: &ManagementCluster, tenant: &Tenant, before: &BTreeSet<String>) {
    let names = |metadata: kube::core::ObjectMeta| metadata.name.unwrap_or_default();
    let secrets = tenant.objects::<Secret>();
    eventually("only keys are kept", LIMIT, async || {
        let listed = secrets.list(&ListParams::default()).await.unwrap().items;
        let mut kept: Vec<String> = listed.into_iter().map(|secret| names(secret.metadata)).collect();
        kept.sort();
        let wanted = [
            "ca-cluster",
            "ca-etcd",
            "ca-etcd-peer",
            "ca-front-proxy",
            "keys-encryption",
            "keys-service-account",
        ]
        .map(|suffix| format!("demo-{suffix}"));
        if kept == wanted { Ok(()) } else { Err(kept) }
    })
    .await;
    let maps = tenant.objects::<ConfigMap>();
    eventually("only the cluster record is kept", LIMIT, async || {
        let listed = maps.list(&ListParams::default()).await.unwrap().items;
        let mut kept: Vec<String> = listed.into_iter().map(|map| names(map.metadata)).collect();
        kept.sort();
        if kept == ["demo-etcd-record", "demo-version-record", "kube-root-ca.crt"] {
            Ok(())
        } else {
            Err(kept)
        }
    })
    .await;
    let claims = tenant.objects::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap().items;
    assert_eq!(claims.len(), 3);
    // Also what supervisors made while they ran.
    eventually("nothing else of the release is left", LIMIT, async || {
        let kept = ["secret/", "configmap/", "persistentvolumeclaim/"];
        let mut left = new(cluster, tenant, before).await?;
        left.retain(|object| !kept.iter().any(|kind| object.starts_with(kind)));
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
}

/// No object of any kind is in the namespace that was not there before.
pub(crate) async fn nothing(cluster: &ManagementCluster, tenant: &Tenant, before: &BTreeSet<String>) {
    eventually("nothing is left", LIMIT, async || {
        let left = new(cluster, tenant, before).await?;
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
    // Whoever still ran when the owner of it all went must not have made anything anew.
    let again = new(cluster, tenant, before).await.unwrap();
    assert!(again.is_empty(), "{again:?}");
}

/// What is in a namespace before anybody installs anything, with what Kubernetes puts into each.
pub(crate) async fn at_first(cluster: &ManagementCluster, tenant: &Tenant) -> BTreeSet<String> {
    eventually("the namespace is as it will stay", LIMIT, async || {
        let found = everything(cluster, tenant).await?;
        let whole =
            ["configmap/kube-root-ca.crt", "serviceaccount/default"].iter().all(|one| found.contains(*one));
        if whole { Ok(found) } else { Err(format!("{found:?}")) }
    })
    .await
}

/// Everything in the namespace but Events, as `kind/name`.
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
    let visitor = |object: &str| VISITORS.iter().any(|name| object.ends_with(&format!("/{name}")));
    Ok(now.difference(before).filter(|object| !visitor(object)).cloned().collect())
}
