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

/// A run of a supervisor that has ended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Run {
    pub(crate) uptime: Duration,
    /// Whether the instance was ready when it exited.
    pub(crate) was_ready: bool,
    /// Whether the cause of the exit was external, such as an operator or the OOM killer.
    pub(crate) from_outside: bool,
}

impl RestartPolicy {
    /// Advances or resets the backoff, and returns the delay before the next start.
    pub(crate) fn delay_after(&mut self, run: Run) -> Duration {
        let was_healthy = run.was_ready || run.uptime >= STABLE_RUN;
        let was_interrupted = run.from_outside && run.uptime >= MIN_RUN;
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
    /// Records a probe result. `now` must be monotonic.
    pub(crate) fn observe(&mut self, alive: bool, now: Duration) {
        if alive {
            *self = Self::default();
        } else {
            self.failures += 1;
            self.failing_since.get_or_insert(now);
        }
    }

    /// Returns whether the probes have failed often enough, and for long enough.
    pub(crate) fn is_hung(&self, now: Duration) -> bool {
        let Some(since) = self.failing_since else { return false };
        self.failures >= FAILURES && now.saturating_sub(since) >= FAILING_FOR
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn crashed_after(uptime: Duration) -> Run {
        Run { uptime, was_ready: false, from_outside: false }
    }

    /// Records a probe result, and returns whether the process is hung.
    fn probe(policy: &mut LivenessPolicy, alive: bool, now: Duration) -> bool {
        policy.observe(alive, now);
        policy.is_hung(now)
    }

    #[test]
    fn delays_double_to_ten_seconds_and_reset_after_a_stable_run() {
        let mut policy = RestartPolicy::default();
        let delays: Vec<u64> = (0..8)
            .map(|_| policy.delay_after(crashed_after(Duration::from_secs(1))).as_millis() as u64)
            .collect();
        assert_eq!(delays, [200, 400, 800, 1600, 3200, 6400, 10_000, 10_000]);
        assert_eq!(policy.delay_after(crashed_after(Duration::from_secs(60))), INITIAL_DELAY);
        assert_eq!(policy.delay_after(crashed_after(Duration::from_secs(59))), INITIAL_DELAY * 2);
        assert_eq!(
            policy.delay_after(Run { was_ready: true, ..crashed_after(Duration::from_secs(5)) }),
            INITIAL_DELAY
        );
        assert_eq!(
            policy.delay_after(Run { from_outside: true, ..crashed_after(Duration::from_secs(5)) }),
            INITIAL_DELAY
        );
        assert_eq!(
            policy.delay_after(Run { from_outside: true, ..crashed_after(Duration::from_millis(199)) }),
            INITIAL_DELAY * 2
        );
    }

    #[test]
    fn thirty_seconds_of_failures_mean_hung_and_one_success_resets() {
        let mut policy = LivenessPolicy::default();
        for second in 0..30 {
            assert!(!probe(&mut policy, false, Duration::from_secs(second)));
        }
        assert!(!probe(&mut policy, true, Duration::from_secs(30)));
        for second in 31..61 {
            assert!(!probe(&mut policy, false, Duration::from_secs(second)));
        }
        assert!(probe(&mut policy, false, Duration::from_secs(61)));
    }

    #[test]
    fn a_suspend_does_not_count_as_a_hang() {
        let mut policy = LivenessPolicy::default();
        assert!(!probe(&mut policy, false, Duration::from_secs(0)));
        assert!(!probe(&mut policy, false, Duration::from_secs(3600)));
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
                let hung = probe(&mut policy, alive, Duration::from_millis(now));
                prop_assert!(!hung || now - last_answer >= 30_000);
                if hung { break; }
            }
        }
    }
}
