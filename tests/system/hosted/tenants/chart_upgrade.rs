//! Upgrades to another chart version with nearly every mutable value changed, then rolls back.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use management_cluster::ManagementCluster;
use serde_json::{Value, json};
use test_harness::eventually;
use test_harness::hosted::{Helm, HostedApi, Release, Tenant, chart};
use tokio::time::Instant;

use super::{READY_TIMEOUT, SMALL_PODS};

const VERSION: &str = "9.8.7";
const LABEL: &str = "example.com/tier";
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn upgrade_and_roll_back(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    helm: &Helm,
    release: &Release<'_>,
) {
    let hosted = HostedApi::new(cluster, tenant, release, TIMEOUT).await;
    hosted.kubectl(1, &["create", "namespace", "kept"]).await.unwrap();
    // The new Pod subnet must contain this Node's range, or kube-controller-manager does not start.
    assert_eq!(hosted.pod_cidrs_of_new_node("worker").await, r#"["10.244.0.0/24"]"#);
    let directory = tempfile::tempdir().unwrap();
    let other = directory.path().join("chart");
    copy(&chart(), &other);
    let description = std::fs::read_to_string(other.join("Chart.yaml")).unwrap();
    let description = description.lines().map(|line| {
        if line.starts_with("version: ") { format!("version: {VERSION}\n") } else { format!("{line}\n") }
    });
    std::fs::write(other.join("Chart.yaml"), description.collect::<String>()).unwrap();
    let values = directory.path().join("values.json");
    std::fs::write(&values, changed().to_string()).unwrap();

    let started = Instant::now();
    release.upgrade(&other, &[&format!("--values={}", values.display())]).await;
    until_rolled(tenant, release, SMALL_PODS + 1, true).await;
    println!("an upgrade with everything changed took {:.1?}", started.elapsed());
    labeled(tenant, VERSION).await;
    check_data(&hosted).await;

    let started = Instant::now();
    helm.succeeds(&["rollback", release.name(), "--namespace", tenant.namespace()], READY_TIMEOUT).await;
    until_rolled(tenant, release, SMALL_PODS, false).await;
    println!("the rollback took {:.1?}", started.elapsed());
    check_data(&hosted).await;
    for pod in release.pods().await {
        assert_eq!(pod.restarts, 0, "{pod:?}");
    }
}

/// Checks that the earlier data is readable and that writes succeed.
async fn check_data(hosted: &HostedApi<'_>) {
    eventually("the API answers through the Service", TIMEOUT, async || {
        hosted.kubectl(1, &["get", "--raw=/readyz"]).await
    })
    .await;
    let found = hosted.kubectl(2, &["get", "namespace", "kept", "--output=name"]).await;
    assert_eq!(found.unwrap().trim(), "namespace/kept");
    hosted.kubectl(2, &["annotate", "--overwrite", "namespace", "kept", "touched=again"]).await.unwrap();
}

/// Waits for `count` Ready Pods, which have the upgrade's label if and only if `upgraded` is true.
async fn until_rolled(tenant: &Tenant, release: &Release<'_>, count: usize, upgraded: bool) {
    eventually("every Pod is replaced", READY_TIMEOUT, async || {
        let selector =
            ListParams::default().labels(&format!("app.kubernetes.io/instance={}", release.name()));
        let pods = tenant.objects::<Pod>().list(&selector).await.unwrap().items;
        let wrong: Vec<_> = pods
            .iter()
            .filter(|pod| pod.metadata.labels.iter().flatten().any(|(name, _)| name == LABEL) != upgraded)
            .filter_map(|pod| pod.metadata.name.clone())
            .collect();
        let views = release.pods().await;
        let ready = views.iter().filter(|pod| pod.ready && !pod.terminating).count();
        if wrong.is_empty() && (ready, views.len()) == (count, count) { Ok(()) } else { Err((wrong, views)) }
    })
    .await;
}

/// Checks that the chart label has the new version, which also shows that no selector contains it.
async fn labeled(tenant: &Tenant, version: &str) {
    let wanted = format!("hosted-control-plane-{version}");
    let chart_label = |labels: Option<std::collections::BTreeMap<String, String>>| {
        labels.and_then(|mut labels| labels.remove("helm.sh/chart"))
    };
    let etcd = tenant.objects::<StatefulSet>().get("demo-etcd").await.unwrap();
    assert_eq!(chart_label(etcd.metadata.labels).as_deref(), Some(wanted.as_str()));
    let api = tenant.objects::<Deployment>().get("demo-kube-apiserver").await.unwrap();
    assert_eq!(chart_label(api.metadata.labels).as_deref(), Some(wanted.as_str()));
    assert_eq!(api.spec.unwrap().replicas, Some(2));
}

/// Returns new settings for the values that can be changed in place.
fn changed() -> Value {
    let resources =
        |memory: &str| json!({"requests": {"cpu": "15m", "memory": "40Mi"}, "limits": {"memory": memory}});
    let environment = json!([{"name": "EXAMPLE", "value": "changed"}]);
    let controller = |memory| {
        json!({
            "resources": resources(memory), "extraArgs": ["--v=1"], "extraEnv": environment,
            "pod": {"annotations": {"example.com/own": "yes"}, "spreadOverNodes": "None"},
        })
    };

    json!({
        "featureGates": {"AllAlpha": false},
        "logging": {"level": "debug", "format": "text"},
        "pods": {
            "labels": {LABEL: "upgraded"},
            "annotations": {"example.com/note": "changed"},
            "nodeSelector": {"kubernetes.io/os": "linux"},
            "tolerations": [{"key": "example.com/reserved", "operator": "Exists"}],
            "affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{
                "weight": 1,
                "podAffinityTerm": {
                    "topologyKey": "kubernetes.io/hostname",
                    "labelSelector": {"matchLabels": {"example.com/tier": "other"}},
                },
            }]}},
            "spreadOverZones": "None",
            "volumes": [{"name": "further", "emptyDir": {}}],
            "volumeMounts": [{"name": "further", "mountPath": "/further"}],
        },
        "serviceAccountAnnotations": {"example.com/identity": "changed"},
        "nodeFailureToleration": "45s",
        "podDisruptionBudgets": true,
        "networkPolicies": {"metricsFrom": [{"namespaceSelector": {}}]},
        "network": {"podSubnets": ["10.244.0.0/15"]},
        "etcd": {
            "quota": "700Mi", "metricsPort": 2382, "terminationGracePeriodSeconds": 100,
            "resources": resources("600Mi"), "extraArgs": ["--log-level=warn"], "extraEnv": environment,
        },
        "apiServer": {
            "replicas": 2,
            "service": {"annotations": {"example.com/pool": "a"}},
            "externalAddresses": ["api.example.com", "203.0.113.8"],
            "certSANs": ["203.0.113.7"],
            "serviceAccountIssuers": ["https://kubernetes.default.svc", "https://issuer.example.com"],
            "audit": {"enabled": true, "rules": [{"level": "None", "users": ["nobody"]}, {"level": "Metadata"}]},
            "shutdown": {"delay": "2s", "watchGracePeriod": "3s", "sendRetryAfter": true},
            "terminationGracePeriodSeconds": 90,
            "goawayChance": 0.01,
            "resources": resources("1200Mi"), "extraArgs": ["--v=1"], "extraEnv": environment,
        },
        "controllerManager": controller("400Mi"),
        "scheduler": controller("300Mi"),
        "certificateAuthority": {
            "lifetimes": {"etcd-server": "48h"}, "resources": resources("80Mi"), "extraEnv": environment,
        },
        "clusterBootstrap": {"resources": resources("80Mi"), "extraEnv": environment},
    })
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), &target).unwrap();
        }
    }
}
