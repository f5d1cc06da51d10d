//! Writes the values that keep a cluster's settings. No I/O.

use serde_json::{Value, json};

use crate::setting::{items, keeping_values, text};
use crate::{ConfigMaps, kubeadm};

/// The one change that every import makes.
pub(crate) const SERVING_CERTIFICATES: &str =
    "Nodes that join or upgrade get serverTLSBootstrap: true, because the API servers verify kubelets.";

/// The input has no ConfigMaps of kubeadm.
#[derive(Debug, thiserror::Error)]
#[error(
    "the input is not a list with the ConfigMap kubeadm-config; create it with `kubectl -n kube-system get \
     configmap kubeadm-config kubelet-config kube-proxy --ignore-not-found -o yaml`"
)]
pub struct InputError;

/// Returns a values file for the chart. `list` is kubectl's YAML or JSON list of ConfigMaps.
/// Comments name the settings that the values do not keep.
pub fn values_file(list: &str) -> Result<String, InputError> {
    let list: Value = serde_saphyr::from_str(list).map_err(|_| InputError)?;
    let entry = |map: &Value| {
        Some((text(&map["metadata"]["name"]).to_owned(), serde_json::from_value(map["data"].clone()).ok()?))
    };
    let maps: ConfigMaps = items(&list["items"]).iter().filter_map(entry).collect();
    if !maps.contains_key("kubeadm-config") {
        return Err(InputError);
    }
    let (settings, version) = kubeadm::settings(&maps);
    let mut values = keeping_values(&settings);
    let changes: Vec<_> = settings.iter().filter_map(|it| it.change(&values)).collect();
    let mut lines = vec![format!("# {SERVING_CERTIFICATES}")];
    if !changes.is_empty() {
        lines.push("# Keep these settings yourself, or add import/NAME to acceptedChanges:".to_owned());
        lines.extend(changes.iter().map(|change| format!("# - {change}")));
    }
    values["import"] = json!({"secretName": "kubeadm-pki", "awaitSnapshot": true});
    for addon in ["coreDNS", "kubeProxy"] {
        values["addons"][addon]["enabled"] = false.into();
    }
    if let Some(version) = version {
        values["kubernetesVersion"] = version.into();
    }
    // JSON is valid YAML.
    lines.push(serde_saphyr::to_string(&values).unwrap_or_else(|_| values.to_string()));
    Ok(lines.join("\n"))
}
