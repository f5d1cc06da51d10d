//! Conditions, and the loop that polls them and reports its progress.

use std::future::Future;
use std::time::Duration;

use tokio::time::Instant;

use crate::Backoff;

/// How long one step of a healthy start can take, including image pulls. A longer wait needs attention.
pub const LONG_WAIT: Duration = Duration::from_secs(120);

/// A condition that [`wait_for`] can poll.
pub trait Condition {
    /// The value that a successful check produces.
    type Output;

    /// Describes what is awaited as a noun phrase, such as "a linearizable read from etcd".
    fn awaits(&self) -> String;

    /// Checks the condition once. The future is dropped if it times out or the wait is canceled.
    fn check(&mut self) -> impl Future<Output = CheckResult<Self::Output>>;

    /// Resolves if something has changed since the last check began, which ends the pause before
    /// the next check early. It is called once per pause. The default never resolves.
    fn changed(&mut self) -> impl Future<Output = ()> {
        std::future::pending()
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckResult<T> {
    /// The condition is met.
    Met(T),
    /// The condition is not met. The text describes what was observed instead.
    NotYet(String),
}

/// Receives the progress of a wait.
pub trait Progress {
    /// Called before the first check, and after every check whose observation has changed.
    fn waiting(&self, awaits: &str, last_seen: Option<&str>);
}

/// Discards progress reports. For tests and one-shot commands.
#[derive(Debug, Clone, Copy, Default)]
pub struct Silent;

impl Progress for Silent {
    fn waiting(&self, _awaits: &str, _last_seen: Option<&str>) {}
}

/// The polling schedule of a wait.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Pace {
    /// The pause after the first failed check.
    pub first: Duration,
    /// The longest pause, before jitter.
    pub longest: Duration,
    /// The factor by which each pause grows. With 2, a pause is about as long as the wait so far.
    /// With 1.03, it is about 3% of the wait so far.
    pub growth: f32,
    /// A check that takes longer counts as failed.
    pub probe_timeout: Duration,
    /// A wait that takes longer is logged as a warning.
    pub warn_after: Duration,
}

impl Pace {
    /// For waits on the critical path of startup.
    ///
    /// Pauses grow in proportion to the time waited, which lengthens a wait by about 5% (0.5s after
    /// 10s). When many instances start at once and take minutes, their checks use little CPU.
    pub const EAGER: Self = Self {
        first: Duration::from_millis(100),
        longest: Duration::from_secs(2),
        growth: 1.03,
        ..Self::DEFAULT
    };

    /// Doubles from 50ms to 1s. A short wait is noticed quickly, and a long one costs one check per
    /// second.
    pub const DEFAULT: Self = Self {
        first: Duration::from_millis(50),
        longest: Duration::from_secs(1),
        growth: 2.0,
        probe_timeout: Duration::from_secs(5),
        warn_after: LONG_WAIT,
    };

    /// Returns this pace for a wait while other instances restart one by one, which takes minutes.
    #[must_use]
    pub const fn during_rollout(self) -> Self {
        Self { warn_after: Duration::from_mins(15), ..self }
    }

