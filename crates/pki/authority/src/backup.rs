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

/// The maximum size of a record file. The supervisors have the same limit.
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
    /// The data identity in the manifest.
    pub(crate) data_identity: String,
    /// The lineage in the manifest, if the keys came from a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lineage: Option<String>,
}

impl BundledKeys {
    /// The ID that is equal in all timelines of one cluster.
    pub(crate) fn lineage(&self) -> String {
        pki_certificates::lineage(self.lineage.as_deref(), &self.data_identity)
    }

    /// Replaces the key sets `ids` with those of `later`, unless `self` has a higher generation.
    /// Returns whether the generation has risen.
    ///
    /// The sets of `ids` are rotated together, so the generation of the first stands for all.
    pub(crate) fn take_rotated(&mut self, later: &mut Self, ids: &[KeySetId]) -> bool {
        let Some(first) = ids.first() else { return false };
        // A missing key set gives `None`, which is lower than every generation.
        let own = self.generation(*first);
        let other = later.generation(*first);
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

    fn generation(&self, id: KeySetId) -> Option<u64> {
        self.key_sets.get(id.name()).map(|stored| stored.keys.generation)
    }
}

/// Where a record is stored.
#[derive(Debug)]
pub(crate) enum RecordLocation {
    /// No location is configured. The record counts as missing.
    Unknown,
    File(PathBuf),
    /// The ConfigMap of this name.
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
                Ok(content) => Ok(Some(String::from_utf8_lossy_owned(content))),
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
    /// Reads the records for a bundle.
    ///
    /// If the settings record is unreadable, damaged or deleted, its last usable text is returned. A
    /// failure would block rotations, which wait for the backup of their keys. The processes that
    /// write the settings record report such a problem. Without an earlier text, a failed read is an
    /// error, because the bundle would look like that of a control plane without a record.
    pub(crate) async fn read_records(&self) -> Result<Records, RecordError> {
        let version = self.version_record.read(VERSION_RECORD_KEY).await?;

        match self.settings_record.read(SETTINGS_RECORD_KEY).await {
            Ok(Some(text)) if text.parse::<Value>().is_ok() => *self.last_settings.borrow_mut() = Some(text),
            // A restore must see the damage. Without a record, it would check nothing.
            Ok(Some(damaged)) if self.last_settings.borrow().is_none() => {
                return Ok(Records { version, settings: Some(damaged) });
            }
            Ok(_missing_or_damaged) => {}
            Err(error) if self.last_settings.borrow().is_none() => return Err(error),
            Err(error) => {
                tracing::warn!(
                    error = error_chain(&error),
                    "cannot update the settings record in the backup"
                );
            }
        }
        Ok(Records { version, settings: self.last_settings.borrow().clone() })
    }

    /// Encrypts the current keys to the operator's recipients.
    pub(crate) fn bundle(&self, keys: &AuthorityKeys, records: Records) -> Result<BackupKeys, AgeError> {
        let mut key_sets = BTreeMap::new();
        let mut generations = BTreeMap::new();
        for id in *KeySetId::ALL {
            let Some(stored) = keys.stored(id) else { continue };
            generations.insert(id.published_name(), stored.keys.generation);
            key_sets.insert(id.name().to_owned(), portable(stored));
        }
        generations.insert(PublishedGenerations::ADMIN_KUBECONFIG.to_owned(), keys.admin_kubeconfig());

        let secrets = keys.backup_secrets();
        let without_record = BundledKeys {
            format_version: FORMAT_VERSION,
            key_sets,
            admin_kubeconfig: keys.admin_kubeconfig(),
            kubernetes_version: records.version,
            settings_record: None,
            data_identity: secrets.data_identity.clone(),
            lineage: secrets.lineage.clone(),
        };

        let bundle_id = self.bundle_id(&without_record, records.settings.as_deref());
        let record_id = records.settings.as_ref().map(|text| sha256_hex(text.as_bytes()));

        let plaintext = json(&BundledKeys { settings_record: records.settings, ..without_record });
        let bundle = KeyBundle {
            data_identity: secrets.data_identity.clone(),
            keys: pki_age::encrypt(&self.recipients, &plaintext)?,
        };
        Ok(BackupKeys {
            bundle: STANDARD.encode(bundle.seal(&self.recipients)?),
            encrypted_keys: STANDARD.encode(bundle.keys),
            recipients: self.recipients.iter().map(ToString::to_string).collect(),
            bundle_id,
            record_id,
            generations,
            identity: bundle.data_identity,
            timeline_secret: secrets.timeline_secret.clone(),
        })
    }

    /// Hashes the keys, the recipients and the settings of the API servers, on which etcd's data
    /// depends. The rest of the settings record is left out, because it changes with the Nodes.
    fn bundle_id(&self, without_record: &BundledKeys, settings_record: Option<&str>) -> String {
        let recipients: Vec<String> = self.recipients.iter().map(ToString::to_string).collect();
        let record: Value = settings_record.and_then(|text| text.parse().ok()).unwrap_or(Value::Null);
        sha256_hex(&json(&(without_record, &record["apiServer"], recipients)))
    }
}

/// Returns a key set in the form that a bundle stores: without its checksum and its elapsed time.
///
/// A restore computes the checksum again. Each update of the elapsed time would make a new bundle.
/// Without that time, a restored rotation repeats the wait of its stage.
fn portable(mut stored: StoredKeys) -> StoredKeys {
    stored.checksum = None;
    if let Some(rotation) = &mut stored.rotation {
        rotation.checkpoint = None;
    }
    stored
}
