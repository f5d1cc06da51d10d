//! Decides when to restart a supervisor that has exited, and when a supervisor is hung. No I/O.

use std::time::Duration;

/// The exponential backoff between the restarts of one instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RestartPolicy {
    next: Duration,
}

/// The first delay, the same that a supervisor uses for its child.
const INITIAL_DELAY: Duration = Duration::from_millis(200);
/// The longest delay. The kubelet's five minutes are too long for a user at a terminal.
const MAX_DELAY: Duration = Duration::from_secs(10);
/// The backoff resets after a run of this length, or if the instance was ready when it exited. A
/// leader that is killed repeatedly must come back as quickly as the first time.
const STABLE_RUN: Duration = Duration::from_secs(60);
/// An external kill also resets the backoff, unless the run was shorter than this. No component
/// becomes ready that quickly.
const MIN_RUN: Duration = Duration::from_millis(200);

impl Default for RestartPolicy {
    fn default() -> Self {
        Self { next: INITIAL_DELAY }
    }
}

impl RestartPolicy {
    /// Returns the delay before the next start, given the length and outcome of the last run.
    /// `from_outside` means that an operator or the OOM killer, for example, has ended it.
    pub(crate) fn delay_after(&mut self, uptime: Duration, was_ready: bool, from_outside: bool) -> Duration {
        let was_healthy = was_ready || uptime >= STABLE_RUN;
        let was_interrupted = from_outside && uptime >= MIN_RUN;
        if was_healthy || was_interrupted {
            self.next = INITIAL_DELAY;
        }

        let delay = self.next;
        self.next = (delay * 2).min(MAX_DELAY);
        delay
    }
}

/// Tracks liveness like the kubelet: a process is hung after several consecutive failures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LivenessPolicy {
    failures: u32,
    failing_since: Option<Duration>,
}

/// The minimum number of consecutive failures. Without it, a suspended machine could look like a
/// hang.
const FAILURES: u32 = 3;
/// The minimum duration of the failures: three of the kubelet's default probe periods.
pub(crate) const FAILING_FOR: Duration = Duration::from_secs(30);

impl LivenessPolicy {
    /// Records a probe result and returns whether the process is hung. `now` must be monotonic.
    pub(crate) fn is_hung_after(&mut self, alive: bool, now: Duration) -> bool {
        if alive {
            *self = Self::default();
            return false;
        }
        self.failures += 1;
        let since = *self.failing_since.get_or_insert(now);
        self.failures >= FAILURES && now.saturating_sub(since) >= FAILING_FOR
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn delays_double_to_ten_seconds_and_reset_after_a_stable_run() {
        let mut policy = RestartPolicy::default();
        let delays: Vec<u64> = (0..8)
            .map(|_| policy.delay_after(Duration::from_secs(1), false, false).as_millis() as u64)
            .collect();
        assert_eq!(delays, [200, 400, 800, 1600, 3200, 6400, 10_000, 10_000]);
        assert_eq!(policy.delay_after(Duration::from_secs(60), false, false), INITIAL_DELAY);
        assert_eq!(policy.delay_after(Duration::from_secs(59), false, false), INITIAL_DELAY * 2);
        assert_eq!(policy.delay_after(Duration::from_secs(5), true, false), INITIAL_DELAY);
        assert_eq!(policy.delay_after(Duration::from_secs(5), false, true), INITIAL_DELAY);
        assert_eq!(policy.delay_after(Duration::from_millis(199), false, true), INITIAL_DELAY * 2);
    }

    #[test]
    fn thirty_seconds_of_failures_mean_hung_and_one_success_resets() {
        let mut policy = LivenessPolicy::default();
        for second in 0..30 {
            assert!(!policy.is_hung_after(false, Duration::from_secs(second)));
        }
        assert!(!policy.is_hung_after(true, Duration::from_secs(30)));
        for second in 31..61 {
            assert!(!policy.is_hung_after(false, Duration::from_secs(second)));
        }
        assert!(policy.is_hung_after(false, Duration::from_secs(61)));
    }

    #[test]
    fn a_suspend_does_not_count_as_a_hang() {
        let mut policy = LivenessPolicy::default();
        assert!(!policy.is_hung_after(false, Duration::from_secs(0)));
        assert!(!policy.is_hung_after(false, Duration::from_secs(3600)));
    }

    proptest! {
        #[test]
        fn a_process_that_responds_every_thirty_seconds_is_never_hung(
            probes in prop::collection::vec((any::<bool>(), 0_u64..5_000), 0..200)
        ) {
            let mut policy = LivenessPolicy::default();
            let (mut now, mut last_answer) = (0, 0);
            for (alive, pause) in probes {
                now += pause;
                if alive { last_answer = now; }
                let hung = policy.is_hung_after(alive, Duration::from_millis(now));
                prop_assert!(!hung || now - last_answer >= 30_000);
                if hung { break; }
            }
        }
    }
}
