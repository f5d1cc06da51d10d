//! The values `nodes`, `addons` and `manifests`. No I/O.
#![expect(missing_docs, reason = "values.yaml describes each key")]

use std::path::PathBuf;

use ipnet::IpNet;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::config::scalars::{HostPort, Period};

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Nodes {
    pub join_address: Option<HostPort>,
    pub kubelet_configuration: Map<String, Value>,
    pub serving_certificates: ServingCertificates,
    #[serde(rename = "delayCARotation")]
    pub delay_ca_rotation: bool,
    pub outage_guard: Period,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ServingCertificates {
    pub approve: bool,
    #[serde(rename = "allowedCIDRs", deserialize_with = "crate::config::scalars::cidrs")]
    pub allowed_cidrs: Vec<IpNet>,
    #[serde(rename = "allowedDNSSuffixes")]
    pub allowed_dns_suffixes: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Addons {
    pub image_pull_secrets: Vec<String>,
    #[serde(rename = "coreDNS")]
    pub core_dns: CoreDns,
    pub kube_proxy: KubeProxy,
    pub api_server_proxy: ApiServerProxy,
    pub konnectivity_agent: KonnectivityAgent,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct CoreDns {
    pub enabled: bool,
    pub image: Image,
    pub resources: Option<Map<String, Value>>,
    pub replicas: Option<u16>,
    pub pod: Scheduling,
    pub corefile: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct KubeProxy {
    pub enabled: bool,
    pub image: Image,
    pub resources: Option<Map<String, Value>>,
    pub configuration: Map<String, Value>,
    pub pod: Scheduling,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct KonnectivityAgent {
    pub enabled: bool,
    pub pod: Scheduling,
    pub image: Image,
    pub resources: Option<Map<String, Value>>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ApiServerProxy {
    pub image: Image,
    pub resources: Option<Map<String, Value>>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Image {
    pub repository: Option<String>,
    pub tag: Option<String>,
    pub digest: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Scheduling {
    pub node_selector: Map<String, Value>,
    pub tolerations: Vec<Value>,
    pub affinity: Map<String, Value>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "ManifestKeys")]
pub struct ManifestSource {
    pub location: ManifestLocation,
    pub namespace: Option<String>,
}

#[derive(Debug, Clone)]
pub enum ManifestLocation {
    ConfigMap(String),
    Secret(String),
    Directory(PathBuf),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct ManifestKeys {
    config_map: Option<String>,
    secret: Option<String>,
    directory: Option<PathBuf>,
    namespace: Option<String>,
}

/// A source of manifests names no location, or several.
#[derive(Debug, thiserror::Error)]
#[error("set exactly one of configMap, secret and directory")]
struct NotOneLocation;

impl TryFrom<ManifestKeys> for ManifestSource {
    type Error = NotOneLocation;

    fn try_from(keys: ManifestKeys) -> Result<Self, Self::Error> {
        let location = match (keys.config_map, keys.secret, keys.directory) {
            (Some(name), None, None) => ManifestLocation::ConfigMap(name),
            (None, Some(name), None) => ManifestLocation::Secret(name),
            (None, None, Some(path)) => ManifestLocation::Directory(path),
            _ => return Err(NotOneLocation),
        };
        Ok(Self { location, namespace: keys.namespace.filter(|it| !it.is_empty()) })
    }
}

impl Image {
    /// Returns the reference, with defaults for empty fields. A digest takes precedence over a tag.
    pub fn reference(&self, default_repository: &str, default_tag: &str) -> String {
        let repository = self.repository.as_deref().unwrap_or(default_repository);
        match &self.digest {
            Some(digest) => format!("{repository}@{digest}"),
            None => format!("{repository}:{}", self.tag.as_deref().unwrap_or(default_tag)),
        }
    }
}
