//! Tells an overloaded API server from a frozen one, and from a brief stall
//! (`docs/design/api-servers.md#load`). No I/O.

use std::time::Duration;

use net::health::{Problem, Reason};

/// Time of slow work after which the overload is reported. It takes twice as long to end.
const REPORT_AFTER: Duration = Duration::from_secs(15);
/// Time without a response after which a child that is not overloaded is reported.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(10);
/// Time for which a response shows that the child works.
const RESPONSE_VALIDITY: Duration = Duration::from_secs(5);

/// The recent delays of /livez, which does not depend on etcd.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Overload {
    unresponsive_for: Duration,
    slow_for: Duration,
    is_reported: bool,
}

impl Overload {
    /// Adds a poll that stands for the time `elapsed`. `is_busy` means that the child is runnable.
    pub(crate) fn after(mut self, elapsed: Duration, responded: bool, is_busy: bool) -> Self {
        self.unresponsive_for = if responded { Duration::ZERO } else { self.unresponsive_for + elapsed };
        self.slow_for = if !responded && (is_busy || self.unresponsive_for <= RESPONSE_VALIDITY) {
            (self.slow_for + elapsed).min(REPORT_AFTER)
        } else {
            self.slow_for.saturating_sub(elapsed / 2)
        };
        self.is_reported = self.slow_for == REPORT_AFTER || (self.is_reported && !self.slow_for.is_zero());
        self
    }

    /// The last API server stays ready while it is frozen, so nothing else would report it.
    pub(crate) fn unresponsive(self) -> Option<Problem> {
        (!self.is_reported && self.unresponsive_for >= UNRESPONSIVE_AFTER).then(|| {
            Problem::new(
                Reason::InstanceNotReady,
                format!("the API server has not responded for over {UNRESPONSIVE_AFTER:?}"),
                "if this lasts, its supervisor restarts it",
            )
        })
    }

    /// `client` describes the source of most requests, if it is known.
    pub(crate) fn problem(self, client: Option<&str>) -> Option<Problem> {
        self.is_reported.then(|| {
            let cause = match client {
                Some(client) => format!("most requests come from {client}"),
                None => "it has too many requests for its CPU time or memory".to_owned(),
            };
            Problem::new(
                Reason::APIServerOverloaded,
                format!("the API server is overloaded and responds slowly: {cause}"),
                "reduce the load, or raise the CPU and memory in apiServer.resources, or apiServer.replicas; \
                 if apiServer.extraEnv sets GOMAXPROCS, raise that too; if lists cause the load, limit \
                 them with apiServer.listConcurrencyShares",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    proptest! {
        #[test]
        fn a_freeze_or_a_brief_stall_is_no_overload(seconds in 0..200_u32, stall in 0..15_u32) {
            let mut state = Overload::default();
            for second in 0..seconds {
                state = state.after(SECOND, false, second < stall);
                prop_assert!(state.problem(None).is_none());
                prop_assert_eq!(state.unresponsive().is_some(), second >= 9);
            }
        }

        #[test]
        fn slow_work_is_reported_steadily_until_it_ends(latency in 3..100_u32) {
            let mut state = Overload::default();
            for second in 1..100 {
                state = state.after(SECOND, second % latency == 0, latency > 5);
                prop_assert!(second < 30 || state.problem(None).is_some());
            }
            prop_assert!(state.after(2 * REPORT_AFTER, true, false).problem(None).is_none());
        }
    }
}
