//! Encodes, decodes and verifies the contents of the key Secrets. No I/O.

use std::collections::BTreeMap;

use base_names::files;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use pki_certificates::{SharedKeySet, SharedKeys, sha256_hex};
use time::OffsetDateTime;

use super::secret_error::SecretStoreError;
use super::secret_plan::ORDER;
use crate::AuthorityKeys;
use crate::generate::{
    FORMAT_VERSION, MANIFEST, Manifest, add_timeline_secret, json, manifest_hash, other_format,
};
use crate::key_set_id::KeySetId;
use crate::keys::{PairError, SigningAuthority};
use crate::rotation::StoredKeys;

/// The key set whose Secret also holds the manifest. It is the first in the order of creation.
pub(super) const MANIFEST_HOLDER: KeySetId = ORDER[0];
/// The entry with the rotation state.
const ROTATION: &str = "rotation.json";
/// The entry with the checksum of a rotated key set.
const CHECKSUM: &str = "checksum";

/// The `data` of a Secret.
pub(super) type Data = BTreeMap<String, ByteString>;

/// The key Secrets that exist.
#[derive(Clone, Copy)]
pub(super) struct Contents<'a> {
    pub(super) secrets: &'a BTreeMap<KeySetId, Secret>,
    /// Returns a Secret's `namespace/name` for error messages.
    pub(super) named: &'a dyn Fn(KeySetId) -> String,
}

