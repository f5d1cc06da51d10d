//! A token bucket rate limiter with one bucket per caller. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

/// How many requests a caller may send at once. This covers all of its certificates and keys
/// several times.
const BURST: f64 = 60.0;
/// A caller's sustained request rate. It is enough to renew the shortest-lived certificates,
/// including retries.
const PER_SECOND: f64 = 5.0;
/// Above this number of buckets, those that have been idle for a minute are evicted.
const MAX_BUCKETS: usize = 1024;

/// The remaining request allowance of each caller.
#[derive(Debug, Default)]
pub(crate) struct RateLimit {
    buckets: BTreeMap<String, (f64, Duration)>,
}

impl RateLimit {
    /// Counts a request by `caller` and returns whether it is allowed. `now` is monotonic time.
    pub(crate) fn allows(&mut self, caller: &str, now: Duration) -> bool {
        if self.buckets.len() >= MAX_BUCKETS {
            self.buckets.retain(|_, (_, at)| now.saturating_sub(*at) < Duration::from_secs(60));
        }
        let (left, at) = self.buckets.get(caller).copied().unwrap_or((BURST, now));
        let left = (left + now.saturating_sub(at).as_secs_f64() * PER_SECOND).min(BURST);
        let allowed = left >= 1.0;
        self.buckets.insert(caller.to_owned(), (if allowed { left - 1.0 } else { left }, now));
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_limited_and_does_not_affect_other_callers() {
        let mut limit = RateLimit::default();
        let allowed = (0..1000).filter(|_| limit.allows("noisy", Duration::ZERO)).count();
        assert_eq!(allowed, 60);
        assert!(limit.allows("quiet", Duration::ZERO));
        assert!(!limit.allows("noisy", Duration::from_millis(100)));
        assert!(limit.allows("noisy", Duration::from_millis(300)));
    }
}
