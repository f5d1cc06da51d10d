//! Runs a Pilothouse binary with the values that it gets in a Pod. Directories stand in for volumes,
//! and a loopback address for the Pod IP.

use base_names::{Component, ports};
use base_process::Spawn;
use serde_json::{Value, json};
use test_harness::{Process, binary, node_tool};

use super::TIMEOUT;
use super::management::Management;

/// Prepares the binary of `component` with the settings of every Pod and with `values`. Starts nothing.
pub(crate) fn prepare_pod(
    management: &Management,
    component: Component,
    name: &str,
    address: &str,
    values: &Value,
) -> Process {
    let home = management.home(name);
    let common = json!({
        "listenAddress": address,
        "logging": {"format": "text"},
        "instance": {
            "name": name,
            "addresses": [address],
            "runtimeDirectory": home.join("runtime"),
            "dataDirectory": home.join("data"),
            "terminationMessagePath": home.join("termination-message"),
        },
        "credentials": {"tokenFile": home.join("caller-token")},
        "peers": {"certificate-authority": {"url": management.authority()}},
        "state": {"trust": {"object": "demo-trust"}},
        "management": {"url": management.server(), "credentialsDirectory": home.join("credentials")},
    });

    let child = match component {
        Component::ClusterBootstrap | Component::EtcdBackup => None,
        Component::Konnectivity => Some(node_tool("proxy-server")),
        _ => Some(test_harness::component(component.name())),
    };
    let mut spawn = Spawn::new(binary(component.supervisor()))
        .arguments(["run", &format!("--set-json={common}"), &format!("--set-json={values}")])
        .hostname(name);
    if component == Component::KubeApiserver {
        // Some platforms inject a proxy. No connection to etcd, a Pod or a webhook may use it.
        spawn =
            spawn.environment("HTTPS_PROXY", "http://127.0.0.1:1").environment("NO_PROXY", ".cluster.local");
    }
    if let Some(child) = child {
        spawn = spawn.arguments(["--"]).arguments([child]);
    }

    Process::new(name, spawn, &home.join("log"), &format!("{address}:{}", ports::HEALTH))
}

/// Waits until the texts of the status contain all of `parts`.
pub(crate) async fn until_reported(pod: &Process, parts: &[&str]) {
    pod.until(&format!("the status has {parts:?}"), TIMEOUT, |status| {
        let observation = status.last_observation.as_deref().unwrap_or_default();
        let reported = format!("{} {observation} {}", status.reason, status.not_ready_reason);
        parts.iter().all(|part| reported.contains(part))
    })
    .await;
}
