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
        "the snapshot is from a cluster with another CA: its ConfigMap kube-system/{0} lacks the imported CA; \
         import the snapshot and the PKI directory of the same cluster"
    )]
    OtherAuthority(&'static str),
    /// The API servers could not read the ConfigMap either.
    #[error(
        "ConfigMap kube-system/{0} in the snapshot is encrypted or damaged; decrypt the old cluster's data, and \
         take a new snapshot"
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
    let mut maps = ConfigMaps::new();
    for (&name, bytes) in stored {
        // Only the API servers can ask the KMS plugin.
        let data = if StoredValue::parse(bytes).needs_kms() { Some(BTreeMap::new()) } else { decode(bytes) };
        maps.insert(name.to_owned(), data.ok_or_else(|| Rejection::Unreadable(name.to_owned()))?);
    }
    let (name, trusted) = [(ROOT_CA, "ca.crt"), (AUTHENTICATION, "client-ca-file")]
        .into_iter()
        .find_map(|(name, key)| Some((name, maps.get(name)?.get(key))))
        .ok_or(Rejection::NoKubernetesData)?;
    let (mut settings, _version) = kubeadm::settings(&maps);
    let keys = |pem: &[u8]| bundle_public_keys(pem).unwrap_or_default();
    match trusted {
        Some(pem) if keys(bundle).iter().any(|own| keys(pem.as_bytes()).contains(own)) => {}
        Some(_) => return Err(Rejection::OtherAuthority(name)),
        None => settings.push(Setting::lost(name, Value::Null, "is unreadable, so compare the CA yourself")),
    }
    let (mut accepted, mut others) = (vec![SERVING_CERTIFICATES.to_owned()], Vec::new());
    for setting in &settings {
        let is_accepted =
            items(&values["acceptedChanges"]).contains(&format!("import/{}", setting.name).into());
        if is_accepted { &mut accepted } else { &mut others }.extend(setting.change(values));
    }
    if others.is_empty() {
        return Ok(accepted);
    }
    let keeping = keeping_values(&settings);
    let mut changes = others.join("; ");
    if changes.len() > MAX_CHANGES_BYTES {
        changes = format!(
            "{}... ({} in total)",
            &changes[..changes.floor_char_boundary(MAX_CHANGES_BYTES)],
            others.len()
        );
    }
    let values = Some(keeping.to_string()).filter(|it| it.len() <= MAX_REMEDY_BYTES);
    let values = values.unwrap_or_else(|| "(see `pilothouse import-values`)".to_owned());
    Err(Rejection::Changes { changes, values })
}

/// Describes each setting of a stored `kubeadm-config` that has another value in `values`. Settings that
/// `values` lacks are skipped.
pub fn changed_settings(stored: &[u8], values: &Value) -> Vec<String> {
    let maps = decode(stored).map(|data| ("kubeadm-config".to_owned(), data)).into_iter().collect();
    let describe = |Setting { name, path, old, .. }| {
        let new = path.iter().fold(values, |value, key| &value[key]);
        (!new.is_null() && *new != old).then(|| printable(&format!("{name} was {old}, and is now {new}")))
    };
    kubeadm::settings(&maps).0.into_iter().filter_map(describe).collect()
}

fn decode(stored: &[u8]) -> Option<BTreeMap<String, String>> {
    StoredValue::parse(stored).decode::<ConfigMap>().map(|object| object.data)
}
