//! Decides what time it is, from the node's clock, the store's clock and the monotonic clock. No I/O.
//!
//! Nothing says which clock is right when they disagree. A reading then spans all of them, and each
//! user takes the end that is safe for it.

use time::{Duration, OffsetDateTime};

/// A reading of the monotonic clock: the time since the process started. Negative before that.
pub(crate) type Moment = Duration;

/// The node and the store agree within this difference. Synchronized clocks are far closer.
pub(crate) const TOLERATED_SKEW: Duration = Duration::seconds(3);
/// A larger change of the node's clock against the monotonic clock is a step.
const TOLERATED_STEP: Duration = Duration::SECOND;
/// A step that the store confirms is accepted after this time. A directory has the node's clock, so
/// its confirmation alone proves nothing.
const SETTLING_TIME: Duration = Duration::minutes(10);

/// The current time. All three fields are equal while the clocks agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reading {
    /// The best estimate.
    pub(crate) time: OffsetDateTime,
    /// The earliest time that any of the clocks allows.
    pub(crate) earliest: OffsetDateTime,
    /// The latest time that any of the clocks allows.
    pub(crate) latest: OffsetDateTime,
}

/// The origins that a clock may have, including both ends.
#[derive(Debug, Clone, Copy)]
struct Origins {
    low: OffsetDateTime,
    high: OffsetDateTime,
}

impl Origins {
    fn include(&mut self, origin: OffsetDateTime) {
        self.low = self.low.min(origin);
        self.high = self.high.max(origin);
    }

    fn nearest_to(self, origin: OffsetDateTime) -> OffsetDateTime {
        origin.clamp(self.low, self.high)
    }
}

/// Each clock is described by its origin: the time that it gives to the moment 0.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    /// The origins that fit the store's last response.
    store: Option<Origins>,
    /// The origin on which the clocks last agreed, or else a lower bound from the stored backup.
    origin: Option<OffsetDateTime>,
    /// When the clocks last agreed. `None` until they have.
    agreed_at: Option<Moment>,
}

impl Clock {
    /// Records that the store's clock showed `time`, rounded down to a second, during a request.
    pub(crate) fn store_had(&mut self, time: OffsetDateTime, sent: Moment, answered: Moment) {
        self.store = Some(Origins { low: time - answered, high: time + Duration::SECOND - sent });
    }

    /// Records that an earlier process has seen `time`, so that estimates do not fall behind it.
    pub(crate) fn has_passed(&mut self, time: OffsetDateTime, now: Moment) {
        self.origin.get_or_insert(time - now);
    }

    /// Returns the current time. `node_time` is the time by the node's clock.
    pub(crate) fn read(&mut self, node_time: OffsetDateTime, now: Moment) -> Reading {
        let node_origin = node_time - now;

        // Each clock that disagrees with the node's may be the right one.
        let mut possible = Origins { low: node_origin, high: node_origin };
        if let Some(store) = self.disagreeing_store(node_origin) {
            possible.include(store.low);
            possible.include(store.high);
        }
        if let Some(before_step) = self.origin_before_step(node_origin, now) {
            possible.include(before_step);
        }

        // Agreement needs a response from the store. Before that, the node's clock is unconfirmed.
        if possible.low == possible.high && self.store.is_some() {
            self.origin = Some(node_origin);
            self.agreed_at = Some(now);
        }

        // The estimate continues from the last trusted origin, as far as the clocks allow.
        let estimate = self.origin.map_or(possible.low, |origin| possible.nearest_to(origin));
        Reading { time: estimate + now, earliest: possible.low + now, latest: possible.high + now }
    }

    /// The origins of the store's clock, if the node's is too far from all of them.
    fn disagreeing_store(&self, node_origin: OffsetDateTime) -> Option<Origins> {
        let store = self.store?;
        let skew = (node_origin - store.nearest_to(node_origin)).abs();
        (skew > TOLERATED_SKEW).then_some(store)
    }

    /// The last agreed origin, if the node's clock has stepped away from it and has not settled yet.
    fn origin_before_step(&self, node_origin: OffsetDateTime, now: Moment) -> Option<OffsetDateTime> {
        if now - self.agreed_at? >= SETTLING_TIME {
            return None;
        }

        let agreed = self.origin?;
        let step = (node_origin - agreed).abs();
        (step > TOLERATED_STEP).then_some(agreed)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const START: OffsetDateTime = OffsetDateTime::UNIX_EPOCH;

    proptest! {
        #[test]
        fn a_reading_contains_the_true_time_while_one_clock_is_right(
            is_node_right: bool,
            steps in prop::collection::vec((0..900i64, -3..3i64, any::<bool>()), 1..20),
        ) {
            let (mut clock, mut now) = (Clock::default(), Duration::ZERO);
            for (pause, error, is_measured) in steps {
                now += Duration::seconds(pause);
                let (right, wrong) = (START + now, START + now + Duration::minutes(error));
                let (node, store) = if is_node_right { (right, wrong) } else { (wrong, right) };
                if is_measured || clock.store.is_none() {
                    clock.store_had(store, now, now);
                }

                let reading = clock.read(node, now);
                prop_assert!((reading.earliest..=reading.latest).contains(&right));
                prop_assert!(error != 0 || !is_measured || reading.earliest == reading.latest);
            }
        }
    }

    #[test]
    fn a_step_of_both_clocks_is_accepted_after_ten_minutes() {
        let mut clock = Clock::default();
        let errors = [(0, 0), (9, 8), (10, 8)].map(|(minute, days)| {
            let now = Duration::minutes(minute);
            let time = START + now + Duration::days(days);
            clock.store_had(time, now, now);
            (clock.read(time, now).earliest - START - now).whole_days()
        });
        assert_eq!(errors, [0, 0, 8]);
    }
}
