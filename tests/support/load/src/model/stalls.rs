//! Stalls of the machine that runs the load: periods without CPU time or with a blocked disk.
//!
//! To a client, a stall looks like a server outage. Timing assertions therefore subtract stalls, up
//! to a cap. A run with too many stalls is invalid.

use std::time::Duration;

use serde::{Serialize, Serializer};

use super::{Moment, rounded};

/// Shorter delays are normal on a busy machine.
const MIN_STALL: Duration = Duration::from_millis(250);
/// The most stall time that is subtracted from one gap, pause or wait.
///
/// Tests allow controllers to pause for 5 s. With this cap they still detect an expired lease,
/// which takes at least 13 s.
const MAX_SUBTRACTED: Duration = Duration::from_secs(3);
/// A run is invalid if its stalls add up to more than this share of it, and more than the cap.
const MAX_STALLED_PERCENT: u32 = 25;
/// A write normally takes milliseconds. If it is still pending after this long, its cause precedes
/// any later stall.
const WRITE_LATENCY: Duration = Duration::from_secs(1);
/// etcd's default `--election-timeout`. Electing the next leader takes about as long again.
const ELECTION: Duration = Duration::from_secs(1);

/// One stall.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Stall {
    /// When the stall meter should have woken up. Serialized in seconds.
    #[serde(serialize_with = "in_seconds")]
    pub from: Moment,
    /// When it woke up. Serialized in seconds.
    #[serde(serialize_with = "in_seconds")]
    pub until: Moment,
}

/// All stalls of a run, in order and without overlap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Stalls(Vec<Stall>);

impl Stalls {
    /// Records a stall if a timer that was `due` fired late. Calls must be in time order.
    pub fn record(&mut self, due: Moment, fired: Moment) {
        if fired.saturating_sub(due) > MIN_STALL {
            self.0.push(Stall { from: due, until: fired });
        }
    }

    /// Returns the stall time within an interval.
    fn within(&self, from: Moment, until: Moment) -> Duration {
        self.0.iter().map(|it| it.until.min(until).saturating_sub(it.from.max(from))).sum()
    }

    /// Returns the length of an interval minus the stalls in it. At most 3 s are subtracted.
    pub fn adjusted(&self, from: Moment, until: Moment) -> Duration {
        until.saturating_sub(from).saturating_sub(self.within(from, until).min(MAX_SUBTRACTED))
    }

    /// Returns why a run of this `length` is invalid, if the machine stalled for too much of it.
    pub fn invalid_reason(&self, length: Duration) -> Option<String> {
        let stalled = self.within(Moment::ZERO, length);
        let allowed = (length * MAX_STALLED_PERCENT / 100).max(MAX_SUBTRACTED);
        (stalled > allowed).then(|| {
            format!(
                "invalid run: the machine stalled for {stalled:.1?} of {length:.1?} (at most {allowed:.1?} \
                 allowed), so this run proves nothing. Repeat it on a machine with less load."
            )
        })
    }

    /// Counts the writes that a stall can have failed, given the intervals of writes that etcd
    /// aborted.
    ///
    /// A leader that waits for its disk loses leadership. It silently drops the writes that it accepts until
    /// it learns of the new leader, and etcd times them out after seven seconds. The stall is at the start of
    /// such a write, never later in those seven seconds.
    pub fn explained_failures(&self, aborted: &[(Moment, Moment)]) -> u64 {
        let by_any = |begun, ended| self.0.iter().any(|it| it.can_fail(begun, ended));
        aborted.iter().filter(|(begun, ended)| by_any(*begun, *ended)).count() as u64
    }

    /// Returns the total stall time.
    pub fn total(&self) -> Duration {
        self.0.iter().map(Stall::length).sum()
    }

    /// Returns the longest stall, if there was one.
    pub fn longest(&self) -> Option<&Stall> {
        self.0.iter().max_by_key(|it| it.length())
    }
}

