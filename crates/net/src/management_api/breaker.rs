//! A circuit breaker for all requests of one process to the management API. No I/O.
//!
//! Each caller retries at its own pace. While the API is down or overloaded, the breaker fails those
//! retries locally, so that no caller can add to the overload. Times are measured from any fixed
//! instant.

use std::time::Duration;

use base_wait::Backoff;

use crate::failure::Failure;

/// Fewer failures in a row are normal, for example while one of several API servers restarts.
const TOLERATED_FAILURES: u32 = 2;
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// The longest pause between attempts. Jitter extends it to at most 30 s. client-go's informers
/// wait up to 60 s.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);
/// The factor by which each pause grows. A pause is about half as long as the outage so far, so a
/// short outage ends quickly.
const GROWTH: f32 = 1.5;

#[derive(Debug)]
pub(crate) struct Breaker {
    /// The number of failures in a row.
    failures: u32,
    /// When the last of them was recorded, or zero if there is none.
    last_failure: Duration,
    backoff: Backoff,
    pause: Option<Pause>,
}

/// A time in which no request is sent.
#[derive(Debug)]
struct Pause {
    until: Duration,
    cause: Failure,
}

impl Default for Breaker {
    fn default() -> Self {
        let backoff = Backoff::growing(FIRST_PAUSE, LONGEST_PAUSE, GROWTH);
        Self { failures: 0, last_failure: Duration::ZERO, backoff, pause: None }
    }
}

impl Breaker {
    /// Returns the last failure if no request may be sent `now`.
    pub(crate) fn blocks(&self, now: Duration) -> Option<&Failure> {
        let Pause { until, cause } = self.pause.as_ref()?;
        (now < *until).then_some(cause)
    }

    /// Records a response that shows a working API server, which includes 403 and 404.
    pub(crate) fn succeeded(&mut self) {
        *self = Self::default();
    }

    /// Records the failure of a request that was `sent` earlier. Concurrent requests count once.
    pub(crate) fn failed(&mut self, sent: Duration, now: Duration, cause: Failure) {
        let overlaps_counted_failure = sent < self.last_failure;
        if overlaps_counted_failure {
            return;
        }

        self.failures = self.failures.saturating_add(1);
        self.last_failure = now;
        if self.failures > TOLERATED_FAILURES {
            self.pause = Some(Pause { until: now + self.backoff.next_delay(), cause });
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_outage_gets_few_requests_however_fast_the_caller_retries(retry_millis in 10_u64..5000) {
            let mut breaker = Breaker::default();
            let mut sent = Vec::new();
            for now in (0..1_200_000 / retry_millis).map(|round| Duration::from_millis(round * retry_millis)) {
                if breaker.blocks(now).is_none() {
                    breaker.failed(now, now, Failure::new("refused"));
                    sent.push(now);
                }
            }

            let gaps: Vec<Duration> = sent.array_windows().map(|[one, next]| next.saturating_sub(*one)).collect();
            prop_assert!(gaps[15..].iter().all(|gap| *gap >= LONGEST_PAUSE), "{gaps:?}");
            let longest = 2 * LONGEST_PAUSE + Duration::from_millis(retry_millis);
            prop_assert!(gaps.iter().all(|gap| *gap <= longest), "{gaps:?}");
        }
    }

    #[test]
    fn concurrent_failures_count_once_and_a_success_ends_the_pause() {
        let (mut breaker, at) = (Breaker::default(), Duration::from_secs);
        for _request in 0..10 {
            breaker.failed(at(0), at(1), Failure::new("refused"));
        }
        breaker.failed(at(1), at(2), Failure::new("refused"));
        assert_eq!(breaker.blocks(at(2)), None);

        breaker.failed(at(2), at(3), Failure::new("503"));
        assert_eq!(breaker.blocks(at(3)), Some(&Failure::new("503")));

        breaker.succeeded();
        assert_eq!(breaker.blocks(at(3)), None);
    }
}
