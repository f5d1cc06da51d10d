//! Follows docs/gitops.md with Flux's real controllers and a real registry.

use base_names::Component;
use base_status::Reason;
use management_cluster::ManagementCluster;
use pki_certificates::RotationTarget;
use serde_json::{Value, json};
use test_harness::hosted::gitops::Flux;
use test_harness::hosted::{Helm, HostedApi, HostedPlane, Release, Tenant, TestNodes, chart, helm_binary};
use test_harness::shell::Shell;
use test_harness::{
    Backups, CHANGE_TIMEOUT, Plane as _, Registry, SETTLE_TIMEOUT, create_secret, eventually, manual_block,
    with_slow_polling,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: builds Flux"]
async fn flux_manages_a_release_and_finds_no_drift() {
    let nodes = TestNodes::own("flux", |it| it.nodes = 1).await;
    let cluster = &nodes.cluster;
    with_slow_polling(Box::pin(with_flux(cluster, async |plane, backups| {
        let HostedPlane { release, hosted, .. } = plane;
        let revision = until_stored(plane, "before").await;
        change(cluster, json!({"certificateAuthority": {"rotation": {"encryptionKey": 2}}})).await;
        plane
            .until_rotation(RotationTarget::Encryption, CHANGE_TIMEOUT, |it| it.key == 2 && !it.in_progress)
            .await;
        release.wait().await.unwrap();

        reject_changes(plane).await;

        change(cluster, json!({"paused": true})).await;
        release.until_ready(0, SETTLE_TIMEOUT).await;
        change(cluster, json!({"paused": null})).await;
        release.wait().await.unwrap();

        until_stored(plane, "after").await;
        backups.restore_in_place(plane, &[&format!("--revision={revision}"), "--yes"]).await.unwrap();
        let list = async || hosted.kubectl(1, &["get", "secrets", "--output=name"]).await;
        assert_eq!(eventually("the API serves", SETTLE_TIMEOUT, list).await.trim(), "secret/before");
    })))
    .await;
}

/// Installs a release through Flux, and runs `test`. Flux must find no drift during that time.
pub(crate) async fn with_flux(
    cluster: &ManagementCluster,
    test: impl AsyncFnOnce(&HostedPlane<'_>, &Backups),
) {
    let tenant = Tenant::new(&cluster.kubeconfig(), "tenant").await;
    let backups = Backups::in_directory();
    let registry = Registry::start().await;
    // Helm must run as the ServiceAccount of the release.
    let arguments = ["--default-service-account=default"];
    let _controllers = Flux::start(cluster, &registry.environment(), &arguments).await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let release = Release::new(&tenant, &helm, "demo", &[]);
    let example = manual_block("gitops-flux");
    install(cluster, &tenant, &registry, &example, &backups).await;
    release.wait().await.unwrap();
    let hosted = HostedApi::new(cluster, &tenant, &release, SETTLE_TIMEOUT).await;
    let pods = release.pods().await.len();
    let plane = HostedPlane { cluster, release: &release, hosted: &hosted, pods };
    Box::pin(test(&plane, &backups)).await;
    only_a_manual_change_is_drift(&tenant).await;
    // Only the controllers remove their finalizers. A suspended release stays installed.
    patch(cluster, json!({"suspend": true})).await;
    cluster.kubectl(["-n=tenant", "delete", "helmreleases,ocirepositories", "--all"]).await.unwrap();
}

/// Pushes the chart, and applies the guide's objects with the values of a small release with a backup.
async fn install(
    cluster: &ManagementCluster,
    tenant: &Tenant,
    registry: &Registry,
    example: &str,
    backups: &Backups,
) {
    let shell = Shell::new(tenant).with_environment(registry.environment());

    let mut objects: Vec<Value> =
        example.split("---\n").map(|it| serde_saphyr::from_str(it).unwrap()).collect();
    let spec = &mut objects.last_mut().unwrap()["spec"];
    // Flux then also looks for drift in the middle of a rotation or a restore.
    spec["interval"] = json!("10s");
    spec["valuesFrom"] = json!([{"kind": "ConfigMap", "name": "small"}]);
    spec["values"] = json!({"backup": {
        "url": "/backups",
        "recipients": [backups.recipient()],
        "pod": {
            "volumes": [{"name": "store", "persistentVolumeClaim": {"claimName": "store"}}],
            "volumeMounts": [{"name": "store", "mountPath": "/backups"}],
        },
    }});
    // A pause requires it.

    objects.push(json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "store", "namespace": "tenant"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    }));
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    std::fs::write(shell.directory().join("objects.json"), list.to_string()).unwrap();

    let commands = format!(
        "helm package {chart}
         helm push hosted-control-plane-*.tgz oci://$REGISTRY
         kubectl create secret docker-registry registry --from-file=.dockerconfigjson={login}
         kubectl create configmap small --from-file=values.yaml={chart}/values-small.yaml
         sed s,registry.example/team,$REGISTRY, objects.json | kubectl --kubeconfig={admin} create -f -",
        chart = chart().display(),
        login = registry.login_file().display(),
        admin = cluster.kubeconfig().display(),
    );
    shell.run(&["sh", "-e"], &commands).await;
    until_condition(cluster, "Ready", "InstallSucceeded").await;
}

