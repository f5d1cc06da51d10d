//! Decides whether the holder of a Lease still renews it. No I/O.
//!
//! Like client-go, it measures on the local clock for how long the Lease has not changed. The times in the
//! Lease come from another node's clock.

use std::time::Duration;

use base_names::timings::LeaseTimings;
use k8s_openapi::api::coordination::v1::Lease;

/// The last resource version of a Lease, and when it was first read. Times are measured from any
/// fixed point.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RenewalTracker {
    last_change: Option<Change>,
}

#[derive(Debug, Clone, Copy)]
struct Change {
    version: u64,
    first_read_at: Duration,
}

impl RenewalTracker {
    /// Returns the state after reading the resource version at `now`. Without a version, a renewal
    /// cannot be recognized, so the Lease never counts as expired.
    pub(crate) fn observe(self, version: Option<u64>, now: Duration) -> Self {
        if self.last_change.map(|change| change.version) == version {
            return self;
        }
        Self { last_change: version.map(|version| Change { version, first_read_at: now }) }
    }

    /// Returns whether `lease` has not changed for longer than its duration.
    pub(crate) fn has_expired(self, lease: &Lease, now: Duration) -> bool {
        let seconds = lease.spec.as_ref().and_then(|spec| spec.lease_duration_seconds);
        let duration = match seconds.map(u64::try_from) {
            Some(Ok(seconds)) => Duration::from_secs(seconds),
            _ => LeaseTimings::UPSTREAM.duration,
        };
        self.last_change.is_some_and(|change| now.saturating_sub(change.first_read_at) > duration)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::coordination::v1::LeaseSpec;

    use super::*;

    #[test]
    fn a_lease_expires_after_its_own_duration_without_a_change() {
        let spec = LeaseSpec { lease_duration_seconds: Some(60), ..LeaseSpec::default() };
        let lease = Lease { spec: Some(spec), ..Lease::default() };

        let mut tracker = RenewalTracker::default();
        let expired = [(0, 1), (60, 1), (61, 1), (62, 2), (500, 3)].map(|(second, version)| {
            let now = Duration::from_secs(second);
            tracker = tracker.observe(Some(version), now);
            tracker.has_expired(&lease, now)
        });
        assert_eq!(expired, [false, false, true, false, false]);
    }
}
