//! The paths and JSON types of the certificate-authority's HTTPS API. No I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use net::address_hints::AddressHints;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::{CertificateContents, Profile, SharedKeySet};

/// The path of a profile. POST a PEM CSR for an [`IssuedCertificate`], or GET a
/// [`CertificatePreview`].
pub fn certificate_path(profile: Profile) -> String {
    format!("/v1/certificates/{profile}")
}

/// Query parameter with the client's generation. If it is current, the response is 304.
pub const KNOWN_GENERATION: &str = "known";

/// GET returns an [`Update`], and needs no token. If [`KNOWN_GENERATION`] is its
/// [tag](Update::tag), the response waits for a change.
pub const UPDATES_PATH: &str = "/v1/updates";
/// The longest wait for such a change. It bounds how long a dead replica stays unnoticed.
pub const UPDATE_WAIT: Duration = Duration::from_secs(25);

/// What the certificate-authority watches in the management cluster for all supervisors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Update {
    /// A hash of the other fields.
    pub tag: u64,
    /// The resource version of the trust ConfigMap. Empty if it does not exist.
    pub trust_version: String,
    /// The records of the release's headless Services. Empty if they cannot be read.
    pub addresses: AddressHints,
}

/// The path of a key set. GET returns [`SharedKeys`].
pub fn shared_keys_path(set: SharedKeySet) -> String {
    format!("/v1/shared-keys/{set}")
}

/// The response to a certificate request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IssuedCertificate {
    /// PEM chain, leaf first.
    pub certificate: String,
    /// Start of validity, backdated by [`crate::BACKDATED`].
    #[serde(with = "time::serde::rfc3339")]
    pub not_before: OffsetDateTime,
    /// End of validity.
    #[serde(with = "time::serde::rfc3339")]
    pub not_after: OffsetDateTime,
}

/// The contents that a certificate would have if it were issued now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificatePreview {
    /// Subject, usages and names.
    #[serde(flatten)]
    pub contents: CertificateContents,
    /// The lifetime in seconds, excluding backdating.
    pub lifetime_seconds: u64,
}

/// One generation of a shared key set. `Debug` prints only the file names.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedKeys {
    /// The generation, starting at 1.
    pub generation: u64,
    /// File contents by file name.
    pub files: BTreeMap<String, String>,
}

impl fmt::Debug for SharedKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("SharedKeys")
            .field("generation", &self.generation)
            .field("files", &self.files.keys())
            .finish_non_exhaustive()
    }
}

/// GET returns [`BackupKeys`]. Only etcd-backup may request them.
pub const BACKUP_KEYS_PATH: &str = "/v1/backup-keys";

/// The keys that etcd-backup needs. `Debug` omits the secrets and the bundle.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupKeys {
    /// The data identity in the manifest. Timelines without a key of their own are encrypted to it.
    pub identity: String,
    /// The secret from which the data identity of each timeline is derived. No backup contains it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub timeline_secret: String,
    /// A key bundle with `identity`, in base64: an age file that only the operator's identities decrypt.
    pub bundle: String,
    /// The inner file of `bundle` in base64, from which etcd-backup makes the bundle of a timeline.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub encrypted_keys: String,
    /// The public keys to which both are encrypted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
    /// A hexadecimal hash of the recipients, and of all that etcd's data depends on: the keys, the
    /// version and the recorded settings of the API servers. Equal on all replicas. A tenant cannot
    /// change it.
    pub bundle_id: String,
    /// A hash of the whole settings record, if the bundle has one. It also changes with the Nodes.
    pub record_id: Option<String>,
    /// The generations in the bundle, named as in [`crate::PublishedGenerations::key_sets`], and the
    /// number [`crate::PublishedGenerations::ADMIN_KUBECONFIG`].
    pub generations: BTreeMap<String, u64>,
}

impl fmt::Debug for BackupKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("BackupKeys").field("bundle_id", &self.bundle_id).finish_non_exhaustive()
    }
}

/// Returns the ID that a cluster shares with all its restores (`docs/design/backup.md#timeline-keys`).
/// `inherited` is the ID that a restore has passed on. It does not reveal a data identity.
pub fn lineage(inherited: Option<&str>, data_identity: &str) -> String {
    inherited.map_or_else(|| crate::sha256_hex(format!("lineage {data_identity}").as_bytes()), str::to_owned)
}

/// The body of an error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorResponse {
    /// The error message.
    pub error: String,
    /// A suggested remedy.
    pub remedy: String,
}
