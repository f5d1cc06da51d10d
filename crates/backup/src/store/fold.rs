//! Reduces the log of a plan to the last change of each key.
//!
//! The log is read newest first, so the first change of a key is the one that counts. Memory
//! grows with the number of changed keys, not with their values.

use std::collections::HashSet;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use pki_age::Identity;
use sha2::{Digest as _, Sha256};

use crate::store::{Change, Plan, Point, Revision, Segment, Store, StoreError};

/// Segments that are downloaded at once. The newest part of a log has many small ones, and each
/// costs a round trip. Full segments take about 2 MiB of memory each.
const PREFETCH: usize = 16;

/// The changes that turn the base of a plan into its target. Each key appears once.
pub struct Fold {
    segments: BoxStream<'static, Result<Vec<Revision>, StoreError>>,
    plan: Plan,
    /// The revision to fold next. Later ones are folded or excluded. `None` until the target is found.
    expected: Option<i64>,
    /// The first half of the SHA-256 of each key that was returned.
    seen: HashSet<[u8; 16]>,
}

impl Fold {
    /// Returns the next changes, or `None` at the end. They can be applied in any order.
    pub async fn next(&mut self) -> Result<Option<Vec<Change>>, StoreError> {
        while let Some(revisions) = self.segments.try_next().await? {
            let mut changes = Vec::new();
            for revision in revisions.into_iter().rev() {
                if !self.is_due(&revision) {
                    continue;
                }
                self.expected = Some(revision.number - 1);
                for change in revision.changes.into_iter().rev() {
                    if self.mark_seen(&change.key) {
                        changes.push(change);
                    }
                }
            }

            if !changes.is_empty() {
                return Ok(Some(changes));
            }
        }
        Ok(None)
    }

    /// Whether `revision` is the one to fold now. It is not if the base contains it, if it is after the
    /// target, or if an overlapping segment has already supplied it.
    fn is_due(&self, revision: &Revision) -> bool {
        if revision.number <= self.plan.base.name.start {
            return false;
        }
        match self.expected {
            Some(expected) => revision.number == expected,
            None => self.plan.includes(Point { revision: revision.number, time: revision.time }),
        }
    }

    /// Records `key`, and returns whether it is new.
    fn mark_seen(&mut self, key: &[u8]) -> bool {
        let mut hash = [0; 16];
        hash.copy_from_slice(&Sha256::digest(key)[..16]);
        self.seen.insert(hash)
    }
}

impl Store {
    /// Streams the changes of `plan`. `identity` is the data identity from a key bundle.
    pub fn fold(&self, plan: &Plan, identity: &Identity) -> Fold {
        let store = self.clone();
        let timeline = plan.timeline.id.clone();
        let identity = identity.clone();
        let read = move |segment: Segment| {
            let store = store.clone();
            let timeline = timeline.clone();
            let identity = identity.clone();
            async move { store.read_segment(&timeline, segment.name, &identity).await }
        };

        let segments = stream::iter(plan.segments.clone().into_iter().rev()).map(read).buffered(PREFETCH);
        Fold { segments: segments.boxed(), plan: plan.clone(), expected: None, seen: HashSet::new() }
    }
}