impl Contents<'_> {
    /// Whether the manifest exists, which means that all Secrets were created.
    pub(super) fn has_manifest(&self) -> bool {
        self.manifest_bytes().is_some()
    }

    fn manifest_bytes(&self) -> Option<&[u8]> {
        let holder = self.secrets.get(&MANIFEST_HOLDER)?;
        Some(data(holder).get(MANIFEST)?.0.as_slice())
    }

    /// Verifies the Secrets, and returns the first Secret with the manifest added. `None` if the
    /// first Secret does not exist.
    pub(super) fn with_manifest(&self, now: OffsetDateTime) -> Result<Option<Secret>, SecretStoreError> {
        // The manifest must not vouch for unusable keys.
        let _verified = self.assemble()?;

        let checksums =
            self.secrets.iter().map(|(id, secret)| (id.name().to_owned(), fingerprint_of(data(secret))));
        Ok(self.holder_with(Manifest::new(now, checksums.collect()).to_file()))
    }

    /// Returns the first Secret with a timeline secret in its manifest, or `None` if it needs none.
    pub(super) fn with_timeline_secret(&self) -> Result<Option<Secret>, SecretStoreError> {
        let lacks_secret = self.manifest()?.is_some_and(|manifest| manifest.timeline_secret.is_empty());
        let manifest = self.manifest_bytes().filter(|_| lacks_secret);
        Ok(manifest.and_then(|manifest| self.holder_with(add_timeline_secret(manifest))))
    }

    /// Returns the first Secret with another `manifest`.
    fn holder_with(&self, manifest: Vec<u8>) -> Option<Secret> {
        let mut first = self.secrets.get(&MANIFEST_HOLDER).cloned()?;
        first.data.get_or_insert_default().insert(MANIFEST.to_owned(), ByteString(manifest));
        Some(first)
    }

    /// Verifies the Secrets against the manifest or their own checksums, and returns the keys.
    pub(super) fn assemble(&self) -> Result<AuthorityKeys, SecretStoreError> {
        let manifest = self.manifest()?;
        let manifest_hash = self.manifest_hash();

        let mut stored = BTreeMap::new();
        for (id, secret) in self.secrets {
            let content = self.stored_keys(*id, data(secret))?;
            if let Some(is_valid) = content.verify_checksum(*id, &manifest_hash) {
                if !is_valid {
                    return Err(SecretStoreError::Swapped { secret: (self.named)(*id) });
                }
            } else if let Some(manifest) = &manifest {
                // Initial keys have no checksum. The manifest covers them, once it exists.
                self.verify_initial(*id, data(secret), &content, manifest)?;
            }
            stored.insert(*id, content);
        }

        let mut keys = AuthorityKeys::assemble(stored, manifest_hash)
            .map_err(|(authority, error)| self.invalid_pair(KeySetId::Authority(authority), error))?;
        if let Some(manifest) = &manifest {
            keys.apply_manifest(manifest);
        }
        Ok(keys)
    }

    /// Verifies a key set that was never rotated against the manifest.
    fn verify_initial(
        &self,
        id: KeySetId,
        data: &Data,
        content: &StoredKeys,
        manifest: &Manifest,
    ) -> Result<(), SecretStoreError> {
        if manifest.sha256.get(id.name()) == Some(&fingerprint_of(data)) {
            return Ok(());
        }

        // An invalid certificate or key is a more specific error than a checksum mismatch.
        if matches!(id, KeySetId::Authority(_))
            && let Err(error) = SigningAuthority::of(content)
        {
            return Err(self.invalid_pair(id, error));
        }
        Err(SecretStoreError::Swapped { secret: (self.named)(id) })
    }

    /// SHA-256 of the manifest, or an empty string if there is no manifest yet.
    fn manifest_hash(&self) -> String {
        self.manifest_bytes().map_or_else(String::new, manifest_hash)
    }

    /// Decodes one Secret. The caller must verify the checksum.
    pub(super) fn stored_keys(&self, id: KeySetId, data: &Data) -> Result<StoredKeys, SecretStoreError> {
        let rotation = match data.get(ROTATION) {
            Some(content) => Some(
                serde_json::from_slice(&content.0)
                    .map_err(|error| self.damaged(id, format!("{ROTATION}: {error}")))?,
            ),
            None => None,
        };
        let checksum = if data.contains_key(CHECKSUM) { Some(self.text(id, data, CHECKSUM)?) } else { None };

        match id {
            KeySetId::Shared(set) => {
                Ok(StoredKeys { keys: self.shared_keys(id, set, data)?, rotation, checksum })
            }
            // An initial CA has only a certificate and a key.
            KeySetId::Authority(_) if checksum.is_none() => {
                let certificate = self.text(id, data, files::LEAF_CERTIFICATE)?;
                let key = self.text(id, data, files::LEAF_KEY)?;
                Ok(StoredKeys { rotation, ..StoredKeys::initial_authority(certificate, key) })
            }
            // Every rotated CA has the entries of the cluster-signing set, and its bundle.
            KeySetId::Authority(_) => {
                let mut keys = self.shared_keys(id, SharedKeySet::ClusterSigning, data)?;
                keys.files.insert(StoredKeys::BUNDLE.to_owned(), self.text(id, data, StoredKeys::BUNDLE)?);
                Ok(StoredKeys { keys, rotation, checksum })
            }
        }
    }

    /// Parses the manifest in the first Secret. Returns `None` if it has not been written yet.
    pub(super) fn manifest(&self) -> Result<Option<Manifest>, SecretStoreError> {
        let Some(content) = self.manifest_bytes() else { return Ok(None) };
        if let Some(found) = other_format(content) {
            let secret = (self.named)(MANIFEST_HOLDER);
            return Err(SecretStoreError::Version { secret, found, known: FORMAT_VERSION });
        }

        serde_json::from_slice(content)
            .map(Some)
            .map_err(|error| self.damaged(MANIFEST_HOLDER, format!("{MANIFEST}: {error}")))
    }

    fn invalid_pair(&self, id: KeySetId, error: PairError) -> SecretStoreError {
        match error {
            PairError::Certificate(reason) => self.damaged(id, format!("tls.crt: {reason}")),
            PairError::Key(reason) => self.damaged(id, format!("tls.key: {reason}")),
            PairError::Mismatch => SecretStoreError::Mismatch { secret: (self.named)(id) },
        }
    }

    fn shared_keys(
        &self,
        id: KeySetId,
        set: SharedKeySet,
        data: &Data,
    ) -> Result<SharedKeys, SecretStoreError> {
        let Ok(generation) = self.text(id, data, SharedKeySet::GENERATION)?.trim().parse::<u64>() else {
            return Err(self.damaged(id, format!("{} is not a number", SharedKeySet::GENERATION)));
        };

        let mut files = BTreeMap::new();
        for name in set.files() {
            files.insert((*name).to_owned(), self.text(id, data, name)?);
        }
        Ok(SharedKeys { generation, files })
    }

    /// The entry `key` as text. An empty entry counts as missing.
    fn text(&self, id: KeySetId, data: &Data, key: &str) -> Result<String, SecretStoreError> {
        let content = data.get(key).filter(|content| !content.0.is_empty());
        let content = content.ok_or_else(|| self.damaged(id, format!("{key} is missing")))?;
        String::from_utf8(content.0.clone()).map_err(|_| self.damaged(id, format!("{key} is not UTF-8")))
    }

    fn damaged(&self, id: KeySetId, reason: String) -> SecretStoreError {
        SecretStoreError::Damaged { secret: (self.named)(id), reason }
    }
}

/// A Secret's data without the manifest.
pub(super) fn without_manifest(secret: &Secret) -> Option<Data> {
    let mut data = secret.data.clone()?;
    data.remove(MANIFEST);
    Some(data)
}

fn data(secret: &Secret) -> &Data {
    static NONE: Data = BTreeMap::new();
    secret.data.as_ref().unwrap_or(&NONE)
}

/// Encodes an initial CA.
pub(super) fn pair_data(certificate: String, key: String) -> Data {
    BTreeMap::from([
        (files::LEAF_CERTIFICATE.to_owned(), ByteString(certificate.into_bytes())),
        (files::LEAF_KEY.to_owned(), ByteString(key.into_bytes())),
    ])
}

