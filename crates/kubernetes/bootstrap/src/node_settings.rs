//! The operator's settings for nodes and add-ons. They have the format of the chart's values `nodes`
//! and `addons`, where each field is documented. No I/O.

use std::str::FromStr;

use ipnet::IpNet;
use pki_certificates::SubjectAltName;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::HostPort;

/// Validated settings. Parsed from JSON, in which every field is optional.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeSettings {
    pub(crate) nodes: Nodes,
    pub(crate) addons: Addons,
}

/// The settings are invalid.
#[derive(Debug, thiserror::Error)]
pub enum NodeSettingsError {
    /// A field is unknown or has the wrong type.
    #[error("{0}")]
    Format(serde_json::Error),
    /// A field has an invalid value.
    #[error("{field}: {reason}")]
    Value {
        /// The path of the field.
        field: &'static str,
        /// The problem and its remedy.
        reason: String,
    },
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Nodes {
    join_address: String,
    pub(crate) kubelet_configuration: Map<String, Value>,
    pub(crate) serving_certificates: ServingCertificates,
    /// Only validated here. `pilothouse up` passes it to the certificate authority.
    #[serde(rename = "delayCARotation")]
    delay_ca_rotation: bool,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ServingCertificates {
    pub(crate) approve: bool,
    #[serde(rename = "allowedCIDRs")]
    pub(crate) allowed_cidrs: Vec<IpNet>,
    #[serde(rename = "allowedDNSSuffixes")]
    pub(crate) allowed_dns_suffixes: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Addons {
    pub(crate) image_pull_secrets: Vec<String>,
    #[serde(rename = "coreDNS")]
    pub(crate) core_dns: Addon,
    pub(crate) kube_proxy: Addon,
    pub(crate) konnectivity_agent: Addon,
}

/// The settings of any add-on. `replicas` and `corefile` are for CoreDNS, and `configuration` is for
/// kube-proxy.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Addon {
    pub(crate) enabled: bool,
    pub(crate) image: Image,
    pub(crate) resources: Option<Map<String, Value>>,
    pub(crate) replicas: Option<u16>,
    pub(crate) corefile: Option<String>,
    pub(crate) configuration: Option<Map<String, Value>>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Image {
    repository: String,
    tag: String,
    digest: String,
}

impl Default for Nodes {
    fn default() -> Self {
        Self {
            join_address: String::new(),
            kubelet_configuration: Map::new(),
            serving_certificates: ServingCertificates::default(),
            delay_ca_rotation: true,
        }
    }
}

impl Default for ServingCertificates {
    fn default() -> Self {
        Self { approve: true, allowed_cidrs: Vec::new(), allowed_dns_suffixes: Vec::new() }
    }
}

impl Default for Addon {
    fn default() -> Self {
        let image = Image::default();
        Self { enabled: true, image, resources: None, replicas: None, corefile: None, configuration: None }
    }
}

impl FromStr for NodeSettings {
    type Err = NodeSettingsError;

    fn from_str(json: &str) -> Result<Self, NodeSettingsError> {
        let settings: Self = serde_json::from_str(json).map_err(NodeSettingsError::Format)?;
        let Self { nodes, addons } = &settings;
        let invalid = |field, reason: String| Err(NodeSettingsError::Value { field, reason });
        if let Err(error) = nodes.join_address.parse::<HostPort>()
            && !nodes.join_address.is_empty()
        {
            return invalid("nodes.joinAddress", error.to_string());
        }
        for suffix in &nodes.serving_certificates.allowed_dns_suffixes {
            if !matches!(suffix.parse(), Ok(SubjectAltName::Dns(name)) if name == *suffix && !name.contains('*'))
            {
                let reason = format!("{suffix:?} is not a lowercase domain such as nodes.example.com");
                return invalid("nodes.servingCertificates.allowedDNSSuffixes", reason);
            }
        }
        for (field, overlay) in [
            ("nodes.kubeletConfiguration", Some(&nodes.kubelet_configuration)),
            ("addons.kubeProxy.configuration", addons.kube_proxy.configuration.as_ref()),
        ] {
            if overlay
                .is_some_and(|overlay| overlay.contains_key("apiVersion") || overlay.contains_key("kind"))
            {
                return invalid(field, "remove apiVersion and kind, which cannot be changed".to_owned());
            }
        }
        let dns_only = |addon: &Addon| addon.replicas.is_some() || addon.corefile.is_some();
        if dns_only(&addons.kube_proxy) || dns_only(&addons.konnectivity_agent) {
            return invalid("addons", "only coreDNS has `replicas` and `corefile`".to_owned());
        }
        if addons.core_dns.configuration.is_some() || addons.konnectivity_agent.configuration.is_some() {
            return invalid("addons", "only kubeProxy has `configuration`".to_owned());
        }
        Ok(settings)
    }
}

impl NodeSettings {
    /// Returns `nodes.joinAddress`, which takes precedence over the control plane's own address.
    #[must_use]
    pub fn join_address(&self) -> Option<HostPort> {
        self.nodes.join_address.parse().ok()
    }
}

impl Image {
    /// Returns the reference, with defaults for empty fields. A digest takes precedence over a tag.
    pub(crate) fn reference(&self, default_repository: &str, default_tag: &str) -> String {
        let repository = if self.repository.is_empty() { default_repository } else { &self.repository };
        match (self.digest.as_str(), self.tag.as_str()) {
            ("", "") => format!("{repository}:{default_tag}"),
            ("", tag) => format!("{repository}:{tag}"),
            (digest, _) => format!("{repository}@{digest}"),
        }
    }
}

/// Applies `overlay` as a JSON merge patch (RFC 7386): maps are merged, `null` removes a field, and
/// any other value replaces it.
pub(crate) fn merge(base: &mut Value, overlay: &Map<String, Value>) {
    if !base.is_object() {
        *base = Map::new().into();
    }
    let Some(base) = base.as_object_mut() else { return };
    for (field, value) in overlay {
        match value {
            Value::Null => drop(base.remove(field)),
            Value::Object(inner) => merge(base.entry(field).or_insert(Value::Null), inner),
            other => drop(base.insert(field.clone(), other.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn invalid_settings_name_the_field() {
        for (settings, expected) in [
            (json!({"node": {}}), "unknown field `node`"),
            (json!({"nodes": {"joinAddress": "api.example.com"}}), "nodes.joinAddress: "),
            (json!({"nodes": {"kubeletConfiguration": {"kind": "X"}}}), "remove apiVersion and kind"),
            (json!({"nodes": {"servingCertificates": {"allowedCIDRs": ["10.0.0.1"]}}}), "invalid IP"),
            (json!({"nodes": {"servingCertificates": {"allowedDNSSuffixes": ["*.a"]}}}), "not a lowercase"),
            (json!({"addons": {"kubeProxy": {"replicas": 1}}}), "only coreDNS has"),
            (json!({"addons": {"coreDNS": {"configuration": {}}}}), "only kubeProxy has"),
        ] {
            let error = settings.to_string().parse::<NodeSettings>().unwrap_err().to_string();
            assert!(error.contains(expected), "{settings}: {error}");
        }
        assert_eq!("{}".parse::<NodeSettings>().unwrap(), NodeSettings::default());
    }

    #[test]
    fn an_overlay_merges_maps_replaces_lists_and_removes_nulls() {
        let mut base = json!({"a": {"b": 1, "c": 2}, "list": [1, 2], "gone": 1});
        let overlay = json!({"a": {"c": 3}, "list": [3], "gone": null, "new": {"d": 4}});
        merge(&mut base, overlay.as_object().unwrap());
        assert_eq!(base, json!({"a": {"b": 1, "c": 3}, "list": [3], "new": {"d": 4}}));
    }
}
