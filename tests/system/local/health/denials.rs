//! A denial by the hosted cluster is a problem in the status. An operator's mistake is unreadiness.

use std::time::Duration;

use base_process::{ChildExit, Spawn, capture};
use net::health::Reason;
use test_harness::{Health, LocalPlane, SMALLEST, component, eventually};
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(150);
const POLICY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/local/health/denials.yaml");
/// A supervisor waits 10 s, and then tries all lists of its scheduler in 10 s.
const SEARCH_TIME: Duration = Duration::from_secs(30);

async fn kubectl(plane: &LocalPlane, arguments: &[&str]) {
    let kubeconfig = format!("--kubeconfig={}", plane.kubeconfig().display());
    let spawn = Spawn::new(component("kubectl")).arguments([&[kubeconfig.as_str()], arguments].concat());
    let ran = capture(&spawn.allow_any_thread(), TIMEOUT).await.unwrap();
    assert_eq!(ran.exit, ChildExit::Exited(0), "{}", String::from_utf8_lossy(&ran.stderr));
}

/// Gives the scheduler's role to `user` alone, in a way that a restart does not undo.
async fn bind_scheduler_role(plane: &LocalPlane, user: &str) {
    let patch = serde_json::json!({
        "metadata": {"annotations": {"rbac.authorization.kubernetes.io/autoupdate": "false"}},
        "subjects": [{"kind": "User", "name": user}],
    });
    kubectl(plane, &["patch", "clusterrolebinding/system:kube-scheduler", "-p", &patch.to_string()]).await;
    let leases = "rolebinding/system::leader-locking-kube-scheduler";
    kubectl(plane, &["patch", "--namespace=kube-system", leases, "-p", &patch.to_string()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_degrades_the_control_plane_but_fails_no_start_or_wait() {
    let manifests = tempfile::tempdir().unwrap();
    let source = format!("--set-json=manifests={}", serde_json::json!([{"directory": manifests.path()}]));
    let write_manifest = |name: &str| {
        let text = format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}}}");
        base_fs::write_private(&manifests.path().join("map.yaml"), format!("---\n{text}").as_bytes())
            .unwrap();
    };
    write_manifest("allowed");
    let mut plane = LocalPlane::ready(&[&SMALLEST[..], &[&source]].concat()).await;
    kubectl(&plane, &["create", "-f", POLICY]).await;
    let errors = eventually("the policy is in effect", TIMEOUT, async || {
        let errors = plane.command(&["kubeconfig", "--ttl=1h"]).await.2;
        if errors.contains("denied request") { Ok(errors) } else { Err(errors) }
    })
    .await;
    assert!(errors.contains(r#"\u001b[1m'tenant'""#) && !errors.contains('\x1b'), "{errors:?}");

    kubectl(&plane, &["delete", "clusterrolebinding/pilothouse:kubelet-clients"]).await;
    bind_scheduler_role(&plane, "nobody").await;
    // All processes are new, as after an upgrade or a restore.
    plane.stop().await;
    write_manifest("from-operator");
    plane.start();
    plane.until_ready(TIMEOUT).await;
    let denied = ["pilothouse:kubelet-clients", "from-operator", "list /api", "leader Lease", "'tenant'\""];
    plane
        .until_verdict("all denials are reported", TIMEOUT, |it| {
            denied.iter().all(|part| it.is_degraded_by(Reason::RequestsDenied, part))
        })
        .await;
    let (code, output, errors) = plane.command(&["wait", "--timeout=30s"]).await;
    assert!(code == 0 && output.contains("but degraded"), "{output}{errors}");

    kubectl(&plane, &["delete", "-f", POLICY]).await;
    bind_scheduler_role(&plane, "system:kube-scheduler").await;
    plane.until_verdict("the problems have ended", TIMEOUT, |it| it.health == Health::Ready).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduler_stays_unready_if_the_operator_has_disabled_an_api_that_it_needs() {
    let mistake = "--set=apiServer.extraArgs={--runtime-config=storage.k8s.io/v1/csistoragecapacities=false}";
    let mut plane = LocalPlane::planned(&[&SMALLEST[..], &[mistake]].concat());
    plane.start();
    let unsynced_since = std::cell::OnceCell::new();
    plane
        .until("the supervisor has tried all lists", TIMEOUT, |all| {
            let scheduler = all.iter().find(|it| it.name == "kube-scheduler-0");
            let seen = format!("{scheduler:?}");
            assert!(!scheduler.is_some_and(|it| it.ready), "{seen}");
            seen.contains("its caches") && unsynced_since.get_or_init(Instant::now).elapsed() > SEARCH_TIME
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduler_names_the_api_that_a_feature_gate_needs() {
    let mut plane =
        LocalPlane::planned(&[&SMALLEST[..], &["--set=featureGates.GenericWorkload=true"]].concat());
    plane.start();
    plane
        .until("the scheduler names the resource and the flag", TIMEOUT, |all| {
            let scheduler = format!("{:?}", all.iter().find(|it| it.name == "kube-scheduler-0"));
            scheduler.contains("v1beta1.PodGroup") && scheduler.contains("--runtime-config")
        })
        .await;
}
