//! Waiting for conditions with a deadline; the last thing seen is in the panic.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::Instant;

const USUAL_PAUSE: Duration = Duration::from_millis(100);
/// Looks that list Pods keep a processor busy for half of the time at the usual pace.
const SPARING_PAUSE: Duration = Duration::from_secs(1);

tokio::task_local! {
    static PAUSE: Duration;
}

/// Does something whose waits look once a second only, however deep in it they are: for what is measured on a full machine.
pub async fn sparingly<T>(work: impl Future<Output = T>) -> T {
    PAUSE.scope(SPARING_PAUSE, work).await
}

/// Looks every 100 ms, or [`sparingly`], until `look` gives `Ok`; panics after `limit` with what was last seen. A look that takes
/// longer is repeated after as long a pause: it takes processor time from what is waited for.
pub async fn eventually<T, E: Debug>(
    what: &str,
    limit: Duration,
    mut look: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let deadline = Instant::now() + limit;
    loop {
        let began = Instant::now();
        match look().await {
            Ok(found) => return found,
            Err(seen) => {
                assert!(Instant::now() < deadline, "{what}: not within {limit:?}; last seen: {seen:?}");
            }
        }
        tokio::time::sleep(began.elapsed().max(PAUSE.try_get().unwrap_or(USUAL_PAUSE))).await;
    }
}

/// The median of some durations.
#[must_use]
pub fn median(durations: &[Duration]) -> Duration {
    let mut sorted = durations.to_vec();
    sorted.sort();
    sorted[sorted.len() / 2]
}
