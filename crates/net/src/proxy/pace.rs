//! Slows the probes down while all backends are slow. No I/O.
//!
//! Fast probes find a better backend sooner. If there is none, they only add to the load
//! (`docs/design/supervisors.md#probes-under-load`).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use crate::proxy::pool::PROMPT_WITHIN;

/// An election also delays all backends, for up to 4.5 s. Its end must be noticed at once.
const SLOW_AFTER: Duration = Duration::from_secs(6);
/// The pause after a late pass, and the timeout of a probe. Together, they equal the 6 s for which a
/// stalled backend keeps its connections anyway.
const SLOW_PACE: Duration = Duration::from_secs(3);
/// The pause after any other result.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The speed of the recent probes. Times are measured from any fixed point.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// The backends that have passed promptly since their last slow probe.
    fast: BTreeSet<SocketAddr>,
    /// The start of the first slow probe since a backend last passed promptly twice. Once is not
    /// enough, because a probe can collect the response to an earlier one.
    slow_since: Option<Duration>,
    all_are_slow: bool,
}

impl Pace {
    /// Records a probe. While all backends are slow, returns the pause before the next one.
    pub(crate) fn record(
        &mut self,
        backend: SocketAddr,
        passed: bool,
        probed_at: Duration,
        now: Duration,
    ) -> Option<Duration> {
        let is_slow = now > probed_at + PROMPT_WITHIN;
        if is_slow {
            self.fast.remove(&backend);
            self.all_are_slow = now >= *self.slow_since.get_or_insert(probed_at) + SLOW_AFTER;
        } else if passed && self.slow_since.is_some() && !self.fast.insert(backend) {
            *self = Self::default();
        }
        self.all_are_slow.then_some(if passed && is_slow { SLOW_PACE } else { RETRY_PAUSE })
    }

    /// Returns the timeout of a probe while all backends are slow.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.all_are_slow.then_some(SLOW_PACE)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn one_fast_backend_keeps_the_normal_pace(others in prop::collection::vec(0..1500_u64, 0..50)) {
            let [fast, other] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
            let (mut pace, mut now) = (Pace::default(), Duration::ZERO);
            for took in others.into_iter().map(Duration::from_millis) {
                prop_assert_eq!(pace.record(other, true, now, now + took), None);
                now += took + RETRY_PAUSE;
                prop_assert_eq!(pace.record(fast, true, now, now), None);
            }
        }
    }
}
