//! Who owns what is made at run time: the chart's inert ConfigMap, which goes when the release is uninstalled and takes
//! along what it owns. Refuses the Deployment as owner: somebody may delete it and mean only the Pods; and refuses to have anything
//! made anew that has just gone with it.

use std::cell::Cell;
use std::time::Duration;

use base_names::ReleaseObjects;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use net_management_api::{ManagementApi, find};
use tokio::time::Instant;

use super::tend::TendError;

const KIND: &str = "ConfigMap";
/// Longer than our Pods outlive a release that is removed. Who deleted the anchor by mistake has everything back after this.
const FAREWELL: Duration = Duration::from_secs(60);

/// Looks for the anchor and makes it own things.
#[derive(Debug)]
pub(super) struct Owner {
    api: ManagementApi,
    name: String,
    presence: Presence,
    pub(super) keep_state: bool,
}

/// Whether the anchor was ever there, and since when it is not any more.
#[derive(Debug, Default)]
struct Presence {
    was_there: Cell<bool>,
    gone_since: Cell<Option<Instant>>,
}

impl Presence {
    /// Whether it has just gone, and with it all that is to be gone.
    fn has_just_gone(&self, is_there: bool, now: Instant) -> bool {
        if is_there {
            self.was_there.set(true);
            self.gone_since.set(None);
            return false;
        }
        if !self.was_there.get() {
            return false;
        }
        let since = self.gone_since.get().unwrap_or(now);
        self.gone_since.set(Some(since));
        now.duration_since(since) < FAREWELL
    }
}

impl Owner {
    pub(super) fn new(api: ManagementApi, objects: &ReleaseObjects, keep_state: bool) -> Self {
        Self { api, name: objects.anchor(), presence: Presence::default(), keep_state }
    }

    /// The anchor as it is now; none where a chart has none, and nothing is owned then. Trouble while the release is removed:
    /// whoever asks is about to write.
    pub(super) async fn reference(&self) -> Result<Option<OwnerReference>, TendError> {
        let anchor = find::<ConfigMap>(&self.api, &self.name).await?;
        if self.presence.has_just_gone(anchor.is_some(), Instant::now()) {
            return Err(TendError::InTheWay(format!(
                "ConfigMap {} was deleted, as when the release is removed; what it owned is made anew in a minute, if that was a mistake",
                self.name
            )));
        }
        Ok(anchor.and_then(|anchor| {
            Some(OwnerReference {
                api_version: "v1".to_owned(),
                kind: KIND.to_owned(),
                name: self.name.clone(),
                uid: anchor.metadata.uid?,
                // Blocking would need a right on finalizers that the built-in admin role lacks, so
                // that no namespace admin could install (OwnerReferencesPermissionEnforcement).
                block_owner_deletion: Some(false),
                controller: None,
            })
        }))
    }

    /// Makes `anchor` own the object, or nobody; anchors of earlier installations own it no longer. Others' references
    /// stay. Says whether anything changed.
    pub(super) fn apply(&self, metadata: &mut ObjectMeta, anchor: Option<&OwnerReference>) -> bool {
        let before = metadata.owner_references.clone().unwrap_or_default();
        let ours = |reference: &OwnerReference| reference.kind == KIND && reference.name == self.name;
        let others = before.iter().filter(|reference| !ours(reference)).cloned();
        let after: Vec<OwnerReference> = others.chain(anchor.cloned()).collect();
        let same = |one: &OwnerReference, other: &OwnerReference| {
            one.uid == other.uid && one.kind == other.kind && one.name == other.name
        };
        let unchanged = before.len() == after.len()
            && after.iter().all(|reference| before.iter().any(|known| same(known, reference)));
        if !unchanged {
            metadata.owner_references = Some(after);
        }
        !unchanged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn nothing_is_made_anew_when_the_anchor_has_just_gone() {
        let (presence, began) = (Presence::default(), Instant::now());
        let after = |seconds| began + Duration::from_secs(seconds);
        assert!(!presence.has_just_gone(false, began), "a chart without one");
        assert!(!presence.has_just_gone(true, after(1)));
        assert!(presence.has_just_gone(false, after(100)));
        assert!(presence.has_just_gone(false, after(159)));
        assert!(!presence.has_just_gone(false, after(160)), "somebody deleted it and nothing else");
        assert!(!presence.has_just_gone(true, after(161)));
        assert!(presence.has_just_gone(false, after(162)), "once more");
    }
}
