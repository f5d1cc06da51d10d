//! Creates the keys of a new control plane from a backup, or from an existing PKI.
//!
//! The result has a new manifest that names its origin. Every key set carries its own checksum, as
//! it would after a rotation, so both stores read it without special cases.

mod error;
mod provided;
mod provided_ca;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use base_fs::create_directory_once;
use pki_age::Identity;
use pki_certificates::{Authority, SharedKeySet, sha256_hex};
use time::OffsetDateTime;

pub use self::error::ImportError;
pub use self::provided::PROVIDED_FILES;
pub(crate) use self::provided::has_cluster_key;
pub use self::provided_ca::ServedNames;
use crate::backup::BundledKeys;
use crate::generate::{MANIFEST, Manifest, json, manifest_hash, other_format, stored_file};
use crate::key_origin::KeyOrigin;
use crate::key_set_id::KeySetId;
use crate::keys::SigningAuthority;
use crate::rotation::{Rotation, Stage, StoredKeys};

/// The complete keys of a new control plane, before they are stored.
#[derive(Debug)]
pub struct ImportedKeys {
    pub(crate) manifest: SecretBytes,
    pub(crate) stored: BTreeMap<KeySetId, StoredKeys>,
    /// The version record at the restored point, such as `1.37.2`.
    pub kubernetes_version: Option<String>,
    /// The settings records of a backup.
    pub settings: BundledSettings,
    /// The start of the SHA-256 of the cluster CA's certificate, by which operators recognize it.
    pub fingerprint: String,
    /// What the operator should know about the provided files.
    pub warnings: Vec<String>,
}

/// The texts of the settings records that a restore uses. A bundle may have none.
#[derive(Debug, Default)]
pub struct BundledSettings {
    /// From the newest bundle of the restored cluster, which can be in a later timeline.
    pub newest: Option<String>,
    /// From the bundle at the restored point.
    pub at_target: Option<String>,
}

/// Bytes that `Debug` does not print.
pub(crate) struct SecretBytes(pub(crate) Vec<u8>);

impl std::fmt::Debug for SecretBytes {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("<secret>")
    }
}

/// The encrypted keys of the key bundles that a restore uses.
#[derive(Debug, Clone, Copy)]
pub struct RestoreBundles<'a> {
    /// From the newest bundle of the restored timeline. It has the CAs and the signing key.
    pub newest: &'a [u8],
    /// From the newest bundle of each later timeline, oldest first. Nodes and Pods use these CAs and
    /// this signing key if they were rotated there.
    pub later: &'a [Vec<u8>],
    /// From the bundle at the restored point. It has the keys that encrypt the restored Secrets.
    pub at_target: &'a [u8],
    /// The highest admin kubeconfig number of any timeline. It can exceed that of both bundles.
    pub admin_kubeconfig: u64,
}

/// What a restore in place needs from the keys of one bundle.
pub struct DataKeys {
    /// The keys that encrypt Secrets, in the format of [`SharedKeySet::ENCRYPTION`].
    pub encryption_keys: String,
    /// The version record, such as `1.37.2`.
    pub kubernetes_version: Option<String>,
}

impl DataKeys {
    /// Decrypts the keys of a bundle.
    pub fn open(ciphertext: &[u8], identity: &Identity) -> Result<Self, ImportError> {
        let keys = open(ciphertext, identity)?;
        let id = KeySetId::Shared(SharedKeySet::Encryption);
        let file = keys.key_sets.get(id.name()).and_then(|set| set.keys.files.get(SharedKeySet::ENCRYPTION));
        let encryption_keys = file.ok_or_else(|| lacks(id))?.clone();
        Ok(Self { encryption_keys, kubernetes_version: keys.kubernetes_version })
    }
}

/// What the manifest of restored keys takes from the backup.
struct Restored {
    admin_kubeconfig: u64,
    lineage: String,
}

