//! Exponential backoff with jitter and no retry limit.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// An endless sequence of growing delays. Jitter lengthens each delay by up to 100%.
#[derive(Debug)]
pub struct Backoff {
    builder: ExponentialBuilder,
    longest: Duration,
    delays: ExponentialBackoff,
}

impl Backoff {
    /// Starts at `first` and doubles up to `longest`. With jitter, a delay is at most twice that.
    pub fn new(first: Duration, longest: Duration) -> Self {
        Self::growing(first, longest, 2.0)
    }

    /// Like [`Backoff::new`], but multiplies by `factor`. A factor below 1 counts as 1.
    pub fn growing(first: Duration, longest: Duration, factor: f32) -> Self {
        let builder = ExponentialBuilder::default()
            .with_min_delay(first)
            .with_max_delay(longest)
            .with_factor(factor.max(1.0))
            .with_jitter()
            .without_max_times();
        Self { builder, longest, delays: builder.build() }
    }

    /// Returns the next delay.
    pub fn next_delay(&mut self) -> Duration {
        self.delays.next().unwrap_or(self.longest)
    }

    /// Restarts from the first delay. Call this after a success.
    pub fn reset(&mut self) {
        self.delays = self.builder.build();
    }
}

/// Lengthens `interval` by up to 20%, so that instances that started together drift apart.
pub fn jitter(interval: Duration) -> Duration {
    interval.mul_f64(rand::random_range(1.0..1.2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_adds_up_to_a_fifth() {
        let seconds: Vec<u64> = (0..100).map(|_| jitter(Duration::from_secs(1000)).as_secs()).collect();
        assert!(seconds.iter().all(|it| (1000..=1200).contains(it)), "{seconds:?}");
        assert!(seconds.iter().any(|it| *it != seconds[0]));
    }

    #[test]
    fn delays_double_up_to_the_maximum_and_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
        let delays: Vec<Duration> = (0..20).map(|_| backoff.next_delay()).collect();

        assert!(
            delays[0] >= Duration::from_millis(200) && delays[0] < Duration::from_millis(400),
            "{delays:?}"
        );
        assert!(delays[3] >= Duration::from_millis(1600), "{delays:?}");
        assert!(delays.iter().all(|delay| *delay <= Duration::from_secs(10)), "{delays:?}");

        backoff.reset();
        assert!(backoff.next_delay() < Duration::from_millis(400));
    }
}
