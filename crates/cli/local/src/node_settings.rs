//! Derives what each component needs from the stored `--node-settings`. No I/O.

use serde_json::Value;

use crate::Settings;

/// The add-ons that kubeadm has installed in an imported cluster.
const IMPORTED_ADDONS: [&str; 2] = ["coreDNS", "kubeProxy"];

impl Settings {
    /// Returns the JSON for cluster-bootstrap. An imported cluster keeps its own add-ons, unless the
    /// operator enables ours.
    pub(crate) fn effective_node_settings(&self) -> Option<String> {
        if !self.imported {
            return self.node_settings.clone();
        }
        // The settings were validated, so every level is an object or missing.
        let mut settings = self.parsed_node_settings();
        for addon in IMPORTED_ADDONS {
            let enabled = &mut settings["addons"][addon]["enabled"];
            *enabled = (*enabled == true).into();
        }
        Some(settings.to_string())
    }

    /// Returns `nodes.delayCARotation`.
    pub(crate) fn delays_ca_rotation(&self) -> bool {
        self.parsed_node_settings()["nodes"]["delayCARotation"] != false
    }

    pub(crate) fn parsed_node_settings(&self) -> Value {
        self.node_settings.as_deref().and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{OrNone, Requested};

    fn settings(given: Option<Value>, stored: Option<&Settings>) -> Settings {
        let node_settings = given.map(|json| OrNone(Some(json.to_string())));
        let requested = Requested { components: Some("/bin".into()), node_settings, ..Requested::default() };
        requested.resolve(stored).unwrap()
    }

    #[test]
    fn an_imported_cluster_keeps_its_addons_until_ours_are_enabled() {
        let created = settings(None, None);
        assert_eq!(created.effective_node_settings(), None);
        let imported = Settings { imported: true, ..created };
        let effective = |given| -> Value {
            serde_json::from_str(&settings(given, Some(&imported)).effective_node_settings().unwrap())
                .unwrap()
        };
        let addons = |dns| json!({"coreDNS": {"enabled": dns}, "kubeProxy": {"enabled": false}});
        assert_eq!(effective(None), json!({"addons": addons(false)}));
        assert_eq!(effective(Some(json!({"nodes": {}}))), json!({"nodes": {}, "addons": addons(false)}));
        assert_eq!(
            effective(Some(json!({"addons": {"coreDNS": {"enabled": true}}})))["addons"],
            addons(true)
        );
    }

    #[test]
    fn a_ca_rotation_waits_for_nodes_by_default() {
        assert!(settings(None, None).delays_ca_rotation());
        assert!(!settings(Some(json!({"nodes": {"delayCARotation": false}})), None).delays_ca_rotation());
    }
}
