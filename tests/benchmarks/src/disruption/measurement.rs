//! The numbers that are published for one measurement.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use test_load::Report;

use super::slowness::Slowness;

/// A name, the number of decimals and the value.
pub(super) type Measure = (&'static str, usize, fn(&Measurement) -> f64);

/// The effect of one change on clients and controllers.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Measurement {
    pub(crate) failed_reads: f64,
    pub(crate) failed_writes: f64,
    pub(crate) retryable: f64,
    /// The longest times without a successful read and without a successful write, in seconds.
    pub(crate) read_gap: f64,
    pub(crate) write_gap: f64,
    pub(crate) watch_breaks: f64,
    /// The most watch breaks within one second.
    pub(crate) max_watch_breaks_per_second: f64,
    /// Watches that could not resume and had to list again.
    pub(crate) relists: f64,
    pub(crate) missed_events: f64,
    pub(crate) lost_writes: f64,
    /// The longest time without a lease renewal, in seconds.
    pub(crate) controller_pause: f64,
    /// The longest time until a controller processed a new object, in seconds.
    pub(crate) controller_wait: f64,
    /// Seconds until the control plane was healthy again.
    pub(crate) healthy_after: f64,
    pub(crate) succeeded: f64,
    /// Requests per second that were actually sent.
    pub(crate) rate: f64,
    /// Requests that were skipped because their client was more than a second behind schedule.
    pub(crate) not_sent: f64,
    /// The number of etcd elections.
    pub(crate) elections: f64,
    /// The machine's CPU use during the change, in percent.
    pub(crate) busy: f64,
    /// Failed requests by operation and error.
    pub(crate) failures: BTreeMap<String, u64>,
    /// Consistency violations, and reasons why the run is invalid.
    pub(crate) problems: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) slowness: Option<Slowness>,
    /// Seconds until the Pod of a failed API server was unready or deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) left_service: Option<f64>,
    /// Successful writes per second, without a limit on the rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) peak_writes: Option<f64>,
    /// Health requests per second to the API servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) health_requests: Option<f64>,
    /// Connections per second that the Pods opened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) new_connections: Option<f64>,
}

impl Measurement {
    /// Extracts the numbers from a load report.
    pub(crate) fn new(report: &Report, healthy_after: f64, elections: u64, busy: f64) -> Self {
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
            read_gap: report.longest_read_gap.seconds,
            write_gap: report.longest_write_gap.seconds,
            watch_breaks: report.watch_breaks() as f64,
            max_watch_breaks_per_second: report.watches.most_breaks_in_one_second as f64,
            relists: report.watches.relists as f64,
            missed_events: report.watches.missed.len() as f64,
            lost_writes: report.writes.lost.len() as f64,
            controller_pause: report.longest_controller_pause(),
            controller_wait: report.longest_wait_for_controllers(),
            healthy_after,
            succeeded: report.succeeded() as f64,
            rate: report.achieved_rate(),
            not_sent: report.not_sent as f64,
            elections: elections as f64,
            busy,
            problems: report.problems(),
            slowness: None,
            left_service: None,
            peak_writes: None,
            health_requests: None,
            new_connections: None,
        }
    }
}

impl fmt::Display for Measurement {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "failed {} reads, {} writes; {} retryable; read gap {:.1} s, write gap {:.1} s; {} watch breaks, \
             at most {} in one second, {} relists; missed {}, lost {}; lease pause {:.1} s, controller wait \
             {:.1} s; healthy after {:.1} s; {} succeeded, {:.0} sent per second, {} not sent; {} etcd \
             elections; {:.0}% CPU",
            self.failed_reads,
            self.failed_writes,
            self.retryable,
            self.read_gap,
            self.write_gap,
            self.watch_breaks,
            self.max_watch_breaks_per_second,
            self.relists,
            self.missed_events,
            self.lost_writes,
            self.controller_pause,
            self.controller_wait,
            self.healthy_after,
            self.succeeded,
            self.rate,
            self.not_sent,
            self.elections,
            self.busy
        )?;

        self.slowness.iter().try_for_each(|slowness| write!(formatter, "; {slowness:.3?}"))?;
        self.failures.iter().try_for_each(|(kind, count)| write!(formatter, "; {count} {kind}"))?;
        self.problems.iter().take(3).try_for_each(|problem| write!(formatter, "; PROBLEM: {problem}"))
    }
}
