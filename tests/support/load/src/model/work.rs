//! Whether controllers work, not only who holds their lease: a new leader fills its caches before it does anything.
//! Each thing that was asked of them has a number; how long one waited is told, not why.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Moment, Standstills, rounded};

/// What one controller was asked to do, and when it had done it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Work {
    asked: BTreeMap<u64, Moment>,
    done: BTreeMap<u64, Moment>,
}

/// What its work says of a controller.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkSummary {
    /// The controller's name, which is its lease's.
    pub name: String,
    /// How many things it was asked to do.
    pub asked: u64,
    /// How many of them it did within the run.
    pub done: u64,
    /// The longest time in which something asked of it was not done, in seconds.
    pub longest_wait: f64,
    /// When that was asked, in seconds.
    pub wait_from: f64,
    /// How long the longest is, perhaps another one, when standstills of the machine are taken out of each, in seconds.
    pub longest_wait_without_standstills: f64,
}

impl Work {
    /// The object is there: it is the controller's turn.
    pub fn asked(&mut self, number: u64, at: Moment) {
        self.asked.insert(number, at);
    }

    /// The object shows that the controller has seen to it, perhaps before whoever made it had the answer. Told once more, it changes
    /// nothing.
    pub fn done(&mut self, number: u64, at: Moment) {
        self.done.entry(number).or_insert(at);
    }

    /// Whether this one is done.
    #[must_use]
    pub fn is_done(&self, number: u64) -> bool {
        self.done.contains_key(&number)
    }

    /// The waits until the end of the run; what is not done by then has waited until then.
    #[must_use]
    pub fn summary(&self, name: &str, ended: Moment, standstills: &Standstills) -> WorkSummary {
        let mut summary = WorkSummary { name: name.to_owned(), ..WorkSummary::default() };
        for (number, asked) in self.asked.iter().filter(|(_, asked)| **asked <= ended) {
            let done = self.done.get(number).filter(|done| **done <= ended);
            summary.asked += 1;
            summary.done += u64::from(done.is_some());
            let until = *done.unwrap_or(&ended);
            let wait = rounded(until.saturating_sub(*asked));
            if wait > summary.longest_wait {
                summary.longest_wait = wait;
                summary.wait_from = rounded(*asked);
            }
            let without = rounded(standstills.taken_out_of(*asked, until));
            summary.longest_wait_without_standstills = summary.longest_wait_without_standstills.max(without);
        }
        summary
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn millis(number: u64) -> Moment {
        Duration::from_millis(number)
    }

    #[test]
    fn the_longest_wait_is_told_also_of_what_is_never_done() {
        let mut work = Work::default();
        for (number, asked) in [(0, 1_000), (1, 2_000), (2, 3_000), (3, 9_500)] {
            work.asked(number, millis(asked));
        }
        // The first was seen to be done before its maker had the answer.
        work.done(0, millis(990));
        work.done(1, millis(5_000));
        work.done(1, millis(7_000));
        let mut standstills = Standstills::default();
        standstills.note(millis(4_000), millis(5_000));
        let summary = work.summary("some", millis(10_000), &standstills);
        assert_eq!((summary.asked, summary.done), (4, 2));
        let told = |it: &WorkSummary| (it.longest_wait, it.wait_from, it.longest_wait_without_standstills);
        assert_eq!(told(&summary), (7.0, 3.0, 6.0));

        work.done(2, millis(3_100));
        assert_eq!(told(&work.summary("some", millis(10_000), &standstills)), (3.0, 2.0, 2.0));
        // What came after the end is not of the run.
        assert_eq!(told(&work.summary("some", millis(2_500), &standstills)), (0.5, 2.0, 0.5));
        assert!(work.is_done(2) && !work.is_done(3));
    }
}
