//! Decides what follows from failed reads of a stored object. No I/O.

use std::time::Duration;

/// Longer than the interval of the reads. One failure therefore has no effect, and replicas with the
/// same fault have reported it by then.
const LEAVE_AFTER: Duration = Duration::from_secs(8);
/// Time for which all reads must succeed before the API server returns to its Service.
const RETURN_AFTER: Duration = Duration::from_secs(15);
/// Only a restart closes the watches, which get neither events nor an error.
const RESTART_AFTER: Duration = Duration::from_secs(30);
/// Without another replica, a restart is an outage. gRPC replaces a dead connection much earlier.
const RESTART_ALONE_AFTER: Duration = Duration::from_secs(300);

/// The recent reads of one child.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct History {
    failed_for: Duration,
    passed_for: Duration,
}

impl History {
    /// Adds the time `elapsed`. While the probes fail too, the rules for a slow child or a lost etcd apply.
    pub(super) fn after(mut self, elapsed: Duration, read_fails: bool, probes_pass: bool) -> Self {
        self.passed_for = if read_fails { Duration::ZERO } else { self.passed_for + elapsed };
        if read_fails && probes_pass {
            self.failed_for += elapsed;
        } else if !read_fails && (!self.is_failing() || self.passed_for >= RETURN_AFTER) {
            self.failed_for = Duration::ZERO;
        }
        self
    }

    /// Returns whether no other replica may rely on this one.
    pub(super) fn is_suspect(self) -> bool {
        !self.failed_for.is_zero()
    }

    /// Returns whether clients should use another replica, if one works.
    pub(super) fn is_failing(self) -> bool {
        self.failed_for >= LEAVE_AFTER
    }

    pub(super) fn is_restart_due(self, another_works: bool) -> bool {
        let limit = if another_works { RESTART_AFTER } else { RESTART_ALONE_AFTER };
        self.passed_for.is_zero() && self.failed_for >= limit
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    proptest! {
        #[test]
        fn short_failures_and_outages_of_etcd_have_no_effect(
            failures in prop::collection::vec((0..8_u32, 0..900_u32), 1..20),
        ) {
            let mut history = History::default();
            for (short, outage) in failures {
                history = history.after(outage * SECOND, true, false).after(short * SECOND, true, true);
                prop_assert!(!history.is_failing());
                history = history.after(SECOND, false, true);
                prop_assert!(!history.is_suspect());
            }
        }

        #[test]
        fn brief_recoveries_neither_end_a_failure_nor_prevent_the_restart(
            recoveries in prop::collection::vec(1..15_u32, 3..20),
        ) {
            let mut history = History::default().after(LEAVE_AFTER, true, true);
            for seconds in recoveries {
                history = history.after(seconds * SECOND, false, true);
                prop_assert!(history.is_failing() && !history.is_restart_due(true));
                history = history.after(LEAVE_AFTER, true, true);
            }
            prop_assert!(history.is_restart_due(true) && !history.is_restart_due(false));
            prop_assert!(!history.after(RETURN_AFTER, false, true).is_suspect());
        }
    }
}
