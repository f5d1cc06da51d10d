//! One measurement: the numbers of a report that go into the table.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use test_load::Report;

/// What clients noticed of one change.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Measured {
    pub(crate) failed_reads: f64,
    pub(crate) failed_writes: f64,
    pub(crate) retryable: f64,
    /// Seconds without a successful read, and without a successful write.
    pub(crate) gap_of_reads: f64,
    pub(crate) gap_of_writes: f64,
    pub(crate) watch_breaks: f64,
    /// Of them, the most within one second.
    pub(crate) watch_breaks_at_once: f64,
    /// Watches that could not go on where they were, and listed.
    pub(crate) relists: f64,
    pub(crate) missed_events: f64,
    pub(crate) lost_writes: f64,
    /// Seconds.
    pub(crate) controller_pause: f64,
    /// Seconds until they did what they were asked to.
    pub(crate) wait_for_controllers: f64,
    /// Seconds until all was whole again.
    pub(crate) whole_after: f64,
    pub(crate) succeeded: f64,
    /// Requests per second that were really sent.
    pub(crate) rate: f64,
    /// What was due more than a second before its client had the answer to something else.
    pub(crate) not_sent: f64,
    /// How often etcd elected a leader.
    pub(crate) elections: f64,
    /// Percent of the time in which the machine's processors worked, until all was whole.
    pub(crate) busy: f64,
    /// How requests failed.
    pub(crate) failures: BTreeMap<String, u64>,
    /// What must never happen, and did.
    pub(crate) problems: Vec<String>,
}

impl Measured {
    /// Takes it from the report.
    pub(crate) fn new(report: &Report, whole_after: f64, elections: u64, busy: f64) -> Self {
        let mut failures = BTreeMap::new();
        for (operation, summary) in &report.operations {
            for (kind, count) in &summary.failed {
                *failures.entry(format!("{} {kind}", operation.name())).or_default() += count;
            }
        }
        Self {
            failures,
            failed_reads: report.failed_reads() as f64,
            failed_writes: report.failed_writes() as f64,
            retryable: report.retryable() as f64,
            gap_of_reads: report.longest_read_gap.seconds,
            gap_of_writes: report.longest_write_gap.seconds,
            watch_breaks: report.watch_breaks() as f64,
            watch_breaks_at_once: report.watches.most_breaks_in_one_second as f64,
            relists: report.watches.relists as f64,
            missed_events: report.watches.missed.len() as f64,
            lost_writes: report.writes.lost.len() as f64,
            controller_pause: report.longest_controller_pause(),
            wait_for_controllers: report.longest_wait_for_controllers(),
            whole_after,
            succeeded: report.succeeded() as f64,
            rate: report.achieved_rate(),
            not_sent: report.not_sent as f64,
            elections: elections as f64,
            busy,
            problems: report.problems(),
        }
    }
}

impl fmt::Display for Measured {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "failed {} reads, {} writes; told to retry {}; gaps {:.1} s reads, {:.1} s writes; {} watch breaks, at \
             most {} in one second, {} relists; missed {}, lost {}; controllers paused {:.1} s, waited for {:.1} s; whole after {:.1} s; \
             {} succeeded, {:.0} \
             sent per second, {} not sent; {} elections of etcd; {:.0} % busy",
            self.failed_reads,
            self.failed_writes,
            self.retryable,
            self.gap_of_reads,
            self.gap_of_writes,
            self.watch_breaks,
            self.watch_breaks_at_once,
            self.relists,
            self.missed_events,
            self.lost_writes,
            self.controller_pause,
            self.wait_for_controllers,
            self.whole_after,
            self.succeeded,
            self.rate,
            self.not_sent,
            self.elections,
            self.busy
        )?;
        self.failures.iter().try_for_each(|(kind, count)| write!(formatter, "; {count} {kind}"))?;
        self.problems.iter().take(3).try_for_each(|broken| write!(formatter, "; BROKEN: {broken}"))
    }
}