impl ImportedKeys {
    /// Opens the bundles of a restore. `origin` describes the restore in the manifest.
    pub fn from_backup(
        bundles: RestoreBundles<'_>,
        identity: &Identity,
        origin: &str,
    ) -> Result<Self, ImportError> {
        let mut newest = open(bundles.newest, identity)?;
        let mut at_target = open(bundles.at_target, identity)?;
        let warnings = keep_later_rotations(&mut newest, bundles.later, identity);

        let restored = Restored {
            admin_kubeconfig: newest.admin_kubeconfig.max(bundles.admin_kubeconfig),
            lineage: newest.lineage(),
        };

        let mut stored = BTreeMap::new();
        for id in *KeySetId::ALL {
            // The restored Secrets need the encryption keys of their time. Nodes and Pods use the
            // newest version of all other keys.
            let encrypts = id == KeySetId::Shared(SharedKeySet::Encryption);
            let bundle = if encrypts { &mut at_target } else { &mut newest };
            let keys = bundle.key_sets.remove(id.name()).ok_or_else(|| lacks(id))?;
            stored.insert(id, keys);
        }

        let keys = Self::with_manifest(stored, KeyOrigin::Restore(origin), Some(restored))?;
        let settings =
            BundledSettings { newest: newest.settings_record, at_target: at_target.settings_record };
        Ok(Self { kubernetes_version: at_target.kubernetes_version, settings, warnings, ..keys })
    }

    /// Takes the CAs and the service account key from `files`, by the names in [`PROVIDED_FILES`],
    /// and generates all other keys. Only the cluster CA is required.
    ///
    /// `with_snapshot` marks the keys as those of an existing cluster, so that etcd never starts empty.
    /// The service account key is then required too.
    pub fn from_files(
        files: &BTreeMap<String, String>,
        with_snapshot: bool,
        names: &ServedNames,
        accepted_changes: &[String],
        tokens: Option<pki_certificates::TokenAlgorithm>,
        now: OffsetDateTime,
    ) -> Result<Self, ImportError> {
        let origin = if with_snapshot { KeyOrigin::ImportWithSnapshot } else { KeyOrigin::Import };
        let mut warnings = Vec::new();
        let stored =
            provided::key_sets(files, with_snapshot, names, accepted_changes, tokens, now, &mut warnings)?;
        Ok(Self { warnings, ..Self::with_manifest(stored, origin, None)? })
    }

    /// Creates the manifest for `stored`, and gives each key set a checksum that is bound to it.
    /// `restored` is `None` for provided keys. The secrets of the backup are always new, so that a clone
    /// cannot read the backups of its original.
    ///
    /// The manifest's hash depends only on the arguments. Replicas that import the same keys at once
    /// therefore accept each other's Secrets.
    fn with_manifest(
        mut stored: BTreeMap<KeySetId, StoredKeys>,
        origin: KeyOrigin<'_>,
        restored: Option<Restored>,
    ) -> Result<Self, ImportError> {
        let cluster_id = KeySetId::Authority(Authority::Cluster);
        let cluster = stored.get(&cluster_id).ok_or_else(|| lacks(cluster_id))?;
        let signing =
            SigningAuthority::of(cluster).map_err(|error| ImportError::Bundle(error.to_string()))?;

        // The current time would differ between replicas.
        let created = signing.not_before;
        // The key sets have their own checksums. This entry ties the manifest to the cluster CA.
        let checksums = BTreeMap::from([("origin".to_owned(), sha256_hex(&json(&cluster.keys)))]);
        let manifest = Manifest {
            origin: Some(origin.as_str().to_owned()),
            admin_kubeconfig: restored.as_ref().map(|restored| restored.admin_kubeconfig),
            lineage: restored.map(|restored| restored.lineage),
            ..Manifest::new(created, checksums)
        }
        .to_file();

        let hash = manifest_hash(&manifest);
        for (id, set) in &mut stored {
            // A key set with a checksum needs a rotation state, and a CA also needs its bundle. Keys
            // that were never rotated may lack both.
            let mut keys = set.keys.clone();
            if matches!(id, KeySetId::Authority(_)) {
                keys.files.insert(StoredKeys::BUNDLE.to_owned(), set.bundle());
            }
            let rotation = set.rotation.take().unwrap_or_else(|| Rotation::new(1, Stage::Settled, created));
            *set = StoredKeys::with_checksum(*id, keys, rotation, &hash);
        }

        Ok(Self {
            manifest: SecretBytes(manifest),
            stored,
            kubernetes_version: None,
            settings: BundledSettings::default(),
            fingerprint: signing.fingerprint,
            warnings: Vec::new(),
        })
    }

    /// Runs [`Self::check_version`] and `check_settings`, and returns the result of the latter. If
    /// both reject the values, the error has both messages, so that one correction is enough.
    /// Without an `effective_version`, only the settings are checked.
    pub fn check_values<T>(
        &self,
        effective_version: Option<&str>,
        check_settings: impl FnOnce(&BundledSettings) -> Result<T, ImportError>,
    ) -> Result<T, ImportError> {
        let version = match effective_version {
            Some(effective) => self.check_version(effective),
            None => Ok(()),
        };

        match (version, check_settings(&self.settings)) {
            (Err(version), Err(ImportError::Values { message, remedy })) => {
                Err(ImportError::Values { message: format!("{version}. Also, {message}"), remedy })
            }
            (version, settings) => version.and(settings),
        }
    }

