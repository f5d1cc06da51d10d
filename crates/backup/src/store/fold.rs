//! Reduces the log of a plan to the last change of each key.
//!
//! The log is read newest first, so the first change of a key is the one that counts. Memory
//! grows with the number of changed keys, not with their values.

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use pki_age::Identity;
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;

use crate::store::{Change, Plan, Point, Revision, Segment, SegmentName, Store, StoreError};

/// Segments that are downloaded at once. The newest part of a log has many small ones, and each
/// costs a round trip.
const PREFETCH: usize = 16;
/// The stored size of those segments together. A larger segment is downloaded alone.
const PREFETCH_BYTES: u32 = 8 << 20;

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
        let memory = Arc::new(Semaphore::new(PREFETCH_BYTES as usize));
        let reserve = move |segment: Segment| {
            let bytes = segment.size.min(PREFETCH_BYTES.into()) as u32;
            Arc::clone(&memory).acquire_many_owned(bytes).map(move |reservation| (segment.name, reservation))
        };

        let (store, timeline) = (self.clone(), plan.timeline.id.clone());
        let download = move |(name, reservation): (SegmentName, _)| {
            let (store, timeline) = (store.clone(), timeline.clone());
            async move { Ok((name, store.read(&timeline, &name.path()).await?, reservation)) }
        };

        // A segment is decompressed only when it is due, because its stored size says little about its content.
        let (store, timeline, identity) = (self.clone(), plan.timeline.id.clone(), identity.clone());
        let open = move |downloaded: Result<(SegmentName, Vec<u8>, _), StoreError>| {
            let (name, stored, _reservation) = downloaded?;
            store.open_segment(&timeline, name, &stored, &identity)
        };

        let newest_first = stream::iter(plan.segments.clone().into_iter().rev());
        let segments = newest_first.then(reserve).map(download).buffered(PREFETCH).map(open);
        Fold { segments: segments.boxed(), plan: plan.clone(), expected: None, seen: HashSet::new() }
    }
}
