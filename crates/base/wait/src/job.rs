//! Background jobs (`docs/design/supervisors.md#background-jobs`).
//!
//! A job is one pass that says when to run again. [`run`] owns the loop, the pauses and the backoff.

use std::future::pending;
use std::time::Duration;

use tokio::time::sleep;

use crate::{Backoff, next_tick};

/// The pace of a pass that sends no request while nothing changes.
pub const TICK: Duration = Duration::from_secs(1);
/// The pace of a pass that waits for something which an operator waits for too.
pub const SOON: Duration = Duration::from_secs(5);
/// The usual limit of a backoff.
pub const RETRY: Duration = Duration::from_secs(8);
/// The pace of a pass that waits for something which can take days.
pub const LATER: Duration = Duration::from_secs(30);
/// The pace of a check of something that no watch covers.
pub const ROUTINE: Duration = Duration::from_mins(1);
/// The pace of a pass that only makes up for a missed event.
pub const RESYNC: Duration = Duration::from_mins(10);

/// The pause after the first failure, before jitter.
const FIRST_RETRY: Duration = Duration::from_millis(500);

/// When a job runs again, unless it is [woken](Job::woken) earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Next {
    /// At the [next tick](next_tick) of this pace, together with the process's other jobs.
    Tick(Duration),
    /// After this whole pause.
    After(Duration),
    /// After a pause that doubles with each retry in a row, up to this limit. Jitter adds up to 100%.
    Retry(Duration),
    /// Only when it is woken.
    Idle,
    /// Never.
    Done,
}

/// Work that a process repeats in the background.
pub trait Job {
    /// Does the work once, and reports its result to the status registry.
    fn pass(&mut self) -> impl Future<Output = Next>;

    /// Resolves when there is new work, which ends the pause and restarts the backoff. It is called once for
    /// each pause, and dropped if the pause ends first.
    fn woken(&mut self) -> impl Future<Output = ()>;
}

/// Runs `job` until it is done. The future can be dropped at any time.
pub async fn run(mut job: impl Job) {
    let mut retries: Option<Backoff> = None;
    loop {
        let next = job.pass().await;
        if next == Next::Done {
            return;
        }

        if !matches!(next, Next::Retry(_)) {
            retries = None;
        }
        tokio::select! {
            () = pause(next, &mut retries) => {}
            () = job.woken() => retries = None,
        }
    }
}

/// Like [`run`], for a job that is never done.
pub async fn run_forever(job: impl Job) -> ! {
    run(job).await;
    pending().await
}

/// Runs a job that nothing wakes.
pub async fn repeat(pass: impl AsyncFnMut() -> Next) {
    run(Unwoken(pass)).await;
}

async fn pause(next: Next, retries: &mut Option<Backoff>) {
    match next {
        Next::Tick(pace) => next_tick(pace).await,
        Next::After(pause) => sleep(pause).await,
        Next::Retry(limit) => {
            sleep(retries.get_or_insert_with(|| Backoff::new(FIRST_RETRY, limit)).next_delay()).await;
        }
        Next::Idle | Next::Done => pending().await,
    }
}

struct Unwoken<F>(F);

impl<F: AsyncFnMut() -> Next> Job for Unwoken<F> {
    async fn pass(&mut self) -> Next {
        self.0().await
    }

    async fn woken(&mut self) {
        pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// Each pass has its answer, and the time after which it is woken.
    struct Script<'a> {
        passes: &'a [(Next, Option<Duration>)],
        times: &'a mut Vec<Instant>,
    }

    impl Job for Script<'_> {
        async fn pass(&mut self) -> Next {
            self.times.push(Instant::now());
            self.passes.get(self.times.len() - 1).map_or(Next::Done, |(next, _)| *next)
        }

        async fn woken(&mut self) {
            match self.passes[self.times.len() - 1].1 {
                Some(delay) => sleep(delay).await,
                None => pending().await,
            }
        }
    }

    /// Returns the pause after each pass in seconds.
    async fn pauses(passes: &[(Next, Option<Duration>)]) -> Vec<f64> {
        let mut times = Vec::new();
        run(Script { passes, times: &mut times }).await;
        times.array_windows().map(|[one, next]| (*next - *one).as_secs_f64()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_tick_keeps_to_the_common_schedule_and_a_pause_is_whole() {
        let passes = [Next::Tick(SOON), Next::After(TICK), Next::Tick(SOON), Next::After(SOON)];
        assert_eq!(pauses(&passes.map(|next| (next, None))).await, [5.0, 1.0, 4.0, 5.0]);
    }

    #[tokio::test(start_paused = true)]
    async fn new_work_ends_every_kind_of_pause() {
        let passes = [Next::Tick(RESYNC), Next::After(RESYNC), Next::Retry(RETRY), Next::Idle];
        assert_eq!(pauses(&passes.map(|next| (next, Some(TICK / 4)))).await, [0.25; 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn retries_slow_down_until_a_success_or_new_work() {
        let retry = (Next::Retry(RETRY), None);
        for ending in [(Next::After(TICK), None), (Next::Retry(RETRY), Some(TICK))] {
            let found = pauses(&[&[retry; 7][..], &[ending, retry]].concat()).await;

            let least = [0.5, 1.0, 2.0, 4.0, 8.0, 8.0, 8.0, 1.0, 0.5];
            let fits = |(pause, least): (&f64, f64)| (least..=2.0 * least + 0.001).contains(pause);
            assert!(found.len() == least.len() && found.iter().zip(least).all(fits), "{found:?}");
        }
    }
}
