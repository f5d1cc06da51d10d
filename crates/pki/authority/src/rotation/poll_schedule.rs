//! Decides when a waiting rotation polls its instances again. No I/O.
//!
//! Each poll lists the release's Pods, and a rotation may wait for days.

use std::time::Duration;

/// The pause is this fraction of the wait so far, so polling lengthens a wait by at most 5%.
const FRACTION: u32 = 20;
/// The longest pause while the rotation waits for an instance or a node.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// The pause while the rotation waits for a timer. The end of the timer causes a poll in any case.
const TIMER_PAUSE: Duration = Duration::from_secs(5 * 60);

/// The wait that followed from the last poll. Times are monotonic.
#[derive(Debug, Default)]
pub(super) struct PollSchedule {
    /// What the rotation waits for. `None` if it does not wait.
    awaited: Option<String>,
    /// When `awaited` last changed.
    since: Duration,
    next_poll: Duration,
}

impl PollSchedule {
    /// Whether to poll the instances again.
    ///
    /// `awaited` is what the rotation would wait for now, judged by the results of the last poll.
    /// `None` means that it would advance, which it may do only on new results.
    pub(super) fn is_due(&self, awaited: Option<&str>, now: Duration) -> bool {
        awaited.is_none() || awaited != self.awaited.as_deref() || now >= self.next_poll
    }

    /// Records what the rotation waits for after a poll, and schedules the next poll. `is_timer`
    /// says that it waits only for time to pass.
    pub(super) fn polled(&mut self, awaited: Option<&str>, is_timer: bool, now: Duration) {
        if awaited != self.awaited.as_deref() {
            self.awaited = awaited.map(str::to_owned);
            self.since = now;
        }

        let pause = if is_timer {
            TIMER_PAUSE
        } else {
            (now.saturating_sub(self.since) / FRACTION).min(LONGEST_PAUSE)
        };
        self.next_poll = now + pause;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_long_wait_polls_rarely_and_any_change_polls_at_once(hours in 1_u64..4, is_timer: bool) {
            let mut schedule = PollSchedule::default();
            let mut polls = Vec::new();
            for now in (0..hours * 3600).map(Duration::from_secs) {
                if schedule.is_due(Some("nodes"), now) {
                    schedule.polled(Some("nodes"), is_timer, now);
                    polls.push(now);
                }
                prop_assert!(schedule.is_due(None, now) && schedule.is_due(Some("etcd-0"), now));
            }
            let last_pause = polls[polls.len() - 1].saturating_sub(polls[polls.len() - 2]);
            prop_assert_eq!(last_pause, if is_timer { TIMER_PAUSE } else { LONGEST_PAUSE });
        }
    }
}
