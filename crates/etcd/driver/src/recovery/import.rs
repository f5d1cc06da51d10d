//! Checks the snapshot of an imported cluster before it becomes the first data of a control plane.

use std::collections::BTreeMap;

use etcd_api::{EtcdError, MemberClient};
use etcd_import::{CONFIG_MAPS, Rejection, check_snapshot};
use etcd_planner::stored::KeySpace;
use pki_certificates::Authority;

use super::state::Recovery;
use super::view::read_record;
use crate::member::Member;

const MAX_BUNDLE_BYTES: u64 = 256 * 1024;

/// The snapshot was rejected, or cannot be checked.
#[derive(Debug, thiserror::Error)]
pub(super) enum ImportError {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error(transparent)]
    Bundle(#[from] base_fs::FileError),
}

/// Rejects a snapshot that does not belong to the imported CA, or whose settings would change.
pub(super) async fn check_import(
    member: &Member,
    recovery: &Recovery,
    keys: &KeySpace,
    client: &MemberClient,
) -> Result<(), ImportError> {
    // Only an import has values to compare with the snapshot's settings.
    let Some(values) = &member.config.restore.expect.values else { return Ok(()) };

    // A cluster record shows that the import is over. A snapshot is then one of this control plane,
    // and may have older CAs and settings.
    if read_record(member).await.is_ok() {
        return Ok(());
    }

    let mut stored = BTreeMap::new();
    for name in CONFIG_MAPS {
        let key = keys.key(&format!("configmaps/kube-system/{name}"));
        if let Some(value) = client.value(&key).await? {
            stored.insert(name, value);
        }
    }

    let published = &recovery.context.published;
    let bundle = base_fs::read_limited(&published.join(Authority::Cluster.bundle()), MAX_BUNDLE_BYTES)?;
    for change in check_snapshot(&stored, &bundle, values)? {
        tracing::warn!(change, "the import changes a setting");
    }
    Ok(())
}
