//! The additional numbers for a slow disk or too little CPU. No I/O.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use test_load::Report;
use test_load::model::{LeaseSummary, Outcome, Request};

use super::scenario::Scenario;
use crate::sample::Sample;

/// The last part of a fault, which the median covers.
const WINDOW: Duration = Duration::from_secs(30);

/// Returns the duration of a fault. A leader with a slow disk hands over after about a minute.
pub(super) fn duration(fault: Scenario) -> Duration {
    Duration::from_secs(if fault == Scenario::LeaderDiskSlow { 120 } else { 60 })
}

/// The effect of a slow part.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Slowness {
    /// Seconds, at the end of the fault. A failed write counts with the time that it took.
    pub(super) median_write: f64,
    pub(super) leases_lost: f64,
    /// Upstream processes that were replaced.
    pub(super) restarted: f64,
    /// Seconds until the slow leader had handed over, and the failed writes that began later.
    pub(super) handover: Option<(f64, f64)>,
}

impl Slowness {
    /// The report's first mark is the start of the fault. A second mark is the handover.
    pub(super) fn new(report: &Report, lasts: Duration, restarted: usize) -> Self {
        let mut marks = report.marks.iter().map(|mark| Duration::from_secs_f64(mark.at));
        let began = marks.next().unwrap_or_default();
        let writes = || report.requests.iter().filter(|it| it.operation.is_write());
        let late =
            writes().filter(|it| (began + lasts.saturating_sub(WINDOW)..began + lasts).contains(&it.begun));
        // A refusal takes no time, so an unavailable side would seem fast.
        let late =
            late.filter(|it| !matches!(&it.outcome, Outcome::Failed(error) if error.contains("refused")));
        let seconds = Sample(late.map(|it| it.ended.saturating_sub(it.begun).as_secs_f64()).collect());
        let handover = marks.next().map(|at| {
            let failed = |it: &&Request| it.begun >= at && matches!(it.outcome, Outcome::Failed(_));
            (at.saturating_sub(began).as_secs_f64(), writes().filter(failed).count() as f64)
        });
        Self {
            // Without any write, the median is NaN, which JSON cannot store.
            median_write: seconds.median().min(lasts.as_secs_f64()),
            leases_lost: report.leases.iter().map(LeaseSummary::changes).sum::<usize>() as f64,
            restarted: restarted as f64,
            handover,
        }
    }
}
