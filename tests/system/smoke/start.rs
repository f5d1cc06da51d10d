//! Checks on a freshly started control plane.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_names::environment::{GOMEMLIMIT, HTTP2_PING_TIMEOUT_SECONDS, HTTP2_READ_IDLE_TIMEOUT_SECONDS};
use base_names::files;
use base_process::{ChildExit, Spawn, capture};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::Api;
use test_harness::{
    Instance, LocalPlane, START_TIMEOUT, binary, client, component, eventually, lease_holder,
    without_warnings,
};

/// Starts a control plane of the default size and checks its initial state.
pub(crate) async fn start() -> LocalPlane {
    let mut plane = LocalPlane::planned(&[]);
    // Supervisors must not override variables that the user has set for a component.
    plane.set_environment(&[(GOMEMLIMIT, "1900MiB"), (HTTP2_PING_TIMEOUT_SECONDS, "4")]);
    plane.start();
    without_warnings(&plane, plane.until_ready(START_TIMEOUT)).await;

    let instances = plane.instances().await.unwrap();
    for (component, count) in [
        ("certificate-authority", 1),
        ("etcd", 3),
        ("kube-apiserver", 2),
        ("kube-controller-manager", 2),
        ("kube-scheduler", 2),
        ("cluster-bootstrap", 1),
    ] {
        let found = instances.iter().filter(|instance| instance.component == component).count();
        assert_eq!(found, count, "{component}: {instances:#?}");
    }
    assert!(instances.iter().all(|instance| instance.restarts == 0), "{instances:#?}");
    let leaders = |component: &str| {
        instances.iter().filter(|it| it.component == component && it.leader == Some(true)).count()
    };
    assert_eq!(leaders("etcd"), 1, "{instances:#?}");

    let controllers = ["kube-controller-manager", "kube-scheduler"];
    for controller in instances.iter().filter(|it| controllers.contains(&it.component.as_str())) {
        let environment = controller.child_environment();
        for (name, value) in [
            (HTTP2_READ_IDLE_TIMEOUT_SECONDS, None),
            (HTTP2_PING_TIMEOUT_SECONDS, Some("4")),
            (GOMEMLIMIT, Some("1900MiB")),
        ] {
            let found = environment.get(name).map(String::as_str);
            assert_eq!(found, value, "{name} of {}", controller.name);
        }
    }
    anonymous_clients_reach_only_health_endpoints(&plane, &instances).await;
    every_certificate_is_listed(&plane.state_directory()).await;

    // kubectl works with the kubeconfig whose path the CLI prints.
    let (code, printed, _) = plane.command(&["kubeconfig", "--path"]).await;
    assert_eq!((code, printed.trim()), (0, plane.kubeconfig().to_str().unwrap()));
    let spawn = Spawn::new(component("kubectl"))
        .arguments(["--kubeconfig", printed.trim(), "get", "namespaces", "--output", "name"])
        .allow_any_thread();
    let answer = capture(&spawn, Duration::from_secs(20)).await.unwrap();
    assert_eq!(answer.exit, ChildExit::Exited(0), "{answer:?}");
    let namespaces = String::from_utf8(answer.stdout).unwrap();
    assert!(namespaces.lines().any(|namespace| namespace == "namespace/kube-system"), "{namespaces}");

    let client = client(&plane.kubeconfig()).await;
    for lease in ["kube-controller-manager", "kube-scheduler"] {
        eventually(&format!("lease {lease} is held"), Duration::from_secs(20), async || match lease_holder(
            &client, lease,
        )
        .await
        {
            Ok(Some(holder)) => Ok(holder),
            other => Err(other),
        })
        .await;
    }
    eventually("the default ServiceAccount exists", Duration::from_secs(20), async || {
        Api::<ServiceAccount>::default_namespaced(client.clone()).get("default").await
    })
    .await;
    plane
}

/// Anonymous authentication is enabled for four paths only, and RBAC still applies to those.
async fn anonymous_clients_reach_only_health_endpoints(plane: &LocalPlane, instances: &[Instance]) {
    let bundle = plane.state_directory().join(files::TRUST).join(files::CLUSTER_BUNDLE);
    let anonymous = net::tls::http_client(&bundle, None, Duration::from_secs(10)).unwrap();
    for server in instances.iter().filter(|instance| instance.component == "kube-apiserver") {
        let port = server.child_flag("secure-port").unwrap();
        for (path, code) in [
            ("/livez", 200),
            ("/readyz", 200),
            ("/healthz", 200),
            // Authenticated as system:anonymous. Unlike kubeadm, Pilothouse grants it no access.
            ("/api/v1/namespaces/kube-public/configmaps/cluster-info", 403),
            ("/api/v1/namespaces/kube-public/configmaps", 401),
            ("/api", 401),
            ("/version", 401),
            ("/livez/ping", 401),
        ] {
            let answer = anonymous.get(format!("https://127.0.0.1:{port}{path}")).send().await.unwrap();
            let (found, body) = (answer.status().as_u16(), answer.text().await.unwrap());
            assert_eq!(found, code, "{path} of {}: {body}", server.name);
            assert_eq!(found == 403, body.contains("system:anonymous"), "{path}: {body}");
        }
    }
}

/// `certificate-authority inspect` lists and describes every file that contains a certificate.
async fn every_certificate_is_listed(state: &Path) {
    let spawn = Spawn::new(binary("certificate-authority"))
        .arguments(["inspect", "-o", "json", "--state-dir"])
        .arguments([state])
        .allow_any_thread();
    let answer = capture(&spawn, Duration::from_secs(20)).await.unwrap();
    assert_eq!(answer.exit, ChildExit::Exited(0), "{answer:?}");
    let listed: Vec<serde_json::Value> = serde_json::from_slice(&answer.stdout).unwrap();
    assert!(listed.iter().all(|certificate| certificate["profile"].is_string()), "{listed:#?}");
    let listed = listed.iter().map(|certificate| state.join(certificate["file"].as_str().unwrap()));
    assert_eq!(listed.collect::<BTreeSet<_>>(), files_with_certificates(state));
}

/// Finds certificates by file content. Skips etcd's data directory, which holds API objects.
fn files_with_certificates(directory: &Path) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    for entry in std::fs::read_dir(directory).unwrap().flatten() {
        let (path, kind) = (entry.path(), entry.file_type().unwrap());
        if kind.is_dir() && entry.file_name() != "data" {
            found.extend(files_with_certificates(&path));
        } else if kind.is_file() {
            // A temporary file may have been renamed since the directory was listed.
            let content = std::fs::read(&path).unwrap_or_default();
            let content = String::from_utf8_lossy(&content);
            let marks = ["-----BEGIN CERTIFICATE-----", "certificate-authority-data: "];
            if marks.iter().any(|mark| content.contains(mark)) {
                found.insert(path);
            }
        }
    }
    found
}
