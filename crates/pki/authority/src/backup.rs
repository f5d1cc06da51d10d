//! Builds the key bundle that etcd-backup stores next to etcd's data.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;

use base_fs::FileError;
use base_names::objects::{SETTINGS_RECORD_KEY, VERSION_RECORD_KEY};
use base_telemetry::error_chain;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::ConfigMap;
use net::management_api::{ManagementApi, ManagementError, find};
use pki_age::{AgeError, KeyBundle, Recipient};
use pki_certificates::{BackupKeys, PublishedGenerations, sha256_hex};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::AuthorityKeys;
use crate::generate::{FORMAT_VERSION, json};
use crate::key_set_id::KeySetId;
use crate::rotation::StoredKeys;

/// The supervisors read no larger record either.
const MAX_RECORD_BYTES: u64 = 256 * 1024;

/// The plaintext of the keys in a bundle. It is the same on one machine and in a release.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BundledKeys {
    pub(crate) format_version: u32,
    /// Each CA and shared key set with its rotation stage, by [`KeySetId::name`].
    pub(crate) key_sets: BTreeMap<String, StoredKeys>,
    /// The number of the valid admin kubeconfigs, so that a restore does not undo a revocation.
    pub(crate) admin_kubeconfig: u64,
    /// The content of the version record, once it exists.
    pub(crate) kubernetes_version: Option<String>,
    /// The content of the settings record, if the control plane has one.
    pub(crate) settings_record: Option<String>,
    /// Equal in all timelines that restores made of one cluster.
    pub(crate) data_identity: String,
}

impl BundledKeys {
    /// Takes the key sets `ids` from `later`, unless the first of them is rotated further here. Returns
    /// whether that is a newer generation.
    pub(crate) fn take_rotated(&mut self, later: &mut Self, ids: &[KeySetId]) -> bool {
        let generation = |keys: &Self| Some(keys.key_sets.get(ids.first()?.name())?.keys.generation);
        let own = generation(self);
        let other = generation(later);
        if own > other {
            return false;
        }

        for id in ids {
            if let Some((name, set)) = later.key_sets.remove_entry(id.name()) {
                self.key_sets.insert(name, set);
            }
        }
        own < other
    }
}

/// Where a record is stored.
#[derive(Debug)]
pub(crate) enum RecordLocation {
    Unknown,
    File(PathBuf),
    ConfigMap(ManagementApi, String),
}

/// A record cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error(transparent)]
    File(FileError),
    #[error("{}", .0.summary())]
    Api(ManagementError),
}

impl RecordLocation {
    /// Returns the record's text, or `None` if it does not exist. `key` is its key in a ConfigMap.
    async fn read(&self, key: &str) -> Result<Option<String>, RecordError> {
        match self {
            Self::Unknown => Ok(None),
            Self::File(path) => match base_fs::read_limited(path, MAX_RECORD_BYTES) {
                Ok(content) => Ok(Some(String::from_utf8_lossy(&content).into_owned())),
                Err(error) if error.is_not_found() => Ok(None),
                Err(error) => Err(RecordError::File(error)),
            },
            Self::ConfigMap(api, name) => {
                let found = find::<ConfigMap>(api, name).await.map_err(RecordError::Api)?;
                Ok(found.and_then(|found| found.data?.remove(key)))
            }
        }
    }
}

/// The texts of the records that a bundle includes.
pub(crate) struct Records {
    pub(crate) version: Option<String>,
    pub(crate) settings: Option<String>,
}

/// What a bundle needs besides the keys.
#[derive(Debug)]
pub(crate) struct Bundler {
    pub(crate) recipients: Vec<Recipient>,
    pub(crate) version_record: RecordLocation,
    pub(crate) settings_record: RecordLocation,
    /// The text of the last settings record that could be read and was JSON.
    pub(crate) last_settings: RefCell<Option<String>>,
}

impl Bundler {
    /// Fails only for the version record. Rotations wait for the backup of their keys, so the last
    /// usable settings record stands in for one that is unreadable, damaged or deleted. Its writers
    /// report that.
    pub(crate) async fn read_records(&self) -> Result<Records, RecordError> {
        let version = self.version_record.read(VERSION_RECORD_KEY).await?;

        match self.settings_record.read(SETTINGS_RECORD_KEY).await {
            Ok(Some(text)) if text.parse::<Value>().is_ok() => *self.last_settings.borrow_mut() = Some(text),
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(error = error_chain(&error), "cannot add the settings record to the backup");
            }
        }
        Ok(Records { version, settings: self.last_settings.borrow().clone() })
    }

    /// Encrypts the current keys to the operator's recipients.
    pub(crate) fn bundle(&self, keys: &AuthorityKeys, records: Records) -> Result<BackupKeys, AgeError> {
        let stored = || KeySetId::ALL.iter().filter_map(|id| Some((*id, keys.stored(*id)?)));
        let without_record = BundledKeys {
            format_version: FORMAT_VERSION,
            key_sets: stored().map(|(id, stored)| (id.name().to_owned(), portable(stored))).collect(),
            admin_kubeconfig: keys.admin_kubeconfig(),
            kubernetes_version: records.version,
            settings_record: None,
            data_identity: keys.data_identity().to_owned(),
        };

        // The ID covers only the part of the record that etcd's data depends on, and not the Nodes.
        let recipients: Vec<String> = self.recipients.iter().map(ToString::to_string).collect();
        let record: Value = records.settings.as_ref().and_then(|text| text.parse().ok()).unwrap_or_default();
        let bundle_id = sha256_hex(&json(&(&without_record, &record["apiServer"], recipients)));
        let record_id = records.settings.as_ref().map(|text| sha256_hex(text.as_bytes()));

        let plaintext = json(&BundledKeys { settings_record: records.settings, ..without_record });
        let identity = keys.data_identity().to_owned();
        let generations = stored().map(|(id, stored)| (id.published_name(), stored.keys.generation));
        let admin_kubeconfig = (PublishedGenerations::ADMIN_KUBECONFIG.to_owned(), keys.admin_kubeconfig());
        Ok(BackupKeys {
            bundle: STANDARD.encode(KeyBundle::encrypt(&self.recipients, &identity, &plaintext)?),
            bundle_id,
            record_id,
            generations: generations.chain([admin_kubeconfig]).collect(),
            identity,
        })
    }
}

/// Removes the checksum, which a restore computes again, and the elapsed time, whose every update
/// would make a new bundle. A restored rotation therefore repeats the wait of its stage.
fn portable(mut stored: StoredKeys) -> StoredKeys {
    stored.checksum = None;
    if let Some(rotation) = &mut stored.rotation {
        rotation.checkpoint = None;
    }
    stored
}
