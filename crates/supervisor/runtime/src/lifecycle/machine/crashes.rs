//! Crash counting and the backoff between restarts. No I/O.
//!
//! The jitter comes from a seed, so that instances differ and tests are repeatable.

use std::collections::VecDeque;
use std::time::Duration;

use crate::lifecycle::Timings;

/// The recent crashes.
#[derive(Debug)]
pub(crate) struct Crashes {
    /// The times of the crashes within the crash window.
    within_window: VecDeque<Duration>,
    /// The crashes since a child last ran for a whole window. Each one doubles the backoff.
    consecutive: u32,
    /// The state of the pseudorandom generator.
    jitter: u64,
}

impl Crashes {
    pub(crate) fn new(jitter_seed: u64) -> Self {
        Self { within_window: VecDeque::new(), consecutive: 0, jitter: jitter_seed }
    }

    /// Records a crash and returns the backoff, or `None` after too many crashes. `lived` is how
    /// long the child ran, or `None` if the spawn failed.
    pub(crate) fn record(
        &mut self,
        now: Duration,
        lived: Option<Duration>,
        timings: &Timings,
    ) -> Option<Duration> {
        self.within_window.retain(|crash| now.saturating_sub(*crash) < timings.crash_window);
        self.within_window.push_back(now);
        if self.within_window.len() >= timings.max_crashes {
            return None;
        }

        if lived.is_some_and(|lived| lived >= timings.crash_window) {
            self.consecutive = 0;
        }
        let doubled = 2_u32.saturating_pow(self.consecutive);
        self.consecutive = self.consecutive.saturating_add(1);
        let pause = timings.initial_backoff.saturating_mul(doubled).min(timings.max_backoff);
        Some(pause + pause.mul_f64(self.next_share() / 2.0))
    }

    pub(crate) fn describe(&self, last: &str, timings: &Timings) -> String {
        format!("{} crashes within {:?}; the last: {last}", self.within_window.len(), timings.crash_window)
    }

    /// Returns a pseudorandom number between 0 and 1 (splitmix64).
    fn next_share(&mut self) -> f64 {
        self.jitter = self.jitter.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.jitter;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        // The top 24 bits become the fraction.
        (mixed >> 40) as f64 / (1_u64 << 24) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG_LIFE: Duration = Duration::from_secs(100);

    fn pauses(lives: &[Duration]) -> Vec<Option<Duration>> {
        let timings = Timings::default();
        let mut crashes = Crashes::new(7);
        let mut now = Duration::ZERO;
        lives
            .iter()
            .map(|life| {
                now += *life;
                crashes.record(now, Some(*life), &timings)
            })
            .collect()
    }

    #[test]
    fn backoff_doubles_from_200ms_and_five_crashes_in_a_minute_give_up() {
        let pauses = pauses(&[Duration::from_millis(10); 5]);
        for (pause, least) in pauses[..4].iter().zip([200_u64, 400, 800, 1600]) {
            let (pause, least) = (pause.unwrap(), Duration::from_millis(least));
            assert!(pause >= least && pause <= least.mul_f64(1.5), "{pauses:?}");
        }
        assert_eq!(pauses[4], None);
    }

    #[test]
    fn a_crash_every_20s_reaches_the_maximum_backoff_and_never_gives_up() {
        let pauses = pauses(&[Duration::from_secs(20); 30]);
        let last = pauses[29].unwrap();
        assert!(last >= Duration::from_secs(5) && last <= Duration::from_millis(7500), "{pauses:?}");
        assert!(pauses.iter().all(Option::is_some));
    }

    #[test]
    fn a_long_run_resets_the_backoff() {
        let short = Duration::from_millis(10);
        let pauses = pauses(&[short, short, short, LONG_LIFE]);
        assert!(pauses[3].unwrap() < Duration::from_millis(301), "{pauses:?}");
    }
}
