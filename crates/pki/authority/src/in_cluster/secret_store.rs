//! Stores CA keys and shared keys in Secrets of the management cluster.
//!
//! All replicas create the Secrets in the same order, and the first write of each Secret wins. The
//! first Secret also holds the manifest. Missing or damaged keys are reported and never
//! regenerated, because a new CA would lock out the whole cluster.

use std::collections::BTreeMap;

use base_names::labels::recommended;
use base_names::{Component, ReleaseObjects, files};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::ObjectMeta;
use net::management_api::{Creation, ManagementApi, ManagementError, create_only, find, replace};
use pki_certificates::{PublishedGenerations, bundle_certificates};
use time::OffsetDateTime;
use tokio::time::Instant;

use super::secret_contents::{Contents, Data, pair_data, shared_data};
use super::secret_error::SecretStoreError;
use super::secret_plan::{ORDER, Step, step};
use crate::generate::{generate_authority, generate_shared_keys};
use crate::key_set_id::KeySetId;
use crate::{AuthorityKeys, Origin};

/// The type of Secrets that hold a CA.
const PAIR: &str = "kubernetes.io/tls";
/// The type of Secrets that hold a shared key set.
const OPAQUE: &str = "Opaque";
/// Opening the keys takes up to three passes: create, write the manifest, read. Three more allow for
/// concurrent replicas.
const MAX_PASSES: usize = 6;

/// The key Secrets of one release.
#[derive(Debug, Clone)]
pub(crate) struct SecretStore {
    pub(crate) api: ManagementApi,
    pub(crate) objects: ReleaseObjects,
    /// The Pod's UID, which distinguishes this replica's writes from those of other replicas.
    pub(crate) creator: String,
    /// The algorithm for a new service account key.
    pub(crate) token_algorithm: Option<pki_certificates::TokenAlgorithm>,
}

/// The complete and verified keys.
pub(crate) struct OpenedSecrets {
    pub(super) keys: AuthorityKeys,
    pub(super) origin: Origin,
    /// When the read began.
    pub(super) read_from: Instant,
    /// The raw contents, for restoring a deleted Secret.
    pub(super) contents: BTreeMap<KeySetId, Data>,
}

impl SecretStore {
    /// Reads the keys, and creates them if none exist. Concurrent replicas end up with the same
    /// keys.
    pub(crate) async fn open_or_create(
        &self,
        now: OffsetDateTime,
    ) -> Result<OpenedSecrets, SecretStoreError> {
        let mut origin = Origin::Existing;
        let mut has_reread_missing = false;
        let mut has_reread_rollback = false;

        for _pass in 0..MAX_PASSES {
            let read_from = Instant::now();
            let secrets = self.read().await?;
            let has_manifest = self.contents(&secrets, |contents| contents.has_manifest());

            match step(&secrets.keys().copied().collect(), has_manifest) {
                Step::Read => {
                    let keys = self.contents(&secrets, |contents| contents.assemble())?;
                    let checked = self.reject_rollback(&keys, &self.published().await?);
                    // Read once more before reporting a rollback. Another replica may have stored and
                    // published the next stage since this read.
                    if checked.is_err() && !has_reread_rollback {
                        has_reread_rollback = true;
                        continue;
                    }
                    checked?;

                    if let Some(first) =
                        self.contents(&secrets, |contents| contents.with_timeline_secret())?
                    {
                        self.replace_manifest(&first).await?;
                        continue;
                    }

                    let contents = secrets
                        .into_iter()
                        .map(|(id, secret)| (id, secret.data.unwrap_or_default()))
                        .collect();
                    return Ok(OpenedSecrets { keys, origin, read_from, contents });
                }
                Step::WriteManifest => self.write_manifest(&secrets, now).await?,
                Step::Create(missing) => {
                    self.reject_lost_keys(&secrets).await?;
                    for id in missing {
                        if self.create(*id, now).await? == Creation::Created {
                            origin = Origin::Created;
                        }
                    }
                }
                // Read again, because another replica may have been creating Secrets during the
                // read.
                Step::Fail(_) if !has_reread_missing => has_reread_missing = true,
                Step::Fail(missing) => {
                    // A newer format may have other Secrets. Reading the manifest reports such a
                    // format first, because the error below suggests deleting the remaining Secrets.
                    self.contents(&secrets, |contents| contents.manifest())?;
                    let left = secrets.keys().map(|id| id.secret(&self.objects)).collect();
                    let missing = missing.iter().map(|id| self.named(*id)).collect();
                    return Err(SecretStoreError::Missing { missing, left });
                }
            }
        }
        Err(SecretStoreError::Busy)
    }

