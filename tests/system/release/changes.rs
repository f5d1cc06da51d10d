//! One value upgrades Kubernetes. A harmful value is rejected while the cluster keeps serving.

use base_names::Component::{CertificateAuthority, ClusterBootstrap, KubeApiserver, KubeControllerManager};
use serde_json::json;
use test_harness::hosted::{HostedPlane, Upgrade, WORKER_TIMEOUT, Workers, upgrade_versions};
use test_harness::{Load, assert_no_failures, eventually};

const OTHER_SUBNET: &str = "--set=network.serviceSubnets={10.101.0.0/16}";

pub(super) async fn upgrade(plane: &HostedPlane<'_>) {
    let versions = upgrade_versions().await;
    let [older, newer] = versions.as_slice() else { panic!("expected two versions: {versions:?}") };
    let upgrade = Upgrade { plane, tenant: plane.release.tenant(), older, newer };
    upgrade.recorded(older).await;
    Box::pin(upgrade.roll_back_partial_upgrade()).await;
    Box::pin(upgrade.upgrade_kubernetes()).await;
    Box::pin(upgrade.check_downgrade_rejected()).await;
}

pub(super) async fn reject(workers: &Workers<'_>) {
    let (plane, release) = (&workers.plane, workers.plane.release);
    let load = Load::start(plane.cluster, 1, plane.hosted).await;
    let error = release.upgrade_rejected(&[OTHER_SUBNET]).await;
    assert!(error.contains("network.serviceSubnets cannot change"), "{error}");
    let other_address = "--set=apiServer.externalAddresses={other.example}";
    let error = release.upgrade_rejected(&[other_address]).await;
    assert!(error.contains("Nodes reach the API at"), "{error}");

    let mut serving = Vec::new();
    for component in [CertificateAuthority, KubeApiserver, KubeControllerManager, ClusterBootstrap] {
        serving.push((component, plane.uids_of(component).await));
    }
    release.sync(&[OTHER_SUBNET]).await;
    for (component, _) in &serving {
        plane.until_change_rejected(*component, "set network.serviceSubnets to", WORKER_TIMEOUT).await;
    }
    let waited = release.wait().await.unwrap_err();
    assert!(waited.contains("network.serviceSubnets cannot change"), "{waited}");
    workers.until(&["--namespace=kube-system", "delete", "pods", "--selector=k8s-app=kube-dns"]).await;
    workers.until_add_ons_ready().await;

    release.sync(&[]).await;
    release.wait().await.unwrap();
    for (component, before) in serving {
        eventually("only the old Pods remain", WORKER_TIMEOUT, async || {
            let now = plane.uids_of(component).await;
            if now == before { Ok(()) } else { Err(now) }
        })
        .await;
    }
    Box::pin(kubelets_stay_authorized(workers)).await;
    assert_no_failures(&load.finish("harmful changes rejected").await);
}

/// Helm rejects the flag. Only the new API server can read a file.
async fn kubelets_stay_authorized(workers: &Workers<'_>) {
    let (plane, release) = (&workers.plane, workers.plane.release);
    let error = release.upgrade_rejected(&["--set=apiServer.extraArgs={--authorization-mode=RBAC}"]).await;
    assert!(error.contains("lock all kubelets out"), "{error}");

    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration",
        "authorizers": [{"type": "RBAC", "name": "rbac"}],
    });
    let content = format!("--from-literal=config={file}");
    workers.tenant.kubectl(&["create", "configmap", "authorization", &content]).await.unwrap();
    let values = [
        "--set=apiServer.extraArgs={--authorization-config=/authorization/config}",
        r#"--set-json=apiServer.pod.volumes=[{"name":"authorization","configMap":{"name":"authorization"}}]"#,
        r#"--set-json=apiServer.pod.volumeMounts=[{"name":"authorization","mountPath":"/authorization"}]"#,
    ];
    release.sync(&values).await;
    plane.until_change_rejected(KubeApiserver, "add the Node authorizer", WORKER_TIMEOUT).await;
    let waited = release.wait().await.unwrap_err();
    assert!(waited.contains("lock all kubelets out"), "{waited}");
    // Only an authorized kubelet can start the new Pods.
    workers.until(&["--namespace=kube-system", "delete", "pods", "--selector=k8s-app=kube-dns"]).await;
    workers.until_add_ons_ready().await;
    release.sync(&[]).await;
    release.wait().await.unwrap();
}
