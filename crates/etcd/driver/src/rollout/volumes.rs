//! Expands the members' claims in each round of the rollout, and finds those that need a new volume
//! (`docs/design/etcd.md#new-volumes`).

use etcd_storage::{Fit, MemberClaim, Template, expand_claims};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use net::management_api::{ManagementApi, ManagementError};

/// The state of the claims after the last round.
#[derive(Default)]
pub(super) struct Volumes {
    /// The template that all claims have been found to fit. They are not read again until it changes.
    settled: Option<Template>,
    /// The claims that still need something.
    unsettled: Vec<MemberClaim>,
}

impl Volumes {
    /// Reads the claims unless they are known to fit `set`, and expands those that are too small.
    pub(super) async fn advance(
        &mut self,
        api: &ManagementApi,
        set: &StatefulSet,
    ) -> Result<(), ManagementError> {
        self.unsettled.clear();
        let template = Template::of(set);
        let Some(wanted) = &template else { return Ok(()) };
        if template == self.settled {
            return Ok(());
        }

        self.settled = None;
        self.unsettled = expand_claims(api, wanted).await?;
        // A claim that has no volume yet can still get one that does not fit.
        let all_bound =
            self.unsettled.iter().filter(|claim| claim.is_bound()).count() == wanted.claims().count();

        self.unsettled.retain(|claim| !claim.fit.is_final());
        if all_bound && self.unsettled.is_empty() {
            self.settled = template;
        }
        Ok(())
    }

    /// Whether a later round has to read the claims, even if the StatefulSet stays the same.
    pub(super) fn is_unsettled(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// Keeps all volumes in this round.
    pub(super) fn postpone_replacements(&mut self) {
        for claim in &mut self.unsettled {
            if let Fit::Replace(change) = claim.fit {
                claim.fit = Fit::Blocked(change);
            }
        }
    }

    pub(super) fn has_replacements(&self) -> bool {
        self.unsettled.iter().any(|claim| matches!(claim.fit, Fit::Replace(_)))
    }

    /// Returns the claim that goes with the next eviction of `member`.
    pub(super) fn replaced_claim(&self, member: &str) -> Option<&PersistentVolumeClaim> {
        let found = self.unsettled.iter().find(|claim| claim.member == member)?;
        matches!(found.fit, Fit::Replace(_)).then_some(&found.claim)
    }
}
