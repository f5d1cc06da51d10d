//! Measures and prints elapsed time, and reports progress during long builds.
#![expect(clippy::disallowed_types, reason = "xtask has no tokio runtime")]

use std::fmt;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// Displays the time since its creation.
#[derive(Clone, Copy)]
pub(crate) struct Stopwatch(std::time::Instant);

impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self(std::time::Instant::now())
    }

    pub(crate) fn elapsed(self) -> Duration {
        self.0.elapsed()
    }
}

impl fmt::Display for Stopwatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&seconds(self.elapsed()))
    }
}

/// Formats a duration as "0.4 s", "31 s" or "4 min 12 s".
pub(crate) fn seconds(duration: Duration) -> String {
    match duration.as_secs() {
        0..10 => format!("{:.1} s", duration.as_secs_f64()),
        whole @ 10..120 => format!("{whole} s"),
        whole => format!("{} min {} s", whole / 60, whole % 60),
    }
}

/// Runs `work` and calls `report` at every `interval` until it returns.
pub(crate) fn with_progress<T>(
    interval: Duration,
    report: impl Fn(Stopwatch) + Send,
    work: impl FnOnce() -> T,
) -> T {
    let stopwatch = Stopwatch::start();
    let (done, is_done) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            while matches!(is_done.recv_timeout(interval), Err(RecvTimeoutError::Timeout)) {
                report(stopwatch);
            }
        });
        let result = work();
        drop(done);
        result
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_by_size() {
        assert_eq!(seconds(Duration::from_millis(449)), "0.4 s");
        assert_eq!(seconds(Duration::from_secs(31)), "31 s");
        assert_eq!(seconds(Duration::from_secs(252)), "4 min 12 s");
    }

    #[test]
    fn progress_is_reported_only_while_the_work_runs() {
        let (sign, signs) = mpsc::channel();
        with_progress(
            Duration::from_millis(1),
            move |_| {
                let _ = sign.send(());
            },
            || signs.recv_timeout(Duration::from_mins(1)).unwrap(),
        );
        // The sender was dropped with the work, so no report can follow.
        while signs.try_recv().is_ok() {}
        assert_eq!(signs.try_recv(), Err(mpsc::TryRecvError::Disconnected));
    }
}
