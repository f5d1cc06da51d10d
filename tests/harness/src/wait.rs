//! Polls for a condition with a timeout.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::Instant;

const DEFAULT_PAUSE: Duration = Duration::from_millis(100);
/// At the default interval, polls that list Pods use half a CPU.
const SLOW_PAUSE: Duration = Duration::from_secs(1);

tokio::task_local! {
    static PAUSE: Duration;
}

/// Runs `work` with every nested [`eventually`] polling once per second, so that polling does not
/// distort measurements on a saturated machine.
pub async fn with_slow_polling<T>(work: impl Future<Output = T>) -> T {
    with_polling_pause(SLOW_PAUSE, work).await
}

/// Runs `work` with every nested [`eventually`] pausing for at least `pause` between two checks.
pub(crate) async fn with_polling_pause<T>(pause: Duration, work: impl Future<Output = T>) -> T {
    PAUSE.scope(pause, work).await
}

/// Calls `check` until it returns `Ok`, and panics with the last error on timeout.
///
/// Polls every 100 ms by default (see [`with_slow_polling`]). After a slower check, it pauses for
/// as long as the check took, to leave CPU time to the system under test.
pub async fn eventually<T, E: Debug>(
    what: &str,
    timeout: Duration,
    mut check: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        let began = Instant::now();
        match check().await {
            Ok(found) => return found,
            Err(seen) => {
                assert!(Instant::now() < deadline, "{what}: not within {timeout:?}; last seen: {seen:?}");
            }
        }
        tokio::time::sleep(began.elapsed().max(PAUSE.try_get().unwrap_or(DEFAULT_PAUSE))).await;
    }
}

/// The median of some durations.
#[must_use]
pub fn median(durations: &[Duration]) -> Duration {
    let mut sorted = durations.to_vec();
    sorted.sort();
    sorted[sorted.len() / 2]
}
