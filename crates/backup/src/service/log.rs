//! The changes that were received but not stored, and how old they are. No I/O.
//!
//! Revisions collect in the open segment. That segment is compressed and encrypted (sealed) when it
//! is full or its upload begins, and then stays in a queue until the store has it.
//!
//! A quiet watch does not show whether etcd is idle or the watch is late. So the log is compared with
//! linearizable reads: once it has the revision that a read returned, it is complete up to the moment
//! when that read was sent.

use std::collections::VecDeque;

use pki_age::{AgeError, Identity};
use time::Duration;

use crate::service::clock::Moment;
use crate::service::witness::Witness;
use crate::store::{Revision, SealedSegment, SegmentBuilder};

/// How long Events and renewals of Leases may wait. Even an idle control plane has some every 2 s, and
/// storing each batch would cost over a million uploads a month.
const TRANSIENT_DELAY: Duration = Duration::seconds(60);

/// When the oldest changes of a segment happened.
#[derive(Debug, Clone, Copy)]
struct Oldest {
    any: Moment,
    /// The oldest change that is not transient.
    urgent: Option<Moment>,
}

/// A sealed segment that waits for its upload.
#[derive(Debug)]
struct Queued {
    segment: SealedSegment,
    oldest: Oldest,
}

/// The result of a linearizable read.
#[derive(Debug)]
struct Read {
    revision: i64,
    sent: Moment,
}

#[derive(Debug)]
pub(crate) struct Log {
    /// The last revision that was received. `None` if there is no log to continue.
    received: Option<i64>,
    /// Fingerprints of the last revisions, which a new watch must repeat to continue this log.
    witness: Witness,
    /// The last revision that was stored or skipped, or 0. The store must be able to restore it.
    passed: i64,
    /// Whether a watch is open that is known to continue this log.
    is_following: bool,
    /// The number of such watches so far.
    watches: u64,
    /// Revisions up to this one are stored without a delay.
    flush_to: i64,
    open: SegmentBuilder,
    /// `None` while the open segment is empty.
    open_oldest: Option<Oldest>,
    sealed: VecDeque<Queued>,
    /// Every change before this moment has been received.
    complete_at: Moment,
    /// Whether changes may be arriving late. Set when the watch is lost, or has not reached one
    /// read's revision by the next read. Cleared when the watch has reached the revisions of all
    /// reads.
    is_behind: bool,
    /// The reads whose revisions have not been received yet, oldest first.
    expected: VecDeque<Read>,
}

impl Log {
    /// Continues after the stored revision `last`, which was the newest at `complete_at`.
    pub(crate) fn new(last: Option<i64>, witness: Witness, complete_at: Moment) -> Self {
        Self {
            received: last,
            witness,
            passed: last.unwrap_or_default(),
            is_following: false,
            watches: 0,
            flush_to: 0,
            open: SegmentBuilder::default(),
            open_oldest: None,
            sealed: VecDeque::new(),
            complete_at,
            is_behind: true,
            expected: VecDeque::new(),
        }
    }

    pub(crate) fn received(&self) -> Option<i64> {
        self.received
    }

    pub(crate) fn witness(&self) -> &Witness {
        &self.witness
    }

    pub(crate) fn passed(&self) -> i64 {
        self.passed
    }

    /// Every change before this moment has been received.
    pub(crate) fn complete_at(&self) -> Moment {
        self.complete_at
    }

    /// Identifies the watch that continues the log. While it stays the same, so does etcd's history.
    pub(crate) fn watch(&self) -> Option<u64> {
        self.is_following.then_some(self.watches)
    }

    /// Whether the log has etcd's current history up to `revision`.
    pub(crate) fn has_received(&self, revision: i64) -> bool {
        self.is_following && self.received.is_some_and(|last| last >= revision)
    }

    /// Records that a new watch continues the log.
    pub(crate) fn confirm(&mut self) {
        self.is_following = true;
        self.watches += 1;
        self.advance_complete_at();
    }

