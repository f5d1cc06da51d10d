//! Describes the claims that do not fit their template. No I/O.

use base_status::{Effect, OnWait, Problem, Reason};
use base_wait::LONG_WAIT;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use crate::fit::{Change, Fit, MIN_MEMBERS, Template, capacity};

impl Template {
    /// Returns the progress or the obstacle of each desired member's claim among `claims`. `now` is in
    /// seconds since the Unix epoch.
    pub fn problems(&self, claims: &[PersistentVolumeClaim], now: i64) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (_member, name) in self.claims() {
            let claim = claims.iter().find(|claim| claim.metadata.name.as_ref() == Some(&name));
            problems.extend(claim.and_then(|claim| self.problem(claim, now)));
        }
        problems
    }

    fn problem(&self, claim: &PersistentVolumeClaim, now: i64) -> Option<Problem> {
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
        let sizes = format!("the claim {name} has {} of {}", capacity(claim)?, self.storage.size);

        Some(match self.fit(claim) {
            Fit::Fits => return None,
            Fit::KeepsClass => Problem {
                effect: Effect::Notice,
                on_wait: OnWait::Report,
                ..Problem::new(
                    Reason::EtcdVolumesOutdated,
                    self.describe(claim, Change::Class),
                    self.replacement_steps(),
                )
            },
            Fit::Expanding if is_stalled(claim, now) => Problem::new(
                Reason::Stalled,
                format!("{sizes}, and its expansion does not advance{}", driver_message(claim)),
                format!(
                    "see `kubectl -n {namespace} describe pvc {name}`; if the storage driver cannot expand a mounted \
                     volume, choose another etcd.storage.className, or undo the change"
                ),
            ),
            Fit::Expand | Fit::Expanding => progress(format!("{sizes}, and is being expanded")),
            Fit::ExpansionFailed(why) => Problem::new(
                Reason::Stalled,
                format!("{sizes}, and cannot expand: {why}"),
                "correct the cause in the message, or undo the change of etcd.storage.size",
            ),
            Fit::Replace(change) => {
                progress(format!("{}, and gets a new volume", self.describe(claim, change)))
            }
            Fit::Blocked(change) => Problem::new(
                Reason::ChangeRejected,
                self.describe(claim, change),
                format!("{}; or undo the change of etcd.storage", self.replacement_steps()),
            ),
        })
    }

    fn describe(&self, claim: &PersistentVolumeClaim, change: Change) -> String {
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        if change == Change::Size {
            let capacity = capacity(claim).unwrap_or_default();
            return format!("the claim {name} has {capacity} of {}, and cannot expand", self.storage.size);
        }

        let class =
            claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_deref()).unwrap_or_default();
        let wanted =
            self.storage.class.as_ref().map_or("the default".to_owned(), |class| format!("{class:?}"));
        format!("the claim {name} has the storage class {class:?} instead of {wanted}")
    }

    fn replacement_steps(&self) -> String {
        let mut steps = Vec::new();
        if !self.has_consent {
            steps.push(format!("add {} to acceptedChanges", self.consent_entry));
        }
        if self.ordinals.len() < MIN_MEMBERS {
            steps.push(format!(
                "set etcd.replicas to {MIN_MEMBERS}, which can be in the same change (with fewer nodes, also set \
                 etcd.pod.spreadOverNodes to None)"
            ));
        }
        format!("to replace the volumes one at a time and keep the data, {}", steps.join(", and "))
    }
}

fn progress(message: String) -> Problem {
    Problem::new(Reason::EtcdVolumesOutdated, message, "")
}

/// Whether nothing has written to the claim for a long time.
fn is_stalled(claim: &PersistentVolumeClaim, now: i64) -> bool {
    let writes = claim.metadata.managed_fields.iter().flatten().filter_map(|entry| entry.time.as_ref());
    writes
        .map(|time| time.0.as_second())
        .max()
        .is_some_and(|last| now - last >= LONG_WAIT.as_secs().cast_signed())
}

/// Returns the last message of the storage driver after a colon, or nothing.
fn driver_message(claim: &PersistentVolumeClaim) -> String {
    let conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions
        .filter_map(|condition| condition.message.as_ref())
        .next_back()
        .map_or_default(|it| format!(": {it}"))
}
