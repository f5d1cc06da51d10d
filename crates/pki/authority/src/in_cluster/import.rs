//! Creates the key Secrets of a release from a backup or from a provided CA.
//!
//! The Secret with the manifest is written last. Until then the normal bootstrap never runs, so no
//! key is generated in place of one that should have been restored.

use std::collections::BTreeMap;
use std::sync::Arc;

use base_names::labels::recommended;
use base_names::objects::{SETTINGS_RECORD_KEY, VERSION_RECORD_KEY};
use base_names::{Component, restore};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::ObjectMeta;
use net::management_api::{create_only, find, replace};
use pki_age::Identity;
use pki_certificates::Authority;
use time::OffsetDateTime;

use super::secret_contents::{MANIFEST_HOLDER, stored_data};
use super::secret_error::SecretStoreError;
use super::secret_plan::ORDER;
use super::secret_store::SecretStore;
use crate::generate::{MANIFEST, manifest_hash};
use crate::import::{
    BundledSettings, ImportError, ImportedKeys, RestoreBundles, ServedNames, has_cluster_key,
};
use crate::key_origin::{KeyOrigin, is_same_origin};
use crate::key_set_id::KeySetId;

/// The text of a settings record in which nothing is recorded yet.
const EMPTY_RECORD: &str = "{}";

/// Compares the values of a new release with the settings in its backup. The rules for settings are
/// outside this crate, so its user implements this.
pub trait RestoreCheck: std::fmt::Debug + Send + Sync {
    /// Returns the text of the release's first settings record, or [`ImportError::Values`].
    fn first_record(&self, backup: &BundledSettings) -> Result<String, ImportError>;
}

/// Where the keys of a new release come from, instead of being generated.
#[derive(Debug, Clone)]
pub enum KeySource {
    /// The key bundles that `etcd-backup restore` writes into the release's restore ConfigMap.
    Backup {
        /// The description of the restore, which `etcd-backup restore` stores with the keys.
        request: String,
        /// The Secret with the operator's age identity.
        identity_secret: String,
        /// The version that the API servers will emulate or run, if the chart passes it.
        kubernetes_version: Option<String>,
        /// The check of all other values.
        check: Arc<dyn RestoreCheck>,
        /// The ConfigMap of the settings record, if the release has one.
        settings_record: Option<String>,
    },
    /// A Secret with the files of [`crate::PROVIDED_FILES`].
    Provided {
        /// The name of the Secret.
        secret: String,
        /// Whether a snapshot of the cluster that these keys belong to is imported too.
        with_snapshot: bool,
        /// The entries of `acceptedChanges`.
        accepted_changes: Vec<String>,
    },
}

impl KeySource {
    /// The origin to compare with that of a manifest. For [`is_same_origin`], a plain import also
    /// matches keys that were imported with a snapshot.
    fn origin(&self) -> &str {
        match self {
            Self::Backup { request, .. } => request,
            Self::Provided { .. } => KeyOrigin::Import.as_str(),
        }
    }
}

impl SecretStore {
    /// Creates the missing key Secrets from `source`. Succeeds without reading the source again if
    /// they were created from it earlier, and fails if they have another origin.
    pub(super) async fn import(
        &self,
        source: &KeySource,
        names: &ServedNames,
        now: OffsetDateTime,
    ) -> Result<(), SecretStoreError> {
        let secrets = self.read().await?;
        if let Some(manifest) = self.contents(&secrets, |contents| contents.manifest())? {
            let is_same = manifest.origin.is_some_and(|origin| is_same_origin(&origin, source.origin()));
            if is_same && self.is_still_provided(source, &secrets).await? {
                return Ok(());
            }
            return Err(self.other_origin(source, &secrets));
        }

        let keys = self.load(source, names, now).await?;
        if !self.are_part_of(&secrets, &keys) {
            return Err(self.other_origin(source, &secrets));
        }

        if let KeySource::Backup { kubernetes_version, check, settings_record, .. } = source {
            let text =
                keys.check_values(kubernetes_version.as_deref(), |backup| check.first_record(backup))?;
            if let Some(name) = settings_record {
                self.fill_settings_record(name, text).await?;
            }
        }

        if let Some(version) = &keys.kubernetes_version {
            self.create_version_record(version).await?;
        }

        self.create_missing_secrets(&secrets, &keys).await?;

        for warning in &keys.warnings {
            tracing::warn!("{warning}");
        }
        tracing::info!(
            origin = source.origin(),
            cluster_ca = keys.fingerprint,
            "created the key Secrets from existing keys"
        );
        Ok(())
    }

