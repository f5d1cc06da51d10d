//! A token bucket rate limiter with one bucket per caller. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

/// How many requests a caller may send at once. This covers all of its certificates and keys
/// several times.
const BURST: f64 = 60.0;
/// A caller's sustained request rate. It is enough to renew the shortest-lived certificates,
/// including retries.
const PER_SECOND: f64 = 5.0;
/// From this number of buckets on, the idle ones are evicted.
const MAX_BUCKETS: usize = 1024;
/// A bucket is idle after this long without a request. It has refilled by then.
const IDLE_AFTER: Duration = Duration::from_secs(60);

/// The remaining request allowance of each caller.
#[derive(Debug, Default)]
pub(crate) struct RateLimit {
    buckets: BTreeMap<String, Bucket>,
}

#[derive(Debug)]
struct Bucket {
    /// How many more requests were allowed at `updated`.
    allowance: f64,
    updated: Duration,
}

impl RateLimit {
    /// Spends one request of the allowance of `caller`. Returns `false` if none is left. `now` is
    /// monotonic time.
    pub(crate) fn try_spend(&mut self, caller: &str, now: Duration) -> bool {
        if self.buckets.len() >= MAX_BUCKETS {
            self.buckets.retain(|_, bucket| now.saturating_sub(bucket.updated) < IDLE_AFTER);
        }

        let full = Bucket { allowance: BURST, updated: now };
        let bucket = self.buckets.entry(caller.to_owned()).or_insert(full);
        let refill = now.saturating_sub(bucket.updated).as_secs_f64() * PER_SECOND;
        bucket.allowance = (bucket.allowance + refill).min(BURST);
        bucket.updated = now;

        if bucket.allowance < 1.0 {
            return false;
        }
        bucket.allowance -= 1.0;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_limited_and_does_not_affect_other_callers() {
        let mut limit = RateLimit::default();
        let allowed = (0..1000).filter(|_| limit.try_spend("noisy", Duration::ZERO)).count();

        assert_eq!(allowed, 60);
        assert!(limit.try_spend("quiet", Duration::ZERO));
        assert!(!limit.try_spend("noisy", Duration::from_millis(100)));
        assert!(limit.try_spend("noisy", Duration::from_millis(300)));
    }
}