    /// Checks that a control plane with the `effective` Kubernetes version, such as `1.37.2`, keeps the
    /// minor version of the backup. A newer one would finish an upgrade within seconds
    /// (`docs/design/settings.md#version-record`).
    pub fn check_version(&self, effective: &str) -> Result<(), ImportError> {
        let recorded = self.kubernetes_version.as_deref().unwrap_or_default().trim();
        // Without a record there is nothing to compare. A record that is not a version is left for
        // the API server's supervisor to report.
        let Some(recorded_minor) = minor_version(recorded) else { return Ok(()) };
        if minor_version(effective) == Some(recorded_minor) {
            return Ok(());
        }

        Err(ImportError::Version {
            recorded: recorded.escape_debug().to_string(),
            effective: effective.to_owned(),
        })
    }

    /// The keys that encrypt Secrets, in the format of [`SharedKeySet::ENCRYPTION`].
    pub fn encryption_keys(&self) -> &[u8] {
        let set = self.stored.get(&KeySetId::Shared(SharedKeySet::Encryption));
        set.and_then(|set| set.keys.files.get(SharedKeySet::ENCRYPTION)).map_or(&[], String::as_bytes)
    }

    /// Atomically writes the keys into `directory`, which must be missing or empty.
    pub fn write_directory(&self, directory: &Path) -> Result<(), ImportError> {
        let sets = self.stored.iter().map(|(id, stored)| (stored_file(*id), json(stored)));
        let files: Vec<_> = sets.chain([(MANIFEST.to_owned(), self.manifest.0.clone())]).collect();
        if create_directory_once(directory, &files)? {
            Ok(())
        } else {
            Err(ImportError::Exists(directory.display().to_string()))
        }
    }
}

/// Returns 37 for `1.37.2`.
fn minor_version(version: &str) -> Option<u32> {
    version.split('.').nth(1)?.parse().ok()
}

/// The error for a bundle without the key set `id`.
fn lacks(id: KeySetId) -> ImportError {
    ImportError::Bundle(format!("it lacks the {id}"))
}

/// Takes the CAs and the signing key from the later timelines that rotated them, so that a restore
/// brings back no retired key. Also takes their settings record, which describes the nodes as they
/// are now. Returns what the operator has to know.
fn keep_later_rotations(keys: &mut BundledKeys, later: &[Vec<u8>], identity: &Identity) -> Vec<String> {
    let authorities = Authority::ALL.map(KeySetId::Authority);
    let signing_key = [KeySetId::Shared(SharedKeySet::ServiceAccount)];

    let mut warnings = BTreeSet::new();
    for bundle in later {
        // An unusable or unrelated timeline must not prevent the restore of an intact one.
        let Some(mut later) = open_timeline_of(keys, bundle, identity) else {
            warnings.insert(
                "the keys of a later timeline are not used, because they are unreadable or not known to \
                 come from this cluster; if you rotated this cluster's keys in it, rotate them again",
            );
            continue;
        };

        if let Some(record) = later.settings_record.take() {
            keys.settings_record = Some(record);
        }
        if keys.take_rotated(&mut later, &authorities) {
            warnings.insert("the CAs come from a later timeline, which rotated them");
        }
        if keys.take_rotated(&mut later, &signing_key) {
            warnings.insert("the ServiceAccount key comes from a later timeline, which rotated it");
        }
    }
    warnings.into_iter().map(str::to_owned).collect()
}

/// Decrypts the bundle of another timeline. Returns `None` if it is unreadable, or if it belongs to
/// another cluster than `keys`.
fn open_timeline_of(keys: &BundledKeys, ciphertext: &[u8], identity: &Identity) -> Option<BundledKeys> {
    open(ciphertext, identity).ok().filter(|other| other.lineage() == keys.lineage())
}

/// Decrypts and parses the keys of a bundle.
fn open(ciphertext: &[u8], identity: &Identity) -> Result<BundledKeys, ImportError> {
    let plaintext = identity.decrypt(ciphertext)?;
    if let Some(found) = other_format(&plaintext) {
        return Err(ImportError::Bundle(format!("it has format version {found}")));
    }
    // Report only the line, because serde_json's message may quote a secret key.
    serde_json::from_slice(&plaintext)
        .map_err(|error| ImportError::Bundle(format!("line {} has an unknown format", error.line())))
}
