//! The errors of the key Secrets, with their remedies.

use net::management_api::ManagementError;

use crate::GenerateError;
use crate::key_origin::KeyOrigin;

/// The keys in the Secrets cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretStoreError {
    #[error(transparent)]
    Api(#[from] ManagementError),
    #[error(
        "missing Secrets: {}; restore them from a backup (to create a new control plane instead, also \
         delete {})",
        missing.join(", "), left.join(", ")
    )]
    Missing { missing: Vec<String>, left: Vec<String> },
    #[error("Secret {secret} is damaged: {reason}; restore it from a backup")]
    Damaged { secret: String, reason: String },
    #[error("in Secret {secret}, tls.key is not the key of tls.crt; restore both from a backup")]
    Mismatch { secret: String },
    #[error("Secret {secret} does not hold the keys of this control plane; restore it from a backup")]
    Swapped { secret: String },
    #[error(
        "Secret {secret} has format version {found}, but this release supports version {known}; use the \
         release that wrote it"
    )]
    Version { secret: String, found: u32, known: u32 },
    #[error(transparent)]
    Make(#[from] GenerateError),
    #[error(
        "all key Secrets are missing, but ConfigMap {config_map} shows that this control plane has run \
         before; restore the Secrets from a backup (to create a new control plane instead, also delete the \
         ConfigMap)"
    )]
    Lost { config_map: String },
    #[error(
        "the {keys} in Secret {secret} have generation {stored}, but generation {published} is published \
         in ConfigMap {config_map}; restore the newer Secret (if the rollback is intended, stop all \
         certificate-authority replicas, delete the ConfigMap and restart all components)"
    )]
    Rollback { keys: String, secret: String, stored: u64, published: u64, config_map: String },
    #[error(
        "this release already has keys that did not come from this {}; nothing was changed. If etcd has \
         data that you want to keep, remove the restore or import value. Otherwise set the earlier value \
         again, or restore into a new release (to discard this control plane, uninstall it and delete its \
         volumes, its records and the Secrets {})",
        KeyOrigin::parse(wanted), secrets.join(", ")
    )]
    OtherOrigin { wanted: String, secrets: Vec<String> },
    #[error(transparent)]
    Import(#[from] crate::ImportError),
    /// The source of the keys is not available yet.
    #[error("{0}")]
    Awaited(String),
    /// The last attempt to download the backup has failed. The text includes the remedy.
    #[error("cannot restore the backup: {0}")]
    RestoreFailing(String),
    #[error("another replica is creating the keys")]
    Busy,
}

impl SecretStoreError {
    /// Whether an operator must intervene.
    pub(super) fn needs_operator(&self) -> bool {
        !matches!(self, Self::Api(_) | Self::Busy | Self::Awaited(_) | Self::RestoreFailing(_))
    }
}