    /// The error for `secrets` that did not come from `source`.
    fn other_origin(&self, source: &KeySource, secrets: &BTreeMap<KeySetId, Secret>) -> SecretStoreError {
        SecretStoreError::OtherOrigin {
            wanted: source.origin().to_owned(),
            secrets: secrets.keys().map(|id| id.secret(&self.objects)).collect(),
        }
    }

    /// Stores `keys` in reverse order, so that the Secret with the manifest is written last.
    async fn create_missing_secrets(
        &self,
        existing: &BTreeMap<KeySetId, Secret>,
        keys: &ImportedKeys,
    ) -> Result<(), SecretStoreError> {
        for id in ORDER.into_iter().rev().filter(|id| !existing.contains_key(id)) {
            let mut data = stored_data(id, &keys.stored[&id]);
            if id == MANIFEST_HOLDER {
                data.insert(MANIFEST.to_owned(), ByteString(keys.manifest.0.clone()));
            }
            self.write(id, data).await?;
        }
        Ok(())
    }

    /// Whether all `secrets` come from an unfinished import of the same `keys`, by this replica or by
    /// another one.
    fn are_part_of(&self, secrets: &BTreeMap<KeySetId, Secret>, keys: &ImportedKeys) -> bool {
        let hash = manifest_hash(&keys.manifest.0);
        secrets.iter().all(|(id, secret)| {
            let data = secret.data.clone().unwrap_or_default();
            let stored = self.contents(secrets, |contents| contents.stored_keys(*id, &data));
            stored.is_ok_and(|stored| stored.verify_checksum(*id, &hash) == Some(true))
        })
    }

    /// Whether the stored cluster CA has the key of the provided one. Also true if there is nothing
    /// to compare: for a backup, or if the operator has deleted the provided Secret since the import.
    async fn is_still_provided(
        &self,
        source: &KeySource,
        secrets: &BTreeMap<KeySetId, Secret>,
    ) -> Result<bool, SecretStoreError> {
        let KeySource::Provided { secret, .. } = source else { return Ok(true) };
        let Some(files) = self.files(secret).await? else { return Ok(true) };

        let stored = secrets.get(&KeySetId::Authority(Authority::Cluster)).and_then(|it| it.data.as_ref());
        let key = stored.and_then(|data| data.get(base_names::files::LEAF_KEY));
        Ok(key.is_some_and(|key| has_cluster_key(&files, &base_fs::lossy_text(&key.0))))
    }

    /// Reads the keys from `source`, or fails with what is still awaited.
    async fn load(
        &self,
        source: &KeySource,
        names: &ServedNames,
        now: OffsetDateTime,
    ) -> Result<ImportedKeys, SecretStoreError> {
        match source {
            KeySource::Provided { secret, with_snapshot, accepted_changes } => {
                let files = self.awaited_files(secret).await?;
                let tokens = self.token_algorithm;
                Ok(ImportedKeys::from_files(&files, *with_snapshot, names, accepted_changes, tokens, now)?)
            }
            KeySource::Backup { request, identity_secret, .. } => {
                let identity = self.identity(identity_secret).await?;
                let handover = find::<ConfigMap>(&self.api, &self.objects.restore()).await?;
                // Like an empty ConfigMap, a missing one means that the restore has not started.
                self.open_backup(handover.unwrap_or_default(), request, &identity)
            }
        }
    }

    /// Reads the operator's age identity from the Secret `name`.
    async fn identity(&self, name: &str) -> Result<Identity, SecretStoreError> {
        let files = self.awaited_files(name).await?;
        let text = files.get(restore::IDENTITY).map_or("", String::as_str);
        text.parse().map_err(|cause| {
            let key = restore::IDENTITY;
            SecretStoreError::Awaited(format!(
                "Secret {name} has no age identity under the key {key}: {cause}"
            ))
        })
    }