/// Encodes a CA or shared key set, without the manifest.
pub(super) fn stored_data(id: KeySetId, stored: &StoredKeys) -> Data {
    let mut data = shared_data(stored.keys.clone());
    let is_initial_authority = matches!(id, KeySetId::Authority(_)) && stored.checksum.is_none();
    if is_initial_authority {
        // The result must equal that of `pair_data`, which created the Secret.
        data.remove(SharedKeySet::GENERATION);
    }
    if let Some(rotation) = &stored.rotation {
        data.insert(ROTATION.to_owned(), ByteString(json(rotation)));
    }
    if let Some(checksum) = &stored.checksum {
        data.insert(CHECKSUM.to_owned(), ByteString(checksum.clone().into_bytes()));
    }
    data
}

/// Encodes an initial shared key set.
pub(super) fn shared_data(keys: SharedKeys) -> Data {
    let generation =
        (SharedKeySet::GENERATION.to_owned(), ByteString(keys.generation.to_string().into_bytes()));
    let files = keys.files.into_iter().map(|(name, content)| (name, ByteString(content.into_bytes())));
    files.chain([generation]).collect()
}

/// The SHA-256 of all entries except the manifest.
fn fingerprint_of(data: &Data) -> String {
    let entries = data.iter().filter(|(key, _)| *key != MANIFEST);
    let mut whole = Vec::new();
    for (key, value) in entries {
        whole.extend_from_slice(sha256_hex(key.as_bytes()).as_bytes());
        whole.extend_from_slice(sha256_hex(&value.0).as_bytes());
    }
    sha256_hex(&whole)
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;
    use crate::format_samples::{MANIFEST_1, NEWER, ROTATED_1};
    use crate::generate::{generate_authority, generate_shared_keys};
    use crate::rotation::{Stage, next_stage};

    const NOW: OffsetDateTime = datetime!(2026-11-22 12:00 UTC);

    type Secrets = BTreeMap<KeySetId, Secret>;

    fn initial() -> Secrets {
        let mut secrets: Secrets = ORDER
            .into_iter()
            .map(|id| {
                let data = match id {
                    KeySetId::Authority(authority) => {
                        let (certificate, key) = generate_authority(authority, NOW).unwrap();
                        pair_data(certificate, key)
                    }
                    KeySetId::Shared(set) => shared_data(generate_shared_keys(set, None).unwrap()),
                };
                (id, Secret { data: Some(data), ..Secret::default() })
            })
            .collect();
        let first = with(&secrets, |contents| contents.with_manifest(NOW).unwrap().unwrap());
        secrets.insert(ORDER[0], first);
        secrets
    }

    fn with<T>(secrets: &Secrets, inspect: impl FnOnce(Contents<'_>) -> T) -> T {
        inspect(Contents { secrets, named: &|id| format!("tenants/demo-{}", id.name()) })
    }

    fn error_message(secrets: &Secrets) -> String {
        with(secrets, |contents| contents.assemble().unwrap_err()).to_string()
    }

    fn values(secrets: &mut Secrets, id: KeySetId) -> &mut Data {
        secrets.get_mut(&id).unwrap().data.get_or_insert_default()
    }

    #[test]
    fn new_secrets_can_be_read_back() {
        let secrets = initial();
        let (has_manifest, keys) =
            with(&secrets, |contents| (contents.has_manifest(), contents.assemble().unwrap()));
        assert!(has_manifest);
        assert!(pki_certificates::Authority::ALL.iter().all(|it| keys.bundle(*it).contains("CERTIFICATE")));
        assert!(
            SharedKeySet::ALL.iter().all(|set| keys.shared(*set).is_some_and(|keys| keys.generation == 1))
        );
    }

    #[test]
    fn any_missing_truncated_or_modified_value_is_reported_with_its_secret() {
        let whole = initial();
        for id in ORDER {
            let keys: Vec<String> =
                data(&whole[&id]).keys().filter(|key| *key != MANIFEST).cloned().collect();
            for key in keys {
                let corrupted = |corrupt: fn(&mut Vec<u8>)| {
                    let mut secrets = whole.clone();
                    corrupt(&mut values(&mut secrets, id).get_mut(&key).unwrap().0);
                    error_message(&secrets)
                };

                let mut without = whole.clone();
                values(&mut without, id).remove(&key);

                for message in [
                    error_message(&without),
                    corrupted(Vec::clear),
                    corrupted(|value| value.truncate(value.len() / 2)),
                    corrupted(|value| value.push(b'9')),
                ] {
                    assert!(message.contains(&format!("tenants/demo-{}", id.name())), "{key}: {message}");
                    assert!(message.contains("backup"), "{key}: {message}");
                }
            }
        }
    }

    #[test]
    fn valid_keys_of_another_control_plane_are_rejected() {
        let (own, foreign) = (initial(), initial());
        for id in ORDER {
            let mut secrets = own.clone();
            let manifest = data(&own[&id]).get(MANIFEST).cloned();
            *values(&mut secrets, id) = data(&foreign[&id]).clone();
            if let Some(manifest) = manifest {
                values(&mut secrets, id).insert(MANIFEST.to_owned(), manifest);
            }
            let message = error_message(&secrets);
            assert!(message.contains("does not hold the keys"), "{message}");
        }

        let mut secrets = own;
        let key = data(&foreign[&ORDER[1]])[files::LEAF_KEY].clone();
        values(&mut secrets, ORDER[1]).insert(files::LEAF_KEY.to_owned(), key);
        assert!(error_message(&secrets).contains("tls.key is not the key of tls.crt"));
    }

    #[test]
    fn a_rotated_set_is_verified_by_its_checksum() {
        let id = KeySetId::Shared(SharedKeySet::ServiceAccount);
        let mut secrets = initial();
        let keys = with(&secrets, |contents| contents.assemble().unwrap());

        let initial = keys.stored(id).unwrap();
        let next = next_stage(id, &initial, Stage::Introduced, keys.manifest_hash(), NOW, None);
        let next = next.unwrap();
        *values(&mut secrets, id) = stored_data(id, &next);
        let read = with(&secrets, |contents| contents.assemble().unwrap());
        assert_eq!(read.stored(id), Some(next));

        values(&mut secrets, id).insert("generation".to_owned(), ByteString(b"3".to_vec()));
        assert!(error_message(&secrets).contains("demo-service-account"));
        values(&mut secrets, id).remove(CHECKSUM);
        assert!(error_message(&secrets).contains("demo-service-account"));
    }

    #[test]
    fn a_rotated_ca_shares_its_secret_with_the_manifest() {
        let id = ORDER[0];
        let mut secrets = initial();
        let keys = with(&secrets, |contents| contents.assemble().unwrap());
        let before = keys.stored(id).unwrap();
        assert_eq!(Some(&stored_data(id, &before)), without_manifest(&secrets[&id]).as_ref());

        let next = next_stage(id, &before, Stage::Introduced, keys.manifest_hash(), NOW, None).unwrap();
        let manifest = data(&secrets[&id])[MANIFEST].clone();
        *values(&mut secrets, id) = stored_data(id, &next);
        values(&mut secrets, id).insert(MANIFEST.to_owned(), manifest);
        let read = with(&secrets, |contents| contents.assemble().unwrap());
        assert_eq!(read.stored(id), Some(next));
        assert_eq!(read.manifest_hash(), keys.manifest_hash());

        let mut edited = secrets.clone();
        let bundle = data(&secrets[&id])[files::LEAF_CERTIFICATE].clone();
        values(&mut edited, id).insert(StoredKeys::BUNDLE.to_owned(), bundle);
        assert!(error_message(&edited).contains("demo-cluster"));
        values(&mut secrets, id).remove(CHECKSUM);
        assert!(error_message(&secrets).contains("demo-cluster"));
    }

    #[test]
    fn a_newer_format_version_is_rejected() {
        let mut secrets = initial();
        values(&mut secrets, ORDER[0]).insert(MANIFEST.to_owned(), ByteString(NEWER.into()));
        assert!(error_message(&secrets).contains("format version 2"));
    }

    #[test]
    fn format_1_is_stable() {
        let entry = |(key, value): (&str, &str)| (key.to_owned(), ByteString(value.into()));
        let pair = [("tls.crt", "fake certificate"), ("tls.key", "fake key")];
        let first: Data = pair.into_iter().chain([("manifest.json", MANIFEST_1)]).map(entry).collect();
        let stored: StoredKeys = serde_json::from_str(ROTATED_1).unwrap();
        let rotation = String::from_utf8(json(&stored.rotation)).unwrap();

        let more = [
            ("bundle.crt", "fake bundle"),
            ("generation", "2"),
            ("rotation.json", &rotation),
            ("checksum", stored.checksum.as_ref().unwrap()),
        ];
        let rotated: Data = pair.into_iter().chain(more).map(entry).collect();
        assert_eq!(stored_data(ORDER[1], &stored), rotated);

        let secrets = [(ORDER[0], Secret { data: Some(first.clone()), ..Secret::default() })].into();
        with(&secrets, |contents| {
            assert_eq!(contents.manifest().unwrap().unwrap().sha256["cluster"], fingerprint_of(&first));
            let read = contents.stored_keys(ORDER[1], &rotated).unwrap();
            assert_eq!(read.verify_checksum(ORDER[1], &contents.manifest_hash()), Some(true));
        });
    }
}
