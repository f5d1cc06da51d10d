//! `pilothouse kubeconfig` and `pilothouse diagnose` with a release, and the value that revokes
//! admin kubeconfigs.

use std::path::Path;
use std::time::Duration;

use base_names::Component;
use base_process::{ChildExit, Spawn, capture};
use k8s_openapi::api::core::v1::Secret;
use kube::api::ListParams;
use test_harness::hosted::{HostedPlane, Tenant, TestNodes, with_release_on};
use test_harness::{binary, eventually, unpack};

const TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_value_revokes_all_kubeconfigs_and_diagnose_leaks_nothing() {
    let settings = [
        "--set=etcd.replicas=1,apiServer.replicas=1,controllerManager.replicas=1,scheduler.replicas=1",
        "--set=certificateAuthority.replicas=1,konnectivity.enabled=false",
        "--set=scheduler.extraEnv[0].name=ANYTHING,scheduler.extraEnv[0].value=planted",
    ];
    with_release_on(TestNodes::shared(1).await, &settings, 6, async |plane, tenant| {
        let directory = tempfile::tempdir().unwrap();
        Box::pin(diagnose_leaks_nothing(tenant, directory.path())).await;
        Box::pin(revoke(plane, tenant, directory.path())).await;
    })
    .await;
}

async fn revoke(plane: &HostedPlane<'_>, tenant: &Tenant, directory: &Path) {
    let (admin, short, current) =
        (directory.join("admin"), directory.join("short"), directory.join("current"));
    std::fs::write(&admin, pilothouse(tenant, &["kubeconfig"]).await).unwrap();
    std::fs::write(&short, pilothouse(tenant, &["kubeconfig", "--ttl=1h"]).await).unwrap();
    let until_allowed = async |what: &str, expected: [&str; 3]| {
        eventually(what, TIMEOUT, async || {
            std::fs::write(&current, pilothouse(tenant, &["kubeconfig"]).await).unwrap();
            for (kubeconfig, expected) in [&admin, &short, &current].into_iter().zip(expected) {
                let answer = plane.hosted.kubectl_as(1, kubeconfig, &["get", "namespace", "default"]).await;
                let (Ok(text) | Err(text)) = &answer;
                if !text.contains(expected) {
                    return Err((kubeconfig.clone(), answer));
                }
            }
            Ok(())
        })
        .await;
    };
    until_allowed("all kubeconfigs work", ["Active"; 3]).await;
    plane.release.change(&["--set=certificateAuthority.rotation.adminKubeconfig=2"]).await;
    until_allowed("only the new kubeconfig works", ["Forbidden", "Forbidden", "Active"]).await;

    let emergency = directory.join("emergency");
    std::fs::write(&emergency, pilothouse(tenant, &["kubeconfig", "--emergency"]).await).unwrap();
    let identity = plane.hosted.kubectl_as(1, &emergency, &["auth", "whoami"]).await.unwrap();
    assert!(identity.contains("system:masters"), "{identity}");

    plane.hosted.refresh_kubeconfig(tenant, plane.release).await;
    plane.until_healthy(TIMEOUT).await;
    let roll_back = async || drop(plane.release.roll_back().await);
    plane.replaced(Component::CertificateAuthority, TIMEOUT, roll_back).await;
    // A new cluster-bootstrap is ready only after it has reconciled the binding.
    plane.roll(Component::ClusterBootstrap, TIMEOUT).await;
    until_allowed("a rollback does not undo the revocation", ["Forbidden", "Forbidden", "Active"]).await;
}

async fn diagnose_leaks_nothing(tenant: &Tenant, directory: &Path) {
    eventually("the API servers have recorded their version", TIMEOUT, async || {
        tenant.kubectl(&["get", "configmap", "demo-version-record"]).await
    })
    .await;
    let archive = directory.join("archive.tar.gz");
    pilothouse(tenant, &["diagnose", archive.to_str().unwrap()]).await;
    let files = unpack(&archive);
    assert_eq!(files.get("problems.txt"), None);
    assert!(files["status.txt"].contains("demo-etcd-0") && files["events.txt"].contains("Pod/demo-etcd-0"));
    assert!(
        files["logs/demo-etcd-0/etcd.log"].contains("etcd")
            && files["objects/pods.json"].contains("ANYTHING")
    );

    let mut secrets = vec!["planted".to_owned()];
    for secret in tenant.objects::<Secret>().list(&ListParams::default()).await.unwrap() {
        for value in secret.data.unwrap_or_default().values() {
            let text = String::from_utf8_lossy(&value.0);
            secrets.extend(text.split_once("PRIVATE KEY-----\n").map(|(_, key)| key[..64].to_owned()));
        }
    }
    assert!(secrets.len() > 5, "the CA keys were not found");
    for (name, content) in &files {
        assert!(!secrets.iter().any(|secret| content.contains(secret)), "{name} contains a secret");
    }
}

/// Runs a command for the release as the tenant, and returns its stdout.
async fn pilothouse(tenant: &Tenant, arguments: &[&str]) -> Vec<u8> {
    let spawn = Spawn::new(binary("pilothouse"))
        .arguments(arguments)
        .arguments(["--release=demo", "--request-timeout=30s", "--namespace", tenant.namespace()])
        .arguments([Path::new("--kubeconfig"), tenant.kubeconfig()])
        .allow_any_thread();
    let captured = capture(&spawn, TIMEOUT).await.unwrap();
    assert_eq!(captured.exit, ChildExit::Exited(0), "{}", String::from_utf8_lossy(&captured.stderr));
    captured.stdout
}
