//! Resolves a `PodMonitor` into scrape targets, as Prometheus would. Unknown fields are errors.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hosted_tests::{Release, Tenant};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::api::ListParams;
use net_tls::TlsFiles;
use serde::Deserialize;
use serde_json::Value;

/// Prometheus' default scrape timeout.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Specification {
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
    #[serde(default)]
    scheme: Option<String>,
    #[serde(default)]
    relabelings: Vec<Relabeling>,
    tls_config: Option<TlsConfiguration>,
}

/// A `drop` rule. Only a literal regular expression is supported.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Relabeling {
    source_labels: [String; 1],
    regex: String,
    action: String,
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

/// A scrape target.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) component: String,
    /// The port's name.
    pub(crate) port: String,
    scheme: String,
    address: SocketAddr,
    path: String,
    /// The TLS server name and files.
    pub(crate) tls: Option<(String, TlsFiles)>,
}

impl Target {
    /// Returns the response status and body, with or without the client certificate.
    pub(crate) async fn scrape(self, with_certificate: bool) -> Result<(u16, String), String> {
        let text = |error: &dyn std::error::Error| format!("{error:?}");
        let (client, host) = match &self.tls {
            None => (reqwest::Client::builder().tls_certs_only([]).timeout(TIMEOUT).no_proxy().build(), None),
            Some((name, files)) => {
                let own = with_certificate.then_some(files);
                let client =
                    net_tls::http_client_for_address(&files.authority, own, TIMEOUT, name, self.address);
                (Ok(client.map_err(|error| text(&error))?), Some(name))
            }
        };
        let client = client.map_err(|error| text(&error))?;
        let host =
            host.map_or_else(|| self.address.to_string(), |name| format!("{name}:{}", self.address.port()));
        let url = format!("{}://{host}{}", self.scheme, self.path);
        let response = client.get(url).send().await.map_err(|error| text(&error))?;
        Ok((response.status().as_u16(), response.text().await.map_err(|error| text(&error))?))
    }
}

/// Returns one target for each endpoint and each Pod that has its port.
pub(crate) async fn targets(tenant: &Tenant, release: &Release<'_>, directory: &Path) -> Vec<Target> {
    let line = ["get", "podmonitor", release.name(), "--output=json"];
    let mut monitor: Value = serde_json::from_str(&tenant.kubectl(&line).await.unwrap()).unwrap();
    let monitor: Specification = serde_json::from_value(monitor["spec"].take()).unwrap();
    let labels: Vec<String> =
        monitor.selector.match_labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let selected = ListParams::default().labels(&labels.join(","));
    let pods = tenant.objects::<Pod>().list(&selected).await.unwrap().items;
    let mut targets = Vec::new();
    for endpoint in monitor.pod_metrics_endpoints {
        assert_eq!(endpoint.interval, "15s");
        let tls = match &endpoint.tls_config {
            None => None,
            Some(tls) => Some((tls.server_name.clone(), files(tenant, tls, directory).await)),
        };
        for pod in &pods {
            let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
            let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
            let port = ports.find(|port| port.name.as_ref() == Some(&endpoint.port));
            let labels = pod.metadata.labels.clone().unwrap_or_default();
            let (Some(port), false) = (port, endpoint.relabelings.iter().any(|rule| rule.drops(&labels)))
            else {
                continue;
            };
            let address = pod.status.as_ref().and_then(|status| status.pod_ip.as_ref()).unwrap();
            targets.push(Target {
                component: labels["app.kubernetes.io/component"].clone(),
                port: endpoint.port.clone(),
                scheme: endpoint.scheme.clone().unwrap_or_else(|| "http".to_owned()),
                address: format!("{address}:{}", port.container_port).parse().unwrap(),
                path: endpoint.path.clone(),
                tls: tls.clone(),
            });
        }
    }
    targets
}

impl Relabeling {
    fn drops(&self, labels: &BTreeMap<String, String>) -> bool {
        assert_eq!(self.action, "drop");
        let is_word = |character: char| character.is_ascii_alphanumeric() || character == '-';
        assert!(self.regex.chars().all(is_word), "{}", self.regex);
        let named = |label: &str| {
            let name: String = label
                .chars()
                .map(|character| if character.is_ascii_alphanumeric() { character } else { '_' })
                .collect();
            format!("__meta_kubernetes_pod_label_{name}")
        };
        labels.iter().any(|(label, value)| named(label) == self.source_labels[0] && *value == self.regex)
    }
}

async fn files(tenant: &Tenant, tls: &TlsConfiguration, directory: &Path) -> TlsFiles {
    let of_secret = async |key: &Key| {
        let secret = tenant.objects::<Secret>().get(&key.name).await.unwrap();
        written(directory, &key.key, &secret.data.unwrap()[&key.key].0)
    };
    let of = async |source: &Source| match source {
        Source::Secret(key) => of_secret(key).await,
        Source::ConfigMap(key) => {
            let map = tenant.objects::<ConfigMap>().get(&key.name).await.unwrap();
            written(directory, &key.key, map.data.unwrap()[&key.key].as_bytes())
        }
    };
    TlsFiles {
        authority: of(&tls.ca).await,
        certificate: of(&tls.cert).await,
        key: of_secret(&tls.key_secret).await,
    }
}

fn written(directory: &Path, name: &str, content: &[u8]) -> PathBuf {
    let path = directory.join(name);
    std::fs::write(&path, content).unwrap();
    path
}