    /// Adds the revision after the last one.
    pub(crate) fn push(
        &mut self,
        revision: &Revision,
        is_urgent: bool,
        now: Moment,
        identity: &Identity,
    ) -> Result<(), AgeError> {
        // A change that arrives late may have happened at any time since the log was complete.
        let happened = if self.is_behind { self.complete_at } else { now };
        let oldest = self.open_oldest.get_or_insert(Oldest { any: happened, urgent: None });
        if is_urgent {
            oldest.urgent.get_or_insert(happened);
        }

        self.open.push(revision);
        self.witness.push(revision.number, &revision.changes);
        self.received = Some(revision.number);
        self.advance_complete_at();

        if self.open.is_full() { self.seal(identity) } else { Ok(()) }
    }

    /// Skips to `revision`, because there is no log yet or it cannot be continued.
    pub(crate) fn restart_at(&mut self, revision: i64, identity: &Identity) -> Result<(), AgeError> {
        self.seal(identity)?;
        self.received = Some(revision);
        self.passed = revision;
        self.witness = Witness::default();
        self.confirm();
        Ok(())
    }

    /// Records that a linearizable read, sent at `sent`, returned `revision`.
    pub(crate) fn etcd_has(&mut self, revision: i64, sent: Moment) {
        // An earlier read is still ahead of the watch.
        self.is_behind |= !self.expected.is_empty();
        self.expected.push_back(Read { revision, sent });
        self.advance_complete_at();
    }

    /// Records that no watch is known to continue the log.
    pub(crate) fn disconnected(&mut self) {
        self.is_behind = true;
        self.is_following = false;
        self.expected.clear();
    }

    /// Advances `complete_at` to the last read whose revision has been received. This needs a
    /// confirmed watch, because a rolled-back etcd gives the same revisions to other changes.
    fn advance_complete_at(&mut self) {
        if !self.is_following {
            return;
        }
        let Some(received) = self.received else { return };

        while let Some(read) = self.expected.pop_front_if(|read| read.revision <= received) {
            self.complete_at = read.sent;
            if self.expected.is_empty() {
                self.is_behind = false;
            }
        }
    }

    /// Makes all changes up to `revision` due at once.
    pub(crate) fn flush_to(&mut self, revision: i64) {
        self.flush_to = self.flush_to.max(revision);
    }

    /// When the next segment must be uploaded. `None` if everything is stored.
    /// A sealed or flushed segment is due at once, so its moment is in the past.
    pub(crate) fn due(&self, max_delay: Duration) -> Option<Moment> {
        if let Some(queued) = self.sealed.front() {
            return Some(queued.oldest.any);
        }

        let oldest = self.open_oldest?;
        let name = self.open.name()?;
        if name.first <= self.flush_to {
            return Some(oldest.any);
        }

        let latest = oldest.any + TRANSIENT_DELAY.max(max_delay);
        Some(oldest.urgent.map_or(latest, |urgent| latest.min(urgent + max_delay)))
    }

    /// Returns the segment to upload next, or `None` if nothing waits. It stays the same until
    /// [`Self::stored`] is called.
    pub(crate) fn next_segment(&mut self, identity: &Identity) -> Result<Option<SealedSegment>, AgeError> {
        if self.sealed.is_empty() {
            self.seal(identity)?;
        }
        Ok(self.sealed.front().map(|queued| queued.segment.clone()))
    }

    /// Records that the store has the segment from [`Self::next_segment`].
    pub(crate) fn stored(&mut self) {
        if let Some(Queued { segment, .. }) = self.sealed.pop_front() {
            self.passed = self.passed.max(segment.name.last);
        }
    }

    /// Moves the open segment to the upload queue, unless it is empty.
    fn seal(&mut self, identity: &Identity) -> Result<(), AgeError> {
        let sealed = self.open.seal(identity)?;
        if let (Some(segment), Some(oldest)) = (sealed, self.open_oldest.take()) {
            self.sealed.push_back(Queued { segment, oldest });
        }
        Ok(())
    }