    /// Reads the Secrets again and checks that they are not older than `published`.
    pub(super) async fn compare(&self, published: &PublishedGenerations) -> Result<(), SecretStoreError> {
        let secrets = self.read().await?;
        self.reject_rollback(&self.contents(&secrets, |contents| contents.assemble())?, published)
    }

    /// Rejects Secrets that were rolled back. Callers would get certificates and keys that are no
    /// longer trusted, and a rotation would mistake instances with the newer keys for
    /// confirmations.
    fn reject_rollback(
        &self,
        keys: &AuthorityKeys,
        published: &PublishedGenerations,
    ) -> Result<(), SecretStoreError> {
        let Some(Rollback { id, stored, published }) = Rollback::first(keys, published) else {
            return Ok(());
        };
        Err(SecretStoreError::Rollback {
            keys: id.to_string(),
            secret: self.named(id),
            stored,
            published,
            config_map: self.trust(),
        })
    }

    /// The generations in the trust ConfigMap. If it has none, no key set counts as rolled back.
    async fn published(&self) -> Result<PublishedGenerations, SecretStoreError> {
        let generations = self.trust_data().await?.remove(files::GENERATIONS).unwrap_or_default();
        Ok(PublishedGenerations::parse(generations.as_bytes()))
    }

    /// The data of the trust ConfigMap, or an empty map if it does not exist.
    async fn trust_data(&self) -> Result<BTreeMap<String, String>, SecretStoreError> {
        let found = find::<ConfigMap>(&self.api, &self.objects.trust()).await?;
        Ok(found.and_then(|found| found.data).unwrap_or_default())
    }

    /// Fails if trust bundles exist without any Secret. That means the Secrets were deleted, since
    /// an uninstall removes the bundles and keeps the Secrets.
    async fn reject_lost_keys(&self, secrets: &BTreeMap<KeySetId, Secret>) -> Result<(), SecretStoreError> {
        if !secrets.is_empty() {
            return Ok(());
        }

        let published = self.trust_data().await?;
        if published.values().any(|bundle| bundle_certificates(bundle.as_bytes()).is_ok()) {
            return Err(SecretStoreError::Lost { config_map: self.trust() });
        }
        Ok(())
    }

    /// Reads the Secrets in reverse creation order, so that a concurrent bootstrap never shows a
    /// gap.
    pub(super) async fn read(&self) -> Result<BTreeMap<KeySetId, Secret>, SecretStoreError> {
        let mut secrets = BTreeMap::new();
        for id in ORDER.into_iter().rev() {
            if let Some(secret) = find::<Secret>(&self.api, &id.secret(&self.objects)).await? {
                secrets.insert(id, secret);
            }
        }
        Ok(secrets)
    }

    /// Generates a key set, and stores it unless its Secret exists.
    async fn create(&self, id: KeySetId, now: OffsetDateTime) -> Result<Creation, SecretStoreError> {
        let data = match id {
            KeySetId::Authority(authority) => {
                let (certificate, key) = generate_authority(authority, now)?;
                pair_data(certificate, key)
            }
            KeySetId::Shared(set) => shared_data(generate_shared_keys(set, self.token_algorithm)?),
        };

        let creation = self.write(id, data).await?;
        if creation == Creation::Created {
            tracing::debug!(secret = self.named(id), "created key Secret");
        }
        Ok(creation)
    }