impl Stall {
    /// Returns the duration of the stall.
    pub fn length(&self) -> Duration {
        self.until.saturating_sub(self.from)
    }

    fn can_fail(&self, begun: Moment, ended: Moment) -> bool {
        let election = if self.length() >= ELECTION { ELECTION } else { Duration::ZERO };
        self.from < ended.min(begun + WRITE_LATENCY) && begun < self.until + election
    }
}

fn in_seconds<S: Serializer>(moment: &Moment, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(rounded(*moment))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn millis(number: u64) -> Moment {
        Duration::from_millis(number)
    }

    #[test]
    fn only_stalls_within_an_interval_are_subtracted() {
        let mut stalls = Stalls::default();
        for (due, came) in [(1_000, 1_250), (2_000, 3_000), (5_000, 5_400)] {
            stalls.record(millis(due), millis(came));
        }
        let of = |from, until| stalls.adjusted(millis(from), millis(until)).as_millis();
        assert_eq!(
            [of(0, 2_000), of(0, 2_500), of(2_100, 2_900), of(2_900, 6_000)],
            [2_000, 2_000, 0, 2_600]
        );
        assert_eq!((stalls.total(), stalls.longest().unwrap().from), (millis(1_400), millis(2_000)));
    }

    #[test]
    fn a_stall_explains_writes_that_start_during_it_or_during_the_next_election() {
        let mut stalls = Stalls::default();
        for (due, came) in [(2_000, 2_400), (20_000, 21_200)] {
            stalls.record(millis(due), millis(came));
        }
        let explained = |writes: [(u64, u64); 3]| {
            stalls.explained_failures(&writes.map(|(begun, ended)| (millis(begun), millis(ended))))
        };
        // Interrupted, dropped, and started before the next leader was elected.
        assert_eq!(explained([(1_995, 2_405), (1_001, 8_001), (22_199, 29_199)]), 3);
        // Failed before the stall, started after a short stall, and started after the election.
        assert_eq!(explained([(1_500, 2_000), (2_400, 9_400), (22_200, 29_200)]), 0);
        // These timeouts had another cause, because the stall came later.
        assert_eq!(explained([(1_000, 8_000), (15_000, 22_000), (19_000, 26_000)]), 0);
    }

    #[test]
    fn a_long_stall_does_not_hide_an_expired_lease() {
        let mut stalls = Stalls::default();
        stalls.record(millis(1_000), millis(13_000));
        assert_eq!(stalls.adjusted(millis(0), millis(13_000)), millis(10_000));
    }

    #[test]
    fn a_run_is_invalid_if_it_stalled_for_more_than_a_quarter_and_more_than_the_cap() {
        let is_invalid = |stalled, length| {
            let mut stalls = Stalls::default();
            stalls.record(millis(0), millis(stalled));
            stalls.invalid_reason(millis(length)).is_some()
        };
        assert!(!is_invalid(3_000, 4_000) && is_invalid(3_001, 4_000));
        assert!(!is_invalid(15_000, 60_000) && is_invalid(15_001, 60_000));
    }

    proptest! {
        #[test]
        fn stall_time_is_additive_and_subtracted_up_to_the_cap(
            delays in prop::collection::vec((1_u64..2_000, 0_u64..2_000), 0..20),
            mut moments in prop::array::uniform3(0_u64..50_000),
        ) {
            let (mut stalls, mut now) = (Stalls::default(), 0);
            for (running, late) in delays {
                stalls.record(millis(now + running), millis(now + running + late));
                now += running + late;
            }
            moments.sort_unstable();
            let [begin, middle, end] = moments.map(millis);
            let stalled = stalls.within(begin, end);
            prop_assert_eq!(stalls.within(begin, middle) + stalls.within(middle, end), stalled);
            let subtracted = end.saturating_sub(begin).saturating_sub(stalls.adjusted(begin, end));
            prop_assert_eq!(subtracted, stalled.min(MAX_SUBTRACTED));
        }
    }
}
