//! Writes the values that keep a cluster's settings. No I/O.

use serde_json::{Value, json};
use supervisor_flags::{KubernetesVersion, VersionError};
use supervisor_runtime::config::{Config, ConfigError, Document};

use crate::setting::{Setting, items, keeping_values, text};
use crate::{ConfigMaps, differences, kubeadm};

/// The change that needs a step on every node.
pub(crate) const SERVING_CERTIFICATES: &str =
    "Nodes that join or upgrade get serverTLSBootstrap: true, because the API servers verify kubelets.";

/// The input cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// The input has no ConfigMaps of kubeadm.
    #[error(
        "the input is not a list with the ConfigMap kubeadm-config; create it with `kubectl -n kube-system \
         get configmap kubeadm-config kubelet-config kube-proxy --ignore-not-found -o yaml`"
    )]
    NotKubeadm,
    /// The input is not YAML or JSON.
    #[error(transparent)]
    Syntax(#[from] ConfigError),
    /// Pilothouse does not run the cluster's Kubernetes version.
    #[error("cannot keep the kubernetesVersion in the ConfigMap kubeadm-config; run `kubeadm upgrade` first")]
    Version(#[from] VersionError),
}

/// Returns a values file for the chart. `list` is kubectl's YAML or JSON list of ConfigMaps,
/// and errors call it `source`. Comments name the settings and the defaults that the values do not keep.
pub fn values_file(list: &str, source: &str) -> Result<String, InputError> {
    let maps = parse_config_maps(list, source)?;
    // Without this document, the values would describe another cluster.
    let cluster = maps["kubeadm-config"].get("ClusterConfiguration").ok_or(InputError::NotKubeadm)?;
    Document::parse(cluster, "the ClusterConfiguration in kubeadm-config")?;

    let kubeadm::OldCluster { mut settings, version, configuration } = kubeadm::read(&maps);
    set_aside_rejected(&mut settings);
    let mut values = keeping_values(&settings);

    let changes: Vec<_> = settings.iter().filter_map(|it| it.change(&values)).collect();
    let mut lines = Vec::new();
    if !changes.is_empty() {
        lines.push("# Keep these settings yourself, or add import/NAME to acceptedChanges:".to_owned());
        lines.extend(changes.iter().map(|change| format!("# - {change}")));
    }

    lines.push("# These defaults differ from the old cluster, and need no consent:".to_owned());
    lines.push(format!("# - {SERVING_CERTIFICATES}"));
    lines.extend(differences::describe(&configuration).iter().map(|change| format!("# - {change}")));

    values["import"] = json!({"secretName": "kubeadm-pki", "awaitSnapshot": true});
    // The old cluster's own add-ons are in the snapshot, and keep running.
    for addon in ["coreDNS", "kubeProxy"] {
        values["addons"][addon]["enabled"] = false.into();
    }

    if let Some(stored) = version {
        // This drops a vendor's suffix, which no upstream image has.
        let version = KubernetesVersion::parse(&stored)?;
        values["kubernetesVersion"] = version.to_string().into();
        if !version.is_tested() {
            lines.push(format!("# Pilothouse has not been tested with Kubernetes {version}."));
            values["allowUntestedKubernetes"] = true.into();
        }
    }

    // If the conversion fails, print JSON, which is valid YAML too.
    lines.push(serde_saphyr::to_string(&values).unwrap_or_else(|_| values.to_string()));
    Ok(lines.join("\n"))
}

/// Reads kubectl's list, or single ConfigMaps in one or more documents. Items without data are skipped.
fn parse_config_maps(list: &str, source: &str) -> Result<ConfigMaps, InputError> {
    let mut maps = ConfigMaps::new();
    for Document(keys) in Document::parse_each(list, source)? {
        let document = Value::Object(keys);
        for item in items(&document["items"]).iter().chain([&document]) {
            if let Ok(data) = serde_json::from_value(item["data"].clone()) {
                maps.insert(text(&item["metadata"]["name"]).to_owned(), data);
            }
        }
    }

    if !maps.contains_key("kubeadm-config") {
        return Err(InputError::NotKubeadm);
    }
    Ok(maps)
}

/// Gives each setting that an install would reject the rejection as its obstacle.
///
/// An error names a key, but not the item of a list. The settings are therefore added one at a time.
/// One setting can need a later one, as a small Pod subnet needs `--node-cidr-mask-size`, so the
/// rejected ones are tried again until no more are accepted.
fn set_aside_rejected(settings: &mut [Setting]) {
    let Err(error) = validate(settings) else { return };

    // First set all settings aside. The loop admits them again one by one.
    let mut pending: Vec<_> = (0..settings.len()).filter(|it| settings[*it].obstacle.is_none()).collect();
    for &index in &pending {
        settings[index].obstacle = Some(error.to_string());
    }

    loop {
        let mut rejected = Vec::new();
        for &index in &pending {
            // Without an obstacle, the setting is among the values that are validated.
            settings[index].obstacle = None;
            if let Err(rejection) = validate(settings) {
                settings[index].obstacle = Some(rejection.problem);
                rejected.push(index);
            }
        }

        if rejected.len() == pending.len() {
            return;
        }
        pending = rejected;
    }
}

/// Applies the rules that the chart and `pilothouse up` share.
fn validate(settings: &[Setting]) -> Result<(), ConfigError> {
    let document = Document(keeping_values(settings).as_object().cloned().unwrap_or_default());
    let config = Config::new(&document)?;
    config.validate()?;
    document.check_upstream_fields()
}