/// The chart rejects one change, and a new Pod rejects another, which Flux rolls back.
async fn reject_changes(plane: &HostedPlane<'_>) {
    let remediation = manual_block("gitops-flux-rollback");
    let cluster = plane.cluster;
    let servers = plane.pods_of(Component::KubeApiserver).await;
    patch(cluster, json!({"values": {"network": {"serviceSubnets": ["10.111.0.0/16"]}}})).await;
    let message = until_condition(cluster, "Released", "UpgradeFailed").await;
    assert!(message.contains("network.serviceSubnets cannot change"), "{message}");

    let mut spec: Value = serde_saphyr::from_str(&remediation).unwrap();
    spec["upgrade"]["strategy"] = Value::Null;
    spec["upgrade"]["timeout"] = json!("60s");
    spec["values"] = json!({"network": null, "apiServer": {"extraArgs": ["--no-such-flag=true"]}});
    patch(cluster, spec).await;
    eventually("the new Pod rejects the flag", SETTLE_TIMEOUT, async || {
        let verdict = plane.status().await.verdict;
        verdict.find(Reason::ChangeRejected, "no-such-flag").map(drop).ok_or_else(|| format!("{verdict:?}"))
    })
    .await;
    until_condition(cluster, "Remediated", "RollbackSucceeded").await;
    plane.until_healthy(SETTLE_TIMEOUT).await;
    assert_eq!(plane.pods_of(Component::KubeApiserver).await, servers);

    patch(cluster, json!({"upgrade": {"timeout": null}, "values": {"apiServer": null}})).await;
    until_condition(cluster, "Ready", "UpgradeSucceeded").await;
}

async fn only_a_manual_change_is_drift(tenant: &Tenant) {
    const CHANGED: &str = "Deployment/tenant/demo-kube-scheduler changed";
    tenant.kubectl(&["scale", "deployment/demo-kube-scheduler", "--replicas=0"]).await.unwrap();
    let events =
        ["get", "events", "--field-selector=reason=DriftDetected", "--output=jsonpath={.items[*].message}"];
    let drift = eventually("Flux reports the change", SETTLE_TIMEOUT, async || {
        let drift = tenant.kubectl(&events).await?;
        if drift.contains(CHANGED) { Ok(drift) } else { Err(drift) }
    })
    .await;
    assert_eq!(drift.matches("/tenant/").count(), 1, "{drift}");
    tenant
        .kubectl(&["wait", "deployment/demo-kube-scheduler", "--for=jsonpath={.spec.replicas}=1"])
        .await
        .unwrap();
}

/// Creates a Secret in the hosted cluster. Returns its revision once the backup has it.
async fn until_stored(plane: &HostedPlane<'_>, secret: &str) -> u64 {
    eventually("the API serves", SETTLE_TIMEOUT, async || plane.hosted.kubectl(1, &["get", "secrets"]).await)
        .await;
    let admin = plane.admin().await.unwrap();
    let revision = create_secret(&admin.client, "default", secret).await.unsigned_abs();
    eventually("the Secret is stored", SETTLE_TIMEOUT, async || {
        let stored = plane.status().await.backup().and_then(|backup| backup.latest_revision);
        if stored >= Some(revision) { Ok(revision) } else { Err(stored) }
    })
    .await
}

pub(crate) async fn change(cluster: &ManagementCluster, values: Value) {
    patch(cluster, json!({"values": values})).await;
    until_condition(cluster, "Ready", "UpgradeSucceeded").await;
}

async fn patch(cluster: &ManagementCluster, spec: Value) {
    println!("changing the HelmRelease: {spec}");
    let patch = format!("--patch={}", json!({"spec": spec}));
    cluster.kubectl(["-n=tenant", "patch", "helmrelease/demo", "--type=merge", &patch]).await.unwrap();
}

/// Waits for a condition that describes the current spec, and returns its message.
async fn until_condition(cluster: &ManagementCluster, kind: &str, reason: &str) -> String {
    eventually(&format!("the HelmRelease reports {reason}"), SETTLE_TIMEOUT, async || {
        let ran = cluster.kubectl(["-n=tenant", "get", "helmrelease/demo", "--output=json"]).await.unwrap();
        let object: Value = serde_json::from_str(&ran.output).unwrap();
        let (conditions, generation) = (&object["status"]["conditions"], &object["metadata"]["generation"]);
        let found = conditions.as_array().into_iter().flatten().find(|it| {
            it["type"] == kind && it["reason"] == reason && it["observedGeneration"] == *generation
        });
        found.map(|it| it["message"].to_string()).ok_or_else(|| conditions.to_string())
    })
    .await
}
