//! Checks the ConfigMaps of a snapshot against the imported CA and the configured values. No I/O.

use std::collections::BTreeMap;

use etcd_planner::stored::StoredValue;
use pki_certificates::bundle_public_keys;
use prost::Message;
use serde::Deserialize;
use serde_json::Value;

use crate::report::SERVING_CERTIFICATES;
use crate::setting::{Setting, items, keeping_values, printable};
use crate::{ConfigMaps, kubeadm};

/// The length at which the list of changes is truncated. With these limits, a rejection fits into
/// the 16 KiB of a recovery's response after JSON escaping.
const MAX_CHANGES_BYTES: usize = 4000;
const MAX_REMEDY_BYTES: usize = 1500;
const ROOT_CA: &str = "kube-root-ca.crt";
/// Written by kube-apiserver itself. It also keeps former CAs, so it is the second choice.
const AUTHENTICATION: &str = "extension-apiserver-authentication";
/// The ConfigMaps in `kube-system` that [`check_snapshot`] needs.
pub const CONFIG_MAPS: [&str; 5] =
    [ROOT_CA, AUTHENTICATION, "kubeadm-config", "kubelet-config", "kube-proxy"];

/// Why a snapshot must not be imported.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// Kubelets would trust an empty cluster, and stop all their Pods.
    #[error(
        "the snapshot has no Kubernetes data: ConfigMap kube-system/{ROOT_CA} is missing; take the \
         snapshot from the etcd that the old API servers use"
    )]
    NoKubernetesData,
    /// Kubelets would trust another cluster's data.
    #[error(
        "the snapshot is from a cluster with another CA: its ConfigMap kube-system/{0} lacks the imported \
         CA; import the snapshot and the PKI directory of the same cluster"
    )]
    OtherAuthority(&'static str),
    /// The API servers could not read the ConfigMap either.
    #[error(
        "ConfigMap kube-system/{0} in the snapshot is encrypted or damaged; decrypt the old cluster's \
         data, and take a new snapshot"
    )]
    Unreadable(String),
    /// The values do not keep all settings.
    #[error(
        "the import would change settings of the old cluster: {changes}. To keep them, add these \
         values: {values}. On one machine, purge and import again with them. To accept a change, \
         add import/NAME to acceptedChanges"
    )]
    Changes {
        /// Each change, starting with its name.
        changes: String,
        /// Chart values as JSON.
        values: String,
    },
}

#[derive(Message, Deserialize)]
pub(crate) struct ConfigMap {
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) data: BTreeMap<String, String>,
}

/// Returns the changes that the import makes, if the operator has accepted them all.
///
/// `stored` has etcd's values of those [`CONFIG_MAPS`] that exist. `bundle` is the trust bundle of
/// the imported CA. `values` has the format of the chart's values.
pub fn check_snapshot(
    stored: &BTreeMap<&str, Vec<u8>>,
    bundle: &[u8],
    values: &Value,
) -> Result<Vec<String>, Rejection> {
    let maps = decode_all(stored)?;
    let unknown_authority = check_authority(&maps, bundle)?;
    let mut settings = kubeadm::read(&maps).settings;
    settings.extend(unknown_authority);

    let mut accepted = vec![SERVING_CERTIFICATES.to_owned()];
    let mut unaccepted = Vec::new();
    for setting in &settings {
        let Some(change) = setting.change(values) else { continue };
        if items(&values["acceptedChanges"]).contains(&format!("import/{}", setting.name).into()) {
            accepted.push(change);
        } else {
            unaccepted.push(change);
        }
    }

    if !unaccepted.is_empty() {
        return Err(Rejection::Changes { changes: list_changes(&unaccepted), values: remedy(&settings) });
    }
    Ok(accepted)
}

/// Decodes the ConfigMaps. One that a KMS plugin has encrypted counts as empty, because only the API
/// servers can ask the plugin.
fn decode_all(stored: &BTreeMap<&str, Vec<u8>>) -> Result<ConfigMaps, Rejection> {
    let mut maps = ConfigMaps::new();
    for (&name, bytes) in stored {
        let data = if StoredValue::parse(bytes).needs_kms() {
            BTreeMap::new()
        } else {
            decode(bytes).ok_or_else(|| Rejection::Unreadable(name.to_owned()))?
        };
        maps.insert(name.to_owned(), data);
    }
    Ok(maps)
}

/// Checks that the snapshot trusts a key in `bundle`. If its CA cannot be read, returns a lost setting
/// that the operator must accept.
fn check_authority(maps: &ConfigMaps, bundle: &[u8]) -> Result<Option<Setting>, Rejection> {
    let (name, key) = [(ROOT_CA, "ca.crt"), (AUTHENTICATION, "client-ca-file")]
        .into_iter()
        .find(|(name, _)| maps.contains_key(*name))
        .ok_or(Rejection::NoKubernetesData)?;
    let Some(pem) = maps[name].get(key) else {
        return Ok(Some(Setting::lost(name, Value::Null, "is unreadable, so compare the CA yourself")));
    };

    // Compare keys, because a renewed CA has another certificate, but the same key. An invalid bundle
    // has no keys, so it is rejected.
    let imported = bundle_public_keys(bundle).unwrap_or_default();
    let trusted = bundle_public_keys(pem.as_bytes()).unwrap_or_default();
    if !imported.iter().any(|own| trusted.contains(own)) {
        return Err(Rejection::OtherAuthority(name));
    }
    Ok(None)
}

/// Joins the changes, and truncates them at [`MAX_CHANGES_BYTES`].
fn list_changes(changes: &[String]) -> String {
    let list = changes.join("; ");
    if list.len() <= MAX_CHANGES_BYTES {
        return list;
    }
    format!("{}... ({} in total)", &list[..list.floor_char_boundary(MAX_CHANGES_BYTES)], changes.len())
}

/// The values that keep `settings` as JSON, or where to get them if they are too long.
fn remedy(settings: &[Setting]) -> String {
    let json = keeping_values(settings).to_string();
    if json.len() <= MAX_REMEDY_BYTES { json } else { "(see `pilothouse import-values`)".to_owned() }
}

/// Describes each setting of a stored `kubeadm-config` that has another value in `values`. Settings that
/// `values` lacks are skipped.
pub fn changed_settings(stored: &[u8], values: &Value) -> Vec<String> {
    // A ConfigMap that cannot be decoded counts as missing.
    let maps = decode(stored).map(|data| ("kubeadm-config".to_owned(), data)).into_iter().collect();
    let settings = kubeadm::read(&maps).settings;

    let mut changes = Vec::new();
    for setting in &settings {
        let Setting { name, old, .. } = setting;
        let new = setting.value_in(values);
        if !new.is_null() && new != old {
            changes.push(printable(&format!("{name} was {old}, and is now {new}")));
        }
    }
    changes
}

fn decode(stored: &[u8]) -> Option<BTreeMap<String, String>> {
    StoredValue::parse(stored).decode::<ConfigMap>().map(|object| object.data)
}
