//! Measures how long controllers take to process probe objects.
//!
//! A renewed lease does not prove that a controller works, because a new leader first fills its
//! caches.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Moment, Stalls, rounded};

/// When each probe object of one controller was created and processed, by object number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Work {
    requested: BTreeMap<u64, Moment>,
    done: BTreeMap<u64, Moment>,
}

/// The responsiveness of one controller.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkSummary {
    /// The name of the controller and of its lease.
    pub name: String,
    /// The number of probe objects created.
    pub requested: u64,
    /// The number of probe objects processed during the run.
    pub done: u64,
    /// The longest time that a probe object waited, in seconds.
    pub longest_wait: f64,
    /// When that object was created, in seconds.
    pub wait_from: f64,
    /// The longest wait after subtracting stalls, in seconds. This may be a different wait.
    pub longest_wait_without_stalls: f64,
}

impl Work {
    /// Records that a probe object was created.
    pub fn requested(&mut self, number: u64, at: Moment) {
        self.requested.insert(number, at);
    }

    /// Records that a probe object was processed. Only the first call counts.
    ///
    /// The watch event may arrive before the response to the creation.
    pub fn done(&mut self, number: u64, at: Moment) {
        self.done.entry(number).or_insert(at);
    }

    /// Returns whether a probe object was processed.
    pub fn is_done(&self, number: u64) -> bool {
        self.done.contains_key(&number)
    }

    /// Returns the number of processed probe objects.
    pub fn done_count(&self) -> usize {
        self.done.len()
    }

    /// Summarizes the waits. An object that is unprocessed at `ended` has waited until then.
    pub fn summary(&self, name: &str, ended: Moment, stalls: &Stalls) -> WorkSummary {
        let mut summary = WorkSummary { name: name.to_owned(), ..WorkSummary::default() };
        for (number, requested) in self.requested.iter().filter(|(_, requested)| **requested <= ended) {
            let done = self.done.get(number).filter(|done| **done <= ended);
            summary.requested += 1;
            summary.done += u64::from(done.is_some());
            let until = *done.unwrap_or(&ended);
            let wait = rounded(until.saturating_sub(*requested));
            if wait > summary.longest_wait {
                summary.longest_wait = wait;
                summary.wait_from = rounded(*requested);
            }
            let without = rounded(stalls.adjusted(*requested, until));
            summary.longest_wait_without_stalls = summary.longest_wait_without_stalls.max(without);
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
    fn the_longest_wait_includes_unprocessed_objects() {
        let mut work = Work::default();
        for (number, requested) in [(0, 1_000), (1, 2_000), (2, 3_000), (3, 9_500)] {
            work.requested(number, millis(requested));
        }
        // The first object's event arrives before the response to its creation.
        work.done(0, millis(990));
        work.done(1, millis(5_000));
        work.done(1, millis(7_000));
        let mut stalls = Stalls::default();
        stalls.record(millis(4_000), millis(5_000));
        let summary = work.summary("some", millis(10_000), &stalls);
        assert_eq!((summary.requested, summary.done), (4, 2));
        let reported = |it: &WorkSummary| (it.longest_wait, it.wait_from, it.longest_wait_without_stalls);
        assert_eq!(reported(&summary), (7.0, 3.0, 6.0));

        work.done(2, millis(3_100));
        assert_eq!(reported(&work.summary("some", millis(10_000), &stalls)), (3.0, 2.0, 2.0));
        // Events after the end of the run do not count.
        assert_eq!(reported(&work.summary("some", millis(2_500), &stalls)), (0.5, 2.0, 0.5));
        assert!(work.is_done(2) && !work.is_done(3));
    }
}