    /// Creates a Secret unless it exists.
    pub(super) async fn write(&self, id: KeySetId, data: Data) -> Result<Creation, ManagementError> {
        let type_ = if matches!(id, KeySetId::Authority(_)) { PAIR } else { OPAQUE };
        let secret = Secret {
            metadata: ObjectMeta {
                name: Some(id.secret(&self.objects)),
                labels: Some(recommended(Some(&self.objects), Component::CertificateAuthority)),
                ..ObjectMeta::default()
            },
            type_: Some(type_.to_owned()),
            data: Some(data),
            ..Secret::default()
        };
        create_only(&self.api, &self.creator, &secret).await
    }

    /// Writes the manifest into the first Secret.
    async fn write_manifest(
        &self,
        secrets: &BTreeMap<KeySetId, Secret>,
        now: OffsetDateTime,
    ) -> Result<(), SecretStoreError> {
        let first = self.contents(secrets, |contents| contents.with_manifest(now))?;
        let Some(first) = first else { return Ok(()) };
        self.replace_manifest(&first).await
    }

    async fn replace_manifest(&self, first: &Secret) -> Result<(), SecretStoreError> {
        match replace(&self.api, first).await {
            // Another replica wrote first. The next pass reads its manifest.
            Err(error) if error.is_conflict() => Ok(()),
            other => other.map(drop).map_err(Into::into),
        }
    }

    /// Calls `inspect` with a view of `secrets` whose errors name this release's Secrets.
    pub(super) fn contents<T>(
        &self,
        secrets: &BTreeMap<KeySetId, Secret>,
        inspect: impl FnOnce(Contents<'_>) -> T,
    ) -> T {
        inspect(Contents { secrets, named: &|id| self.named(id) })
    }

    /// The `namespace/name` of the trust ConfigMap.
    fn trust(&self) -> String {
        format!("{}/{}", self.api.namespace(), self.objects.trust())
    }

    /// The `namespace/name` of a key Secret.
    pub(super) fn named(&self, id: KeySetId) -> String {
        format!("{}/{}", self.api.namespace(), id.secret(&self.objects))
    }
}

/// A key set that is older than its published generation, for example after a restore from a
/// backup. Only an operator can decide which generation is intended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rollback {
    pub(super) id: KeySetId,
    pub(super) stored: u64,
    pub(super) published: u64,
}

impl Rollback {
    /// Finds the first such key set. Generations are stored before they are published, so keys that
    /// were read after `published` can only be older because of a rollback.
    pub(super) fn first(keys: &AuthorityKeys, published: &PublishedGenerations) -> Option<Self> {
        KeySetId::ALL.iter().find_map(|id| {
            let stored = keys.stored(*id)?.position().generation;
            let published = *published.key_sets.get(&id.published_name())?;
            (stored < published).then_some(Self { id: *id, stored, published })
        })
    }
}

#[cfg(test)]
mod tests {
    use pki_certificates::SharedKeySet;

    use super::*;
    use crate::rotation::StoredKeys;

    #[test]
    fn a_rollback_is_reported_with_both_generations() {
        let id = KeySetId::Shared(SharedKeySet::Encryption);
        let mut found = generate_shared_keys(SharedKeySet::Encryption, None).unwrap();
        found.generation = 2;
        let stored = BTreeMap::from([(id, StoredKeys::initial(found))]);
        let keys = AuthorityKeys::assemble(stored, String::new()).unwrap();
        let first = |published: &[(&str, u64)]| {
            let key_sets = published.iter().map(|(set, number)| ((*set).to_owned(), *number)).collect();
            Rollback::first(&keys, &PublishedGenerations { key_sets, ..PublishedGenerations::default() })
        };

        assert_eq!(first(&[("encryption", 3)]), Some(Rollback { id, stored: 2, published: 3 }));
        assert_eq!(first(&[("encryption", 2)]), None);
        assert_eq!(first(&[("encryption", 1), ("service-account", 9), ("unknown", 9)]), None);
        assert_eq!(first(&[]), None);
    }
}
