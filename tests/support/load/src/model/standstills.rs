//! When the machine stood still on which the load ran: a processor that somebody else had, a disk that took no write.
//! Refuses to excuse what it cannot be the cause of. How much of a time it was is told; limits say whether they mean it.

use std::time::Duration;

use serde::{Serialize, Serializer};

use super::{Moment, rounded};

/// Shorter delays are everyday ones of a busy machine.
const LEAST: Duration = Duration::from_millis(250);
/// By then a write is answered that only a busy machine holds up: it takes milliseconds. One that takes longer waits for something
/// else, which was there before any later standstill.
const ANSWERED: Duration = Duration::from_secs(1);
/// The others depose a leader of etcd that they have not heard of for so long (its default `--election-timeout`), and the next one
/// leads within about as much again.
const ELECTION: Duration = Duration::from_secs(1);

/// One of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Standstill {
    /// When something was due; in reports in seconds.
    #[serde(serialize_with = "in_seconds")]
    pub from: Moment,
    /// When it came.
    #[serde(serialize_with = "in_seconds")]
    pub until: Moment,
}

/// All of one run, each after the one before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Standstills(Vec<Standstill>);

impl Standstills {
    /// Something small was due and came; later than the one before.
    pub fn note(&mut self, due: Moment, came: Moment) {
        if came.saturating_sub(due) > LEAST {
            self.0.push(Standstill { from: due, until: came });
        }
    }

    /// How much of the time between two moments the machine stood still.
    #[must_use]
    pub fn within(&self, from: Moment, until: Moment) -> Duration {
        self.0.iter().map(|it| it.until.min(until).saturating_sub(it.from.max(from))).sum()
    }

    /// How much of it the machine went on.
    #[must_use]
    pub fn taken_out_of(&self, from: Moment, until: Moment) -> Duration {
        until.saturating_sub(from).saturating_sub(self.within(from, until))
    }

    /// How many of these writes, which etcd gave up, each from a moment until another, a standstill can have failed. In two ways:
    ///
    /// - A write under way is held up, and somebody with a short limit takes the silence for its end: API servers leave a member
    ///   that ends after 250 ms without a word (docs/decisions/0018-straight-to-the-leader-of-etcd.md).
    /// - A leader that waits for its disk is deposed. What it has taken by then, and takes until it hears of the next one, is
    ///   dropped without a word, and etcd gives it up after seven seconds.
    ///
    /// So the cause lies at the write's beginning, and never later in those seven seconds.
    #[must_use]
    pub fn to_blame_for(&self, given_up: &[(Moment, Moment)]) -> u64 {
        let by_any = |begun, ended| self.0.iter().any(|it| it.can_fail(begun, ended));
        given_up.iter().filter(|(begun, ended)| by_any(*begun, *ended)).count() as u64
    }

    /// All of them together.
    #[must_use]
    pub fn total(&self) -> Duration {
        self.0.iter().map(Standstill::length).sum()
    }

    /// The longest; none where the machine never stood still.
    #[must_use]
    pub fn longest(&self) -> Option<&Standstill> {
        self.0.iter().max_by_key(|it| it.length())
    }
}

impl Standstill {
    /// How long it was.
    #[must_use]
    pub fn length(&self) -> Duration {
        self.until.saturating_sub(self.from)
    }

    fn can_fail(&self, begun: Moment, ended: Moment) -> bool {
        let election = if self.length() >= ELECTION { ELECTION } else { Duration::ZERO };
        self.from < ended.min(begun + ANSWERED) && begun < self.until + election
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
    fn only_what_lies_within_a_time_is_taken_out_of_it() {
        let mut standstills = Standstills::default();
        for (due, came) in [(1_000, 1_250), (2_000, 3_000), (5_000, 5_400)] {
            standstills.note(millis(due), millis(came));
        }
        let of = |from, until| standstills.taken_out_of(millis(from), millis(until)).as_millis();
        assert_eq!(
            [of(0, 2_000), of(0, 2_500), of(2_100, 2_900), of(2_900, 6_000)],
            [2_000, 2_000, 0, 2_600]
        );
        assert_eq!(
            (standstills.total(), standstills.longest().unwrap().from),
            (millis(1_400), millis(2_000))
        );
    }

    #[test]
    fn a_machine_is_to_blame_for_what_it_held_up_at_its_beginning_and_for_elections() {
        let mut standstills = Standstills::default();
        for (due, came) in [(2_000, 2_400), (20_000, 21_200)] {
            standstills.note(millis(due), millis(came));
        }
        let blamed = |writes: [(u64, u64); 3]| {
            standstills.to_blame_for(&writes.map(|(begun, ended)| (millis(begun), millis(ended))))
        };
        // Cut off while under way; dropped; begun when a leader that was silent for long is not replaced yet.
        assert_eq!(blamed([(1_995, 2_405), (1_001, 8_001), (22_199, 29_199)]), 3);
        // Failed before; begun after a short standstill, and after an election.
        assert_eq!(blamed([(1_500, 2_000), (2_400, 9_400), (22_200, 29_200)]), 0);
        // Seven seconds that had another cause: the machine stood still later in them.
        assert_eq!(blamed([(1_000, 8_000), (15_000, 22_000), (19_000, 26_000)]), 0);
    }

    proptest! {
        #[test]
        fn two_times_are_as_long_as_both_together(
            delays in prop::collection::vec((1_u64..2_000, 0_u64..2_000), 0..20),
            mut moments in prop::array::uniform3(0_u64..50_000),
        ) {
            let (mut standstills, mut now) = (Standstills::default(), 0);
            for (goes_on, late) in delays {
                standstills.note(millis(now + goes_on), millis(now + goes_on + late));
                now += goes_on + late;
            }
            moments.sort_unstable();
            let [begin, middle, end] = moments.map(millis);
            let parts = standstills.taken_out_of(begin, middle) + standstills.taken_out_of(middle, end);
            prop_assert_eq!(parts, standstills.taken_out_of(begin, end));
        }
    }
}
