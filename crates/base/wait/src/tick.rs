//! A common schedule for periodic checks.

use std::time::Duration;

use tokio::time::{Instant, sleep};

thread_local! {
    /// The time of the first call. Processes on one node therefore do not tick together.
    static ORIGIN: Instant = Instant::now();
}

/// Waits for the next tick of `interval`, which takes at most `interval`.
///
/// The ticks of all intervals have the same origin, so loops that use this wake their thread
/// together. Waking a thread costs more CPU time than most periodic checks do. Use `sleep` for a
/// pause that must not be shorter, such as a retry.
pub async fn next_tick(interval: Duration) {
    let since_origin = ORIGIN.with(Instant::elapsed).as_nanos();
    // An interval of zero has no remainder, and does not wait.
    let since_last_tick = since_origin.checked_rem(interval.as_nanos()).unwrap_or(0);
    sleep(interval.saturating_sub(Duration::from_nanos_u128(since_last_tick))).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn loops_that_start_at_different_times_tick_together() {
        let began = Instant::now();
        let ticks = async |delay, interval| {
            sleep(delay).await;
            next_tick(interval).await;
            let first = began.elapsed();
            next_tick(interval).await;
            [first, began.elapsed()]
        };

        let (first, second, slow) = tokio::join!(
            ticks(Duration::ZERO, SECOND),
            ticks(SECOND / 4, SECOND),
            ticks(SECOND / 2, SECOND * 2)
        );

        assert_eq!(first, [SECOND, SECOND * 2]);
        assert_eq!(second, first);
        assert_eq!(slow, [SECOND * 2, SECOND * 4]);
    }
}