    /// Returns the pauses alone, for a loop whose condition changes between checks.
    pub fn backoff(&self) -> Backoff {
        Backoff::growing(self.first, self.longest, self.growth)
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// Logs an unfinished wait after 10 s, and then whenever its length has doubled.
#[derive(Debug)]
pub struct WaitLog {
    began: Instant,
    /// The length of the wait at which the next line is due.
    next: Duration,
    /// `None` after the warning.
    warn_after: Option<Duration>,
}

impl WaitLog {
    /// Begins a wait.
    pub fn begin(pace: Pace) -> Self {
        Self { began: Instant::now(), next: Duration::from_secs(10), warn_after: Some(pace.warn_after) }
    }

    /// Call this after each failed check. The first line after [`Pace::warn_after`] is a warning.
    pub fn not_yet(&mut self, awaited: &str, last_seen: &str) {
        let elapsed = self.began.elapsed();
        let is_overdue = self.warn_after.is_some_and(|limit| elapsed >= limit);
        if elapsed < self.next && !is_overdue {
            return;
        }

        self.next = elapsed * 2;
        let waited = format!("{}s", elapsed.as_secs());
        if is_overdue {
            self.warn_after = None;
            tracing::warn!(last_seen, waited, "waiting too long for {awaited}");
        } else {
            tracing::info!(last_seen, waited, "still waiting for {awaited}");
        }
    }
}

/// Waits until `condition` is met. There is no deadline. Drop the future to cancel the wait.
pub async fn wait_for<C: Condition>(
    condition: &mut C,
    pace: Pace,
    progress: &(impl Progress + ?Sized),
) -> C::Output {
    let awaits = condition.awaits();
    progress.waiting(&awaits, None);

    let mut backoff = pace.backoff();
    let mut last_seen: Option<String> = None;
    let mut log = WaitLog::begin(pace);
    loop {
        let seen = match tokio::time::timeout(pace.probe_timeout, condition.check()).await {
            Ok(CheckResult::Met(output)) => return output,
            Ok(CheckResult::NotYet(seen)) => seen,
            Err(_elapsed) => format!("no answer within {:?}", pace.probe_timeout),
        };

        if last_seen.as_deref() != Some(seen.as_str()) {
            progress.waiting(&awaits, Some(&seen));
        }
        log.not_yet(&awaits, &seen);
        last_seen = Some(seen);

        let pause = backoff.next_delay();
        let changed = async {
            // Always pause briefly, so that constant changes cannot make the loop spin. The checks
            // themselves may cause such changes.
            tokio::time::sleep(pause / 10).await;
            condition.changed().await;
        };
        // Either a change or the end of the pause starts the next check.
        let _ = tokio::time::timeout(pause, changed).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    struct At(Instant, u32);

    impl Condition for At {
        type Output = u32;
        fn awaits(&self) -> String {
            "a moment".into()
        }
        async fn check(&mut self) -> CheckResult<u32> {
            self.1 += 1;
            if Instant::now() >= self.0 {
                CheckResult::Met(self.1)
            } else {
                CheckResult::NotYet("not now".into())
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_eager_wait_adds_proportional_delay_and_polls_less_over_time() {
        // Worst case: the first pause plus 3% of the pauses so far, doubled by jitter.
        for (seconds, at_most, max_checks) in [(1, 1.3, 12), (10, 10.9, 50), (120, 124.0, 140)] {
            let began = Instant::now();
            let checks =
                wait_for(&mut At(began + Duration::from_secs(seconds), 0), Pace::EAGER, &Silent).await;
            assert!(began.elapsed().as_secs_f64() <= at_most, "{seconds} s became {:?}", began.elapsed());
            assert!(checks <= max_checks, "{checks} checks in {seconds}s");
        }
    }

    /// A condition that signals a change at the moment it is met.
    struct Notifying(At);

    impl Condition for Notifying {
        type Output = u32;
        fn awaits(&self) -> String {
            self.0.awaits()
        }
        async fn check(&mut self) -> CheckResult<u32> {
            self.0.check().await
        }
        async fn changed(&mut self) {
            tokio::time::sleep_until(self.0.0).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_ends_the_pause() {
        let minute = Duration::from_secs(60);
        let pace = Pace { first: minute, longest: minute, ..Pace::DEFAULT };
        let met_at = Instant::now() + Duration::from_secs(20);
        let checks = wait_for(&mut Notifying(At(met_at, 0)), pace, &Silent).await;
        assert_eq!((Instant::now(), checks), (met_at, 2));
    }

    /// A condition that always signals a change and is met at the 100th check.
    struct AlwaysChanging(u32);

    impl Condition for AlwaysChanging {
        type Output = ();
        fn awaits(&self) -> String {
            "the 100th check".into()
        }
        async fn check(&mut self) -> CheckResult<()> {
            self.0 += 1;
            if self.0 == 100 { CheckResult::Met(()) } else { CheckResult::NotYet("too few".into()) }
        }
        async fn changed(&mut self) {}
    }

    #[tokio::test(start_paused = true)]
    async fn constant_changes_do_not_make_the_loop_spin() {
        for pace in [Pace::DEFAULT, Pace::EAGER] {
            let began = Instant::now();
            wait_for(&mut AlwaysChanging(0), pace, &Silent).await;
            assert!(began.elapsed() >= Duration::from_secs(5), "{pace:?}: {:?}", began.elapsed());
        }
    }

    struct Third {
        checks: u32,
    }

    impl Condition for Third {
        type Output = u32;
        fn awaits(&self) -> String {
            "the third check".into()
        }
        async fn check(&mut self) -> CheckResult<u32> {
            self.checks += 1;
            match self.checks {
                3 => CheckResult::Met(3),
                2 => std::future::pending().await,
                other => CheckResult::NotYet(format!("check {other}")),
            }
        }
    }

    #[derive(Default)]
    struct Recorder(RefCell<Vec<String>>);

    impl Progress for Recorder {
        fn waiting(&self, awaits: &str, last_seen: Option<&str>) {
            self.0.borrow_mut().push(format!("{awaits}: {}", last_seen.unwrap_or("-")));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_reports_observations_and_survives_a_hung_check() {
        let recorder = Recorder::default();
        let found = wait_for(&mut Third { checks: 0 }, Pace::default(), &recorder).await;
        assert_eq!(found, 3);
        assert_eq!(
            *recorder.0.borrow(),
            ["the third check: -", "the third check: check 1", "the third check: no answer within 5s"]
        );
    }
}
