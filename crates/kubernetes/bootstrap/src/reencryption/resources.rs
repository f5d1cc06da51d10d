//! Finds the resources other than Secrets whose objects may be encrypted in etcd.
//!
//! A resource that the operator removes from the list still has encrypted objects. A key rotation
//! that skipped them could never remove the old key. So a ConfigMap in the hosted cluster remembers
//! every resource that was ever listed, as one key each.

use std::collections::BTreeSet;

use base_names::ResourceName;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ApiResource, Patch, PatchParams};
use kube::discovery::verbs;
use serde_json::json;

const NAMESPACE: &str = "kube-system";
/// The name of the ConfigMap.
pub(crate) const RECORD: &str = "pilothouse-encrypted-resources";

/// Adds `listed` to the record.
pub(crate) async fn record(client: &kube::Client, listed: &[ResourceName]) -> Result<(), kube::Error> {
    let config_maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    for name in listed {
        let body = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": { "name": RECORD },
            "data": { name.to_string(): "" },
        });
        // Each key has its own field manager, so that no apply removes another key.
        let manager = format!("pilothouse-{name}").chars().take(128).collect::<String>();
        config_maps.patch(RECORD, &PatchParams::apply(&manager).force(), &Patch::Apply(&body)).await?;
    }
    Ok(())
}

/// Returns the listed and recorded resources that the API server serves. If another resource has
/// encrypted objects, the API servers' supervisors find them in etcd, and the rotation waits.
pub(crate) async fn served(
    client: &kube::Client,
    listed: &[ResourceName],
) -> Result<Vec<ApiResource>, kube::Error> {
    let record = Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE).get_opt(RECORD).await?;
    let recorded = record.and_then(|record| record.data).unwrap_or_default().into_keys();
    let names: BTreeSet<ResourceName> =
        recorded.filter_map(|name| name.parse().ok()).chain(listed.iter().cloned()).collect();
    let mut resources = Vec::new();
    for name in names.iter().filter(|name| name.parts() != ("secrets", "")) {
        let (plural, group) = name.parts();
        let group = match kube::discovery::group(client, group).await {
            Ok(group) => Some(group),
            Err(kube::Error::Discovery(_)) => None,
            Err(error) => return Err(error),
        };
        let versions =
            group.iter().flat_map(|it| it.versions().flat_map(|version| it.versioned_resources(version)));
        let mut writable =
            versions.filter(|(_, capabilities)| capabilities.supports_operation(verbs::UPDATE));
        if let Some((resource, _)) = writable.find(|(resource, _)| resource.plural == plural) {
            resources.push(resource);
        }
    }
    Ok(resources)
}
