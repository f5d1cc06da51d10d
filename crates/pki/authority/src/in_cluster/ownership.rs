//! Sets owner references on the objects that are created at run time.
//!
//! The owner is the anchor, an otherwise unused ConfigMap of the chart. Uninstalling the release
//! deletes the anchor, and garbage collection deletes the owned objects. The Deployment is not the
//! owner, because an operator may delete it just to stop the Pods.

use std::cell::Cell;
use std::time::Duration;

use base_names::ReleaseObjects;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use net::management_api::{ManagementApi, find};
use tokio::time::Instant;

use super::reconcile::ReconcileError;

const KIND: &str = "ConfigMap";
/// How long objects are not recreated after the anchor is deleted. This is longer than the Pods
/// survive an uninstall. If the anchor was deleted by mistake, the objects come back afterwards.
const UNINSTALL_GRACE_PERIOD: Duration = Duration::from_secs(60);

/// Reads the anchor and applies owner references to it.
#[derive(Debug)]
pub(super) struct Owner {
    api: ManagementApi,
    name: String,
    presence: Presence,
    /// Whether the key Secrets, the records and etcd's claims get no owner, to survive an uninstall.
    pub(super) keep_state: bool,
}

/// Whether the anchor has ever existed, and when it disappeared.
#[derive(Debug, Default)]
struct Presence {
    existed: Cell<bool>,
    gone_since: Cell<Option<Instant>>,
}

impl Presence {
    /// Records whether the anchor `exists` at `now`. An anchor that this replica has never seen does
    /// not count as deleted, because it may not be part of the chart.
    fn observe(&self, exists: bool, now: Instant) {
        if exists {
            self.existed.set(true);
            self.gone_since.set(None);
        } else if self.existed.get() && self.gone_since.get().is_none() {
            self.gone_since.set(Some(now));
        }
    }

    /// Whether the anchor was deleted recently, which suggests that an uninstall is in progress.
    fn was_just_deleted(&self, now: Instant) -> bool {
        self.gone_since.get().is_some_and(|since| now.duration_since(since) < UNINSTALL_GRACE_PERIOD)
    }
}

impl Owner {
    pub(super) fn new(api: ManagementApi, objects: &ReleaseObjects, keep_state: bool) -> Self {
        Self { api, name: objects.anchor(), presence: Presence::default(), keep_state }
    }

    /// Returns an owner reference to the anchor, or `None` if the chart has no anchor.
    ///
    /// Fails during an uninstall, so that the caller does not recreate deleted objects.
    pub(super) async fn reference(&self) -> Result<Option<OwnerReference>, ReconcileError> {
        let anchor = find::<ConfigMap>(&self.api, &self.name).await?;
        let now = Instant::now();
        self.presence.observe(anchor.is_some(), now);
        if self.presence.was_just_deleted(now) {
            return Err(ReconcileError::Blocked(format!(
                "ConfigMap {} was deleted, which usually means an uninstall; if not, the objects that it \
                 owned are recreated in a minute",
                self.name
            )));
        }

        Ok(anchor.and_then(|anchor| {
            Some(OwnerReference {
                api_version: "v1".to_owned(),
                kind: KIND.to_owned(),
                name: self.name.clone(),
                uid: anchor.metadata.uid?,
                // Blocking needs a permission on finalizers that the built-in admin role lacks
                // (OwnerReferencesPermissionEnforcement), so namespace admins could not install.
                block_owner_deletion: Some(false),
                controller: None,
            })
        }))
    }

    /// Replaces any reference to an anchor, including that of an earlier installation, with
    /// `anchor`. Other owner references are kept. Returns whether anything changed.
    pub(super) fn apply(&self, metadata: &mut ObjectMeta, anchor: Option<&OwnerReference>) -> bool {
        let before = metadata.owner_references.clone().unwrap_or_default();
        let mut after = before.clone();
        after.retain(|reference| !self.is_anchor(reference));
        after.extend(anchor.cloned());

        if have_same_owners(&before, &after) {
            return false;
        }
        metadata.owner_references = Some(after);
        true
    }

    /// Whether `reference` names the anchor of this installation or of an earlier one.
    fn is_anchor(&self, reference: &OwnerReference) -> bool {
        reference.kind == KIND && reference.name == self.name
    }
}

/// Whether both lists name the same objects, in any order.
fn have_same_owners(before: &[OwnerReference], after: &[OwnerReference]) -> bool {
    let is_known = |owner: &OwnerReference| {
        before.iter().any(|it| it.uid == owner.uid && it.kind == owner.kind && it.name == owner.name)
    };
    before.len() == after.len() && after.iter().all(is_known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn objects_are_not_recreated_right_after_the_anchor_is_deleted() {
        let (presence, started) = (Presence::default(), Instant::now());
        let after = |seconds| started + Duration::from_secs(seconds);
        let was_just_deleted = |exists, now| {
            presence.observe(exists, now);
            presence.was_just_deleted(now)
        };

        assert!(!was_just_deleted(false, started), "a chart without an anchor");
        assert!(!was_just_deleted(true, after(1)));
        assert!(was_just_deleted(false, after(100)));
        assert!(was_just_deleted(false, after(159)));
        assert!(!was_just_deleted(false, after(160)), "only the anchor was deleted");
        assert!(!was_just_deleted(true, after(161)));
        assert!(was_just_deleted(false, after(162)), "deleted a second time");
    }
}
