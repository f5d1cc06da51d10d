//! The pauses on a member's way into the cluster, and what is told of them.
//! Refuses to know what is waited for: the planner says so anew at each look.

use std::time::Duration;

use base_wait::{Backoff, Pace, Progress};
use tokio::time::Instant;

const REPORT_EVERY: Duration = Duration::from_secs(10);

/// A wait whose object changes from look to look.
pub(crate) struct Waiting<'a> {
    progress: &'a dyn Progress,
    backoff: Backoff,
    began: Instant,
    next_report: Instant,
    told: Option<(String, String)>,
}

impl<'a> Waiting<'a> {
    pub(crate) fn new(progress: &'a dyn Progress) -> Self {
        let now = Instant::now();
        // Founding needs all members, so each waits for the slowest, and everything else for them.
        let backoff = Pace::EAGER.backoff();
        Self { progress, backoff, began: now, next_report: now + REPORT_EVERY, told: None }
    }

    pub(crate) fn went_on(&mut self) {
        self.backoff.reset();
        self.told = None;
        self.began = Instant::now();
        self.next_report = self.began + REPORT_EVERY;
    }

    pub(crate) async fn pause(&mut self, awaits: &str, seen: &str) {
        let told = (awaits.to_owned(), seen.to_owned());
        if self.told.as_ref() != Some(&told) {
            self.progress.waiting(awaits, Some(seen));
            self.told = Some(told);
        }
        if Instant::now() >= self.next_report {
            tracing::info!(awaits, last_seen = seen, waited = ?self.began.elapsed(), "still waiting");
            self.next_report = Instant::now() + REPORT_EVERY;
        }
        tokio::time::sleep(self.backoff.next_delay()).await;
    }
}
