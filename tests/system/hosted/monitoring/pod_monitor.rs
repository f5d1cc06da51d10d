//! A fake Prometheus Operator: turns a `PodMonitor` into a Prometheus scrape configuration.
//!
//! It supports only the fields that the chart uses. An unknown field is an error.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::api::ListParams;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use test_harness::hosted::Tenant;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Specification {
    sample_limit: u64,
    selector: Selector,
    pod_metrics_endpoints: Vec<Endpoint>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Selector {
    match_labels: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Endpoint {
    port: String,
    path: String,
    interval: String,
    scheme: Option<String>,
    #[serde(default)]
    relabelings: Vec<Relabeling>,
    #[serde(default)]
    metric_relabelings: Vec<Relabeling>,
    tls_config: Option<TlsConfiguration>,
}

/// The operator reads these fields in camel case, and Prometheus in snake case.
#[derive(Deserialize, Serialize)]
#[serde(rename_all(deserialize = "camelCase"), deny_unknown_fields)]
struct Relabeling {
    action: String,
    regex: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_labels: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target_label: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replacement: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TlsConfiguration {
    server_name: String,
    ca: Source,
    cert: Source,
    key_secret: Key,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
enum Source {
    ConfigMap(Key),
    Secret(Key),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Key {
    name: String,
    key: String,
}

/// Returns the `scrape_configs` for the Pods that exist now. TLS files are written to `directory`.
pub(super) async fn scrape_configurations(tenant: &Tenant, monitor: &Value, directory: &Path) -> Vec<Value> {
    let job = format!("{}/{}", tenant.namespace(), monitor["metadata"]["name"].as_str().unwrap());
    let monitor: Specification = serde_json::from_value(monitor["spec"].clone()).unwrap();
    let labels: Vec<_> =
        monitor.selector.match_labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let pods = tenant.objects::<Pod>().list(&ListParams::default().labels(&labels.join(","))).await.unwrap();

    let mut configurations = Vec::new();
    for endpoint in monitor.pod_metrics_endpoints {
        let mut configuration = json!({
            "job_name": format!("{job}/{}", endpoint.port),
            "sample_limit": monitor.sample_limit,
            "metrics_path": endpoint.path,
            "scrape_interval": endpoint.interval,
            "scheme": endpoint.scheme.as_deref().unwrap_or("http"),
            "relabel_configs": endpoint.relabelings,
            "metric_relabel_configs": endpoint.metric_relabelings,
            "static_configs": pods.iter().filter_map(|pod| target(pod, &job, &endpoint.port)).collect::<Vec<_>>(),
        });
        if let Some(tls) = endpoint.tls_config {
            configuration["tls_config"] = json!({
                "server_name": tls.server_name,
                "ca_file": tls.ca.write(tenant, directory).await,
                "cert_file": tls.cert.write(tenant, directory).await,
                "key_file": Source::Secret(tls.key_secret).write(tenant, directory).await,
            });
        }
        configurations.push(configuration);
    }
    configurations
}

/// The target for the Pod's port of that name, with the labels that the operator gives it.
fn target(pod: &Pod, job: &str, port_name: &str) -> Option<Value> {
    // The operator's `filterRunning` is on by default.
    if matches!(pod.status.as_ref()?.phase.as_deref(), Some("Failed" | "Succeeded")) {
        return None;
    }

    let (container, port) = pod.spec.as_ref()?.containers.iter().find_map(|container| {
        let port = container.ports.iter().flatten().find(|port| port.name.as_deref() == Some(port_name))?;
        Some((&container.name, port.container_port))
    })?;
    let mut labels = json!({
        "job": job,
        "namespace": pod.metadata.namespace,
        "pod": pod.metadata.name,
        "container": container,
        "endpoint": port_name,
    });
    for (name, value) in pod.metadata.labels.iter().flatten() {
        let name = name.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
        labels[format!("__meta_kubernetes_pod_label_{name}")] = json!(value);
    }
    Some(json!({"targets": [format!("{}:{port}", pod.status.as_ref()?.pod_ip.as_ref()?)], "labels": labels}))
}

impl Source {
    async fn write(&self, tenant: &Tenant, directory: &Path) -> PathBuf {
        let (key, content) = match self {
            Self::Secret(Key { name, key }) => {
                (key, tenant.objects::<Secret>().get(name).await.unwrap().data.unwrap()[key].0.clone())
            }
            Self::ConfigMap(Key { name, key }) => (
                key,
                tenant.objects::<ConfigMap>().get(name).await.unwrap().data.unwrap()[key].clone().into(),
            ),
        };
        let path = directory.join(key);
        std::fs::write(&path, content).unwrap();
        path
    }
}