    /// Whether nothing up to `revision` waits for an upload.
    pub(crate) fn has_uploaded(&self, revision: i64) -> bool {
        let oldest_sealed = self.sealed.front().map(|queued| queued.segment.name);
        let oldest_waiting = oldest_sealed.or(self.open.name());
        oldest_waiting.is_none_or(|name| name.first > revision)
    }

    /// The bytes of the compressed segments that wait for an upload.
    pub(crate) fn backlog(&self) -> usize {
        self.sealed.iter().map(|queued| queued.segment.content.len()).sum()
    }

    /// The recovery point objective (RPO) as achieved: the age of the oldest change that may be
    /// missing from the store, excluding transient ones. Zero if there is none.
    pub(crate) fn rpo(&self, now: Moment) -> Duration {
        let waiting = self.sealed.iter().map(|queued| &queued.oldest).chain(&self.open_oldest);
        let unseen = self.is_behind.then_some(self.complete_at);
        let oldest_missing = waiting.filter_map(|oldest| oldest.urgent).chain(unseen).min();
        oldest_missing.map_or(Duration::ZERO, |happened| now - happened)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use proptest::prelude::*;
    use time::OffsetDateTime;

    use super::*;
    use crate::store::Change;

    static IDENTITY: LazyLock<Identity> = LazyLock::new(|| Identity::generate_text().parse().unwrap());
    const DELAY: Duration = Duration::seconds(2);

    fn push(log: &mut Log, is_urgent: bool, now: Moment) {
        let changes = vec![Change { key: "key".into(), value: None, lease: None }];
        let number = log.received().unwrap() + 1;
        let time = OffsetDateTime::UNIX_EPOCH;
        let revision = Revision { number, time, not_before: time, not_after: time, changes };
        log.push(&revision, is_urgent, now, &IDENTITY).unwrap();
    }

    #[test]
    fn transient_changes_wait_a_minute_unless_another_change_follows() {
        let (second, mut log) = (Duration::seconds, Log::new(Some(1), Witness::default(), Duration::ZERO));
        log.confirm();
        log.etcd_has(1, second(0));

        push(&mut log, false, second(1));
        assert_eq!((log.due(DELAY), log.rpo(second(9))), (Some(second(61)), second(0)));

        push(&mut log, true, second(10));
        assert_eq!((log.due(DELAY), log.rpo(second(11))), (Some(second(12)), second(1)));

        log.flush_to(2);
        assert_eq!(log.due(DELAY), Some(second(1)));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// One step takes a second. etcd is read every other step, or the connection counts as lost.
        #[test]
        fn segments_are_consecutive_and_the_rpo_hides_no_old_change(
            steps in prop::collection::vec((0..3usize, 0..4usize, any::<bool>(), 0..8u8), 0..40),
        ) {
            let mut log = Log::new(Some(0), Witness::default(), Duration::ZERO);
            let (mut written, mut stored) = (Vec::new(), 0);

            for (now, (writes, deliveries, is_connected, upload)) in (0..).map(Duration::seconds).zip(steps) {
                written.extend(std::iter::repeat_n(now, writes));
                let newest = i64::try_from(written.len()).unwrap();

                if now.whole_seconds() % 2 == 0 {
                    log.confirm();
                    if is_connected { log.etcd_has(newest, now) } else { log.disconnected() }
                }

                for _ in 0..deliveries {
                    if log.received() < Some(newest) {
                        push(&mut log, true, now);
                    }
                }

                // One upload in three fails.
                if upload < 3 && let Some(segment) = log.next_segment(&IDENTITY).unwrap() {
                    prop_assert_eq!(segment.name.first, stored + 1);
                    if upload > 0 {
                        log.stored();
                        stored = segment.name.last;
                    }
                }

                prop_assert_eq!(log.has_uploaded(newest), log.received() == Some(stored));
                if let Some(oldest) = written.get(stored as usize) {
                    // A slow watch is noticed by the second read after the change.
                    prop_assert!(log.rpo(now) >= now - *oldest - Duration::seconds(4));
                }
            }
        }
    }
}
