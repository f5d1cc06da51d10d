//! Finds the revision that a plan restores, and the period in which it was etcd's current state.

use pki_age::Identity;
use time::{Duration, OffsetDateTime};

use crate::store::{Plan, PlanError, Point, Store, StoreError, Target};

/// A restore by time may lack the changes of this period before its target. etcd-backup compares its
/// log with etcd every 2 s, and an election can delay one comparison.
const PRECISION: Duration = Duration::seconds(5);

/// The state that a plan restores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resolved {
    /// The revision, and when etcd-backup saw it.
    pub point: Point,
    /// The latest time at which the revision can have been written.
    pub not_after: OffsetDateTime,
    /// The last time at which etcd is known to have had no later revision.
    pub current_at: OffsetDateTime,
}

impl Resolved {
    /// Accepts a time only if the state has no change from after it, and every change up to 5 s
    /// before it.
    pub fn check(&self, target: Target) -> Result<(), PlanError> {
        let revision = self.point.revision;
        match target {
            Target::Time(time) if time < self.not_after => Err(PlanError::WrongClock { target, revision }),
            Target::Time(time) if time - self.current_at > PRECISION => {
                Err(PlanError::Behind { target, revision })
            }
            _ => Ok(()),
        }
    }

    /// Whether the state may be older than the time of its point.
    pub(crate) fn is_late(&self) -> bool {
        self.point.time - self.current_at > PRECISION
    }
}

impl Store {
    /// Returns the state that `plan` restores. Reads at most two segments.
    pub async fn resolve(&self, plan: &Plan, identity: &Identity) -> Result<Resolved, StoreError> {
        let timeline = &plan.timeline;
        let base = &plan.base.manifest;
        let current_at = base.context.current_at;
        let mut resolved = Resolved { point: base.point, not_after: base.context.not_after, current_at };

        // The target is the base itself, or lies in the plan's last segment.
        let mut revisions = match plan.segments.last() {
            Some(last) => self.read_segment(&timeline.id, last.name, identity).await?,
            None => Vec::new(),
        };
        for logged in revisions.iter().filter(|it| it.number > base.point.revision) {
            let point = Point { revision: logged.number, time: logged.time };
            if plan.includes(point) {
                resolved.point = point;
                resolved.not_after = logged.not_after;
            }
        }

        // A restore by time must know until when the state was current. The next revision tells
        // that, and it may be in the next segment.
        let revision = resolved.point.revision;
        let lacks_next_revision = revisions.last().is_none_or(|last| last.number <= revision);
        if matches!(plan.target, Target::Time(_))
            && lacks_next_revision
            && let Some(next) = timeline.chain(revision).first()
        {
            revisions.extend(self.read_segment(&timeline.id, next.name, identity).await?);
        }

        // `not_before` is the time of a read that did not find its revision yet. Up to the next
        // revision, each such read shows that etcd had nothing after `revision`, as a checkpoint does.
        let reads = revisions.iter().filter(|it| it.number <= revision + 1).map(|it| it.not_before);
        resolved.current_at = reads.chain(timeline.checkpoint_at(revision)).fold(current_at, Ord::max);
        Ok(resolved)
    }
}
