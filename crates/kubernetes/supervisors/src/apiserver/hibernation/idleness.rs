//! Decides when an API server is idle, and when it may sleep. No I/O.
//!
//! Times are measured from the supervisor's start.

use std::time::Duration;

/// How long all API servers must be idle before they stop. The controllers notice within a second,
/// and use the rest to exit and release their Leases.
const NOTICE: Duration = Duration::from_secs(3);

/// The longest uninterrupted freeze. kube-apiserver's identity Lease expires after an hour, and etcd
/// closes an unresponsive connection after two.
const MAX_FREEZE: Duration = Duration::from_mins(30);

#[derive(Debug)]
pub(super) struct Idleness {
    /// How long the API server must be unused to count as idle.
    after: Duration,
    last_needed: Duration,
    all_idle_since: Option<Duration>,
    /// When the API server first fell asleep after it was last needed.
    asleep_since: Option<Duration>,
}

impl Idleness {
    pub(super) fn new(after: Duration) -> Self {
        Self { after, last_needed: Duration::ZERO, all_idle_since: None, asleep_since: None }
    }

    /// Records that this API server was needed at `at`, which may be in the past.
    pub(super) fn record_need(&mut self, at: Duration) {
        if at > self.last_needed {
            self.last_needed = at;
            self.all_idle_since = None;
            self.asleep_since = None;
        }
    }

    /// Records that the API server falls asleep. Returns how long to freeze it, or zero to stop it.
    pub(super) fn fall_asleep(&mut self, now: Duration, freeze_for: Duration) -> Duration {
        self.all_idle_since = None;
        let asleep_since = *self.asleep_since.get_or_insert(now);
        let slept = now.saturating_sub(asleep_since);
        freeze_for.saturating_sub(slept).min(MAX_FREEZE)
    }

    /// Returns whether nothing has needed the API server since it fell asleep.
    pub(super) fn is_undisturbed(&self) -> bool {
        self.asleep_since.is_some()
    }

    pub(super) fn is_idle(&self, now: Duration) -> bool {
        now.saturating_sub(self.last_needed) >= self.after
    }

    /// Records whether all replicas have reported that they are idle.
    pub(super) fn observe_replicas(&mut self, now: Duration, all_are_idle: bool) {
        if !all_are_idle || !self.is_idle(now) {
            self.all_idle_since = None;
        } else if self.all_idle_since.is_none() {
            self.all_idle_since = Some(now);
        }
    }

    /// Returns whether all replicas have been idle for [`NOTICE`].
    pub(super) fn may_sleep(&self, now: Duration) -> bool {
        self.all_idle_since.is_some_and(|since| now.saturating_sub(since) >= NOTICE)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn freezes_are_bounded_and_add_up_until_the_next_client() {
        let minutes = Duration::from_mins;
        let mut idleness = Idleness::new(minutes(1));
        let freezes = [1, 31, 41].map(|now| idleness.fall_asleep(minutes(now), minutes(40)));
        assert_eq!(freezes, [30, 10, 0].map(minutes));

        idleness.record_need(minutes(50));
        assert_eq!(idleness.fall_asleep(minutes(51), minutes(40)), MAX_FREEZE);
    }

    proptest! {
        #[test]
        fn it_sleeps_exactly_after_the_delay_and_an_undisturbed_notice(
            after in 1..6_u64,
            seconds in prop::collection::vec((prop::bool::weighted(0.1), prop::bool::weighted(0.9)), 1..60),
        ) {
            let mut idleness = Idleness::new(Duration::from_secs(after));
            let (mut last_busy, mut undisturbed) = (0, 0);

            for (second, (busy, all_are_idle)) in (1..).zip(seconds) {
                let now = Duration::from_secs(second);
                if busy {
                    last_busy = second;
                    idleness.record_need(now);
                }
                undisturbed = if all_are_idle && second >= last_busy + after { undisturbed + 1 } else { 0 };
                idleness.observe_replicas(now, all_are_idle);
                prop_assert_eq!(idleness.may_sleep(now), undisturbed > NOTICE.as_secs());
            }
        }
    }
}