    /// Decrypts the key bundles that the first etcd Pod has written into `handover` for `request`.
    fn open_backup(
        &self,
        handover: ConfigMap,
        request: &str,
        identity: &Identity,
    ) -> Result<ImportedKeys, SecretStoreError> {
        let awaited = SecretStoreError::Awaited;
        let text = handover.data.unwrap_or_default();
        let binary = handover.binary_data.unwrap_or_default();
        let pod = self.objects.etcd_member(0);

        let Some(running) = text.get(restore::REQUEST) else {
            return Err(awaited(format!(
                "Pod {pod} has not started to read the backup (it never does if its volume has data or \
                 ConfigMap {} exists)",
                self.objects.cluster_record()
            )));
        };
        if running != request {
            return Err(awaited(format!("Pod {pod} still restores {running}, and will be replaced")));
        }
        let (Some(newest), Some(at_target)) =
            (binary.get(restore::NEWEST_KEYS), binary.get(restore::TARGET_KEYS))
        else {
            let status = text.get(restore::STATUS).map_or("", String::as_str);
            if text.get(restore::HAS_FAILED).is_some_and(|it| it == "true") {
                return Err(SecretStoreError::RestoreFailing(status.to_owned()));
            }
            return Err(awaited(format!("Pod {pod} has not restored the backup yet: {status}")));
        };

        let mut later: Vec<Vec<u8>> = Vec::new();
        while let Some(bundle) = binary.get(&restore::later_keys(later.len())) {
            later.push(bundle.0.clone());
        }

        let bundles = RestoreBundles {
            newest: &newest.0,
            later: &later,
            at_target: &at_target.0,
            admin_kubeconfig: admin_kubeconfig_number(&binary),
        };
        Ok(ImportedKeys::from_backup(bundles, identity, request)?)
    }

    /// Like [`Self::files`], for a Secret that the operator must create.
    async fn awaited_files(&self, name: &str) -> Result<BTreeMap<String, String>, SecretStoreError> {
        let missing = || SecretStoreError::Awaited(format!("Secret {name} does not exist; create it"));
        self.files(name).await?.ok_or_else(missing)
    }

    /// The entries of an operator's Secret as text, or `None` if it does not exist.
    async fn files(&self, name: &str) -> Result<Option<BTreeMap<String, String>>, SecretStoreError> {
        let text = |(key, value): (String, ByteString)| (key, base_fs::lossy_text(&value.0));
        let found = find::<Secret>(&self.api, name).await?;
        Ok(found.map(|secret| secret.data.unwrap_or_default().into_iter().map(text).collect()))
    }

    /// Writes `text` into the empty settings record of a new release.
    ///
    /// Call this before the keys are stored. Pods with rejected values may still be waiting for their
    /// certificates, and only the record keeps them from starting once they get them.
    async fn fill_settings_record(&self, name: &str, text: String) -> Result<(), SecretStoreError> {
        let missing = || SecretStoreError::Awaited(format!("ConfigMap {name} has not been created yet"));
        let mut record = find::<ConfigMap>(&self.api, name).await?.ok_or_else(missing)?;

        let data = record.data.get_or_insert_default();
        // Any other content is from another replica, or from a process that has started since.
        if data.get(SETTINGS_RECORD_KEY).is_some_and(|present| present == EMPTY_RECORD) {
            data.insert(SETTINGS_RECORD_KEY.to_owned(), text);
            replace(&self.api, &record).await?;
        }
        Ok(())
    }

    /// Creates the version record, unless it exists. With the record, API servers reject a version
    /// that cannot read the restored data (`docs/design/settings.md#version-record`).
    async fn create_version_record(&self, version: &str) -> Result<(), SecretStoreError> {
        let record = ConfigMap {
            metadata: ObjectMeta {
                name: Some(self.objects.version_record()),
                labels: Some(recommended(Some(&self.objects), Component::KubeApiserver)),
                ..ObjectMeta::default()
            },
            data: Some(BTreeMap::from([(VERSION_RECORD_KEY.to_owned(), version.to_owned())])),
            ..ConfigMap::default()
        };
        create_only(&self.api, &self.creator, &record).await?;
        Ok(())
    }
}

/// The lowest admin kubeconfig number that undoes no revocation, from the restore ConfigMap.
/// A missing or unreadable entry gives 1, the initial number, so that the bundle's own number applies.
fn admin_kubeconfig_number(entries: &BTreeMap<String, ByteString>) -> u64 {
    let text = entries.get(restore::ADMIN_KUBECONFIG).and_then(|entry| str::from_utf8(&entry.0).ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(1)
}
