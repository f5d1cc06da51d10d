//! The storage format of a CA or shared key set: its keys, rotation state and checksum.

use std::fmt;
use std::time::Duration;

use pki_certificates::{SharedKeySet, SharedKeys, pem_blocks, sha256_hex};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use super::planner::{Position, Stage};
use super::stage_timer::StoredPosition;
use crate::generate::json;
use crate::key_set_id::KeySetId;

/// A stored CA or shared key set. The initial keys have neither rotation state nor a checksum,
/// because the manifest, which is written with them, lists their hashes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredKeys {
    /// The keys that are served.
    #[serde(flatten)]
    pub(crate) keys: SharedKeys,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rotation: Option<Rotation>,
    /// A hash of the other fields. A rotation cannot update the manifest in the same write, so a
    /// rotated key set carries its own hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) checksum: Option<String>,
}

/// The stored state of a rotation.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rotation {
    /// The number of the key that was in use when the rotation began. See [`Position::key`].
    pub(crate) key: u64,
    pub(crate) stage: Stage,
    /// When the stage was entered, by the writer's clock.
    #[serde(with = "time::serde::rfc3339")]
    pub(crate) since: OffsetDateTime,
    /// The last checkpoint of the observed time in this stage, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) checkpoint: Option<Checkpoint>,
    /// The next private key as PEM, which is not served until it signs. For a CA, its certificate
    /// is the last in the bundle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) next_signing_key: Option<String>,
}

/// A checkpoint of the observed time in a stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(crate) seconds: u64,
    /// When the checkpoint was stored, by the writer's clock.
    #[serde(with = "time::serde::rfc3339")]
    pub(crate) at: OffsetDateTime,
}

impl Rotation {
    /// A newly entered stage without a next signing key.
    pub(crate) fn new(key: u64, stage: Stage, since: OffsetDateTime) -> Self {
        Self { key, stage, since, checkpoint: None, next_signing_key: None }
    }
}

impl StoredKeys {
    /// The file with the trust bundle of a rotated CA.
    pub(crate) const BUNDLE: &str = "bundle.crt";

    /// An initial key set.
    pub(crate) fn initial(keys: SharedKeys) -> Self {
        Self { keys, rotation: None, checksum: None }
    }

    /// An initial CA.
    pub(crate) fn initial_authority(certificate: String, key: String) -> Self {
        let files = [(SharedKeySet::CERTIFICATE, certificate), (SharedKeySet::CERTIFICATE_KEY, key)];
        let files = files.map(|(name, content)| (name.to_owned(), content)).into();
        Self::initial(SharedKeys { generation: 1, files })
    }

    /// The trust bundle of a CA. For an initial CA, this is its own certificate.
    pub(crate) fn bundle(&self) -> String {
        let files = &self.keys.files;
        files.get(Self::BUNDLE).or_else(|| files.get(SharedKeySet::CERTIFICATE)).cloned().unwrap_or_default()
    }

    /// The CA certificate and key with which kube-controller-manager signs.
    pub(crate) fn cluster_signing(&self) -> SharedKeys {
        let mut keys = self.keys.clone();
        keys.files.retain(|name, _| SharedKeySet::ClusterSigning.files().contains(&name.as_str()));

        // While the nodes rejoin, their certificates already come from the new CA.
        if let Some(rotation) = &self.rotation
            && rotation.stage == Stage::Rejoining
            && let Some(key) = &rotation.next_signing_key
            && let Some(certificate) = pem_blocks(&self.bundle(), "CERTIFICATE").pop()
        {
            keys.files.insert(SharedKeySet::CERTIFICATE.to_owned(), certificate);
            keys.files.insert(SharedKeySet::CERTIFICATE_KEY.to_owned(), key.clone());
        }
        keys
    }

    /// A rotated key set, with a checksum for the control plane that has this manifest hash.
    pub(crate) fn with_checksum(
        id: KeySetId,
        keys: SharedKeys,
        rotation: Rotation,
        manifest_hash: &str,
    ) -> Self {
        let mut stored = Self { keys, rotation: Some(rotation), checksum: None };
        stored.checksum = Some(stored.compute_checksum(id, manifest_hash));
        stored
    }

    /// Whether the checksum is valid, or `None` if there is no checksum.
    pub(crate) fn verify_checksum(&self, id: KeySetId, manifest_hash: &str) -> Option<bool> {
        let checksum = self.checksum.as_ref()?;
        Some(self.rotation.is_some() && *checksum == self.compute_checksum(id, manifest_hash))
    }

    /// The position, with the elapsed time of the last checkpoint.
    pub(crate) fn position(&self) -> Position {
        let generation = self.keys.generation;
        match &self.rotation {
            Some(rotation) => {
                let elapsed =
                    Duration::from_secs(rotation.checkpoint.map_or(0, |checkpoint| checkpoint.seconds));
                Position { key: rotation.key, stage: rotation.stage, elapsed: Some(elapsed), generation }
            }
            None => Position { key: 1, stage: Stage::Settled, elapsed: None, generation },
        }
    }

    /// The position and when it was stored.
    pub(crate) fn stored_position(&self) -> StoredPosition {
        let at = |rotation: &Rotation| rotation.checkpoint.map_or(rotation.since, |checkpoint| checkpoint.at);
        StoredPosition { position: self.position(), at: self.rotation.as_ref().map(at) }
    }

    /// Returns a copy with a new checkpoint, or `None` for the initial keys.
    pub(crate) fn with_checkpoint(
        &self,
        id: KeySetId,
        manifest_hash: &str,
        elapsed: Duration,
        now: OffsetDateTime,
    ) -> Option<Self> {
        let mut rotation = self.rotation.clone()?;
        rotation.checkpoint = Some(Checkpoint { seconds: elapsed.as_secs(), at: now });
        Some(Self::with_checksum(id, self.keys.clone(), rotation, manifest_hash))
    }

    /// Hashes the content together with its name and the manifest of its control plane.
    /// This detects mistakes. It does not stop an attacker with write access, who could also replace
    /// the manifest.
    fn compute_checksum(&self, id: KeySetId, manifest_hash: &str) -> String {
        let content = json(&Self { checksum: None, ..self.clone() });
        sha256_hex(format!("{manifest_hash}\n{}\n{}", id.name(), sha256_hex(&content)).as_bytes())
    }
}

impl fmt::Debug for StoredKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("StoredKeys").field("position", &self.position()).finish_non_exhaustive()
    }
}

impl fmt::Debug for Rotation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Rotation")
            .field("key", &self.key)
            .field("stage", &self.stage)
            .field("since", &self.since)
            .finish_non_exhaustive()
    }
}
