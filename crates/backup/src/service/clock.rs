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
    pub(crate) earliest: OffsetDateTime,
    pub(crate) latest: OffsetDateTime,
}

/// Each clock is described by its origin: the time that it gives to the moment 0.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    /// The lowest and the highest origin that fit the store's last response.
    store: Option<(OffsetDateTime, OffsetDateTime)>,
    /// The origin on which the clocks last agreed, or else a lower bound from the stored backup.
    origin: Option<OffsetDateTime>,
    agreed_at: Option<Moment>,
}

impl Clock {
    /// Records that the store's clock showed `time`, rounded down to a second, during a request.
    pub(crate) fn store_had(&mut self, time: OffsetDateTime, sent: Moment, answered: Moment) {
        self.store = Some((time - answered, time + Duration::SECOND - sent));
    }

    /// Records that an earlier process has seen `time`, so that estimates do not fall behind it.
    pub(crate) fn has_passed(&mut self, time: OffsetDateTime, now: Moment) {
        self.origin.get_or_insert(time - now);
    }

    /// `node` is the time by the node's clock.
    pub(crate) fn read(&mut self, node: OffsetDateTime, now: Moment) -> Reading {
        let node = node - now;
        let store = self.store.filter(|(low, high)| (node - node.clamp(*low, *high)).abs() > TOLERATED_SKEW);
        let is_recent = self.agreed_at.is_some_and(|at| now - at < SETTLING_TIME);
        let before_step = self.origin.filter(|origin| is_recent && (node - *origin).abs() > TOLERATED_STEP);
        let others = store.into_iter().flat_map(<[_; 2]>::from).chain(before_step);
        let (low, high) = others.fold((node, node), |(low, high), it| (low.min(it), high.max(it)));
        if low == high && self.store.is_some() {
            (self.origin, self.agreed_at) = (Some(node), Some(now));
        }
        let estimate = self.origin.map_or(low, |origin| origin.clamp(low, high));
        Reading { time: estimate + now, earliest: low + now, latest: high + now }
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
