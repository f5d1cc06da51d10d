//! The report of a run, as text, JSON or a plot.

#[cfg(feature = "plots")]
mod plot;
mod text;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::model::{
    Gap, LeaseSummary, Operation, OperationSummary, ReadSummary, Request, Second, Stalls, WatchSummary,
    WorkSummary, WriteSummary,
};

/// The settings that a reader needs to interpret the results.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadSummary {
    /// The server addresses.
    pub servers: Vec<String>,
    /// Clients that reuse their connection.
    pub clients: usize,
    /// Clients with a new connection for each request.
    pub fresh_clients: usize,
    /// The target rate, in requests per second.
    pub rate: f64,
    /// The number of watches.
    pub watches: usize,
}

/// A labeled point in time, such as an injected fault.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Mark {
    /// Seconds since the start of the run.
    pub at: f64,
    /// The label.
    pub text: String,
}

/// The results of one run.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The load that was generated.
    pub load: LoadSummary,
    /// The start of the run, in seconds of Unix time.
    pub began: u64,
    /// How long it lasted, in seconds.
    pub seconds: f64,
    /// Statistics for each kind of request.
    pub operations: BTreeMap<Operation, OperationSummary>,
    /// The longest time in which no read and no list succeeded.
    pub longest_read_gap: Gap,
    /// The longest time in which no write and no deletion succeeded.
    pub longest_write_gap: Gap,
    /// The longest time that a write or delete took to fail, in seconds. Seven seconds means that
    /// etcd dropped the write and timed it out.
    pub slowest_failed_write: f64,
    /// The consistency of reads.
    pub reads: ReadSummary,
    /// The durability of writes.
    pub writes: WriteSummary,
    /// The completeness of watches.
    pub watches: WatchSummary,
    /// Leader leases.
    pub leases: Vec<LeaseSummary>,
    /// The responsiveness of the lease holders.
    pub work: Vec<WorkSummary>,
    /// Requests that were skipped because their client was more than a second behind schedule.
    pub not_sent: u64,
    /// Reused connections that closed between two requests. These are not failures.
    pub reconnects: u64,
    /// Stalls of the machine that ran the clients.
    pub stalls: Stalls,
    /// Failed writes and deletes that a stall can explain. See [`Stalls::explained_failures`].
    pub failed_in_stalls: u64,
    /// The marks, in order.
    pub marks: Vec<Mark>,
    /// The message of the first failure of each kind.
    pub examples: BTreeMap<String, String>,
    /// One entry per second.
    pub timeline: Vec<Second>,
    /// Every request, for statistics about a part of the run.
    #[serde(skip)]
    pub requests: Vec<Request>,
    /// Warnings, such as a failed cleanup.
    pub notes: Vec<String>,
}

impl Report {
    /// Returns the number of failed reads and lists.
    pub fn failed_reads(&self) -> u64 {
        self.sum(Operation::is_read, OperationSummary::failures)
    }

    /// Returns the number of failed writes and deletes.
    pub fn failed_writes(&self) -> u64 {
        self.sum(Operation::is_write, OperationSummary::failures)
    }

    /// Returns the number of failed attempts to start a watch.
    ///
    /// A refused connection counts, because a terminating API server must leave its Service first.
    pub fn failed_watches(&self) -> u64 {
        self.sum(|operation| operation == Operation::Watch, OperationSummary::failures)
    }

    /// Returns the number of failed requests of any kind.
    pub fn failed(&self) -> u64 {
        self.sum(|_| true, OperationSummary::failures)
    }

    /// Returns the number of responses that asked the client to retry.
    pub fn retryable(&self) -> u64 {
        self.sum(|_| true, OperationSummary::retries)
    }

    /// Returns the number of successful requests.
    pub fn succeeded(&self) -> u64 {
        self.sum(|_| true, |it| it.succeeded)
    }

    /// Returns the requests per second that were sent, including retries and excluding watches.
    pub fn achieved_rate(&self) -> f64 {
        let sent = |it: &OperationSummary| it.succeeded + it.failures() + it.retries();
        let requests = self.sum(|operation| operation.is_read() || operation.is_write(), sent);
        if self.seconds > 0.0 { requests as f64 / self.seconds } else { 0.0 }
    }

    /// Returns the number of broken watch streams.
    pub fn watch_breaks(&self) -> u64 {
        self.watches.breaks.values().sum()
    }

    /// The longest time in which a controller's lease was not renewed, in seconds.
    pub fn longest_controller_pause(&self) -> f64 {
        self.leases.iter().map(|lease| lease.longest_pause).fold(0.0, f64::max)
    }

    /// Returns the longest controller pause after subtracting stalls, in seconds.
    pub fn longest_controller_pause_without_stalls(&self) -> f64 {
        self.leases.iter().map(|lease| lease.longest_pause_without_stalls).fold(0.0, f64::max)
    }

    /// Returns the longest time that a controller took to process a probe object, in seconds.
    pub fn longest_wait_for_controllers(&self) -> f64 {
        self.work.iter().map(|work| work.longest_wait).fold(0.0, f64::max)
    }

    /// Returns the longest wait for a controller after subtracting stalls, in seconds.
    pub fn longest_wait_for_controllers_without_stalls(&self) -> f64 {
        self.work.iter().map(|work| work.longest_wait_without_stalls).fold(0.0, f64::max)
    }

    /// Returns the [violations](Self::violations) and the [reason](Self::invalid_reason) why the
    /// run is invalid, if any. Tests assert that this is empty before they check any other result.
    pub fn problems(&self) -> Vec<String> {
        self.violations().into_iter().chain(self.invalid_reason()).collect()
    }

    /// Returns why the run proves nothing, if the machine stalled for too much of it.
    pub fn invalid_reason(&self) -> Option<String> {
        self.stalls.invalid_reason(Duration::try_from_secs_f64(self.seconds).unwrap_or_default())
    }

    /// Returns the consistency violations, which no fault may cause: lost writes, non-linearizable
    /// reads, missed or duplicate events, and concurrent leaders.
    pub fn violations(&self) -> Vec<String> {
        let watches = &self.watches;
        let mut violations = Vec::new();
        for (what, found) in [
            ("lost acknowledged write", &self.writes.lost),
            ("rejected write that was applied", &self.writes.rejected_but_applied),
            ("stale read", &self.reads.stale),
            ("non-monotonic read", &self.reads.non_monotonic),
            ("read of an unwritten value", &self.reads.never_written),
            ("missed event", &watches.missed),
            ("duplicate event", &watches.duplicate),
            ("event out of order", &watches.out_of_order),
            ("unexpected event", &watches.unexpected),
        ] {
            violations.extend(found.iter().map(|found| format!("{what}: {found}")));
        }

        if watches.behind > 0 {
            violations.push(format!("{} watches did not reach the last event", watches.behind));
        }
        for lease in &self.leases {
            violations.extend(
                lease.two_leaders.iter().map(|found| format!("two leaders of {}: {found}", lease.name)),
            );
        }
        violations
    }

    /// Failed writes that stalls can explain, at most one per client.
    pub fn excused_writes(&self) -> u64 {
        self.failed_in_stalls.min((self.load.clients + self.load.fresh_clients) as u64)
    }

    fn sum(&self, of: impl Fn(Operation) -> bool, count: impl Fn(&OperationSummary) -> u64) -> u64 {
        self.operations
            .iter()
            .filter(|(operation, _)| of(**operation))
            .map(|(_, summary)| count(summary))
            .sum()
    }

    /// Renders the report as JSON.
    pub fn json(&self) -> String {
        // Serialization cannot fail, because all map keys are strings.
        serde_json::to_string_pretty(self).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
