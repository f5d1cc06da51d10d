//! Request statistics: counts by kind and by second, latencies, and the longest gap between
//! successes.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Moment, Stalls, rounded};

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    /// GET of one object.
    Read,
    /// GET of a collection.
    List,
    /// POST or PUT.
    Write,
    /// DELETE of one object.
    Delete,
    /// The start of a watch. Broken streams are counted in the watch summary.
    Watch,
}

impl Operation {
    /// All operations, in report order.
    pub const ALL: [Self; 5] = [Self::Read, Self::List, Self::Write, Self::Delete, Self::Watch];

    /// Returns the name used in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
            Self::Delete => "delete",
            Self::Watch => "watch",
        }
    }

    /// Returns whether this is a write or a delete, which needs the etcd leader.
    pub fn is_write(self) -> bool {
        matches!(self, Self::Write | Self::Delete)
    }

    /// Returns whether this is a read or a list.
    pub fn is_read(self) -> bool {
        matches!(self, Self::Read | Self::List)
    }
}

/// How a request ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The request succeeded.
    Succeeded,
    /// The server did not process the request and asked for a retry: GOAWAY, 429 with Retry-After,
    /// or 503 with Retry-After from a server that is shutting down.
    Retryable(String),
    /// The request failed. The string is the kind of failure.
    Failed(String),
}

/// One request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The kind of request.
    pub operation: Operation,
    /// When it started, including the time to connect.
    pub begun: Moment,
    /// When it finished.
    pub ended: Moment,
    /// How it ended.
    pub outcome: Outcome,
}

/// Statistics for one kind of request.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OperationSummary {
    /// The number of successes.
    pub succeeded: u64,
    /// The number of failures, by kind.
    pub failed: BTreeMap<String, u64>,
    /// The number of retryable responses, by kind.
    pub retryable: BTreeMap<String, u64>,
    /// Median, 99th percentile and maximum of the successes, in seconds.
    pub latency: [f64; 3],
}

impl OperationSummary {
    /// Returns the total number of failures.
    pub fn failures(&self) -> u64 {
        self.failed.values().sum()
    }

    /// Returns the total number of retryable responses.
    pub fn retries(&self) -> u64 {
        self.retryable.values().sum()
    }
}

/// Counts all requests of one operation.
pub fn summarize(requests: &[Request], operation: Operation) -> OperationSummary {
    let mut summary = OperationSummary::default();
    let mut latencies = Vec::new();
    for request in requests.iter().filter(|request| request.operation == operation) {
        match &request.outcome {
            Outcome::Succeeded => {
                summary.succeeded += 1;
                latencies.push(request.ended.saturating_sub(request.begun));
            }
            Outcome::Retryable(kind) => *summary.retryable.entry(kind.clone()).or_default() += 1,
            Outcome::Failed(kind) => *summary.failed.entry(kind.clone()).or_default() += 1,
        }
    }
    latencies.sort_unstable();
    if let Some(last) = latencies.len().checked_sub(1) {
        summary.latency = [last / 2, last * 99 / 100, last].map(|index| rounded(latencies[index]));
    }
    summary
}

/// A period without a successful request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Gap {
    /// When it began, in seconds.
    pub from: f64,
    /// How long it was, in seconds.
    pub seconds: f64,
    /// The longest gap after subtracting stalls, in seconds. This may be a different gap.
    pub without_stalls: f64,
}

/// Returns the longest time between two successes of the selected operations.
///
/// The start of the run and `end` count as successes, so an outage that lasts until the end is a
/// gap.
pub fn gap(requests: &[Request], end: Moment, stalls: &Stalls, of: impl Fn(Operation) -> bool) -> Gap {
    let counts = |request: &&Request| request.outcome == Outcome::Succeeded && of(request.operation);
    let mut successes: Vec<Moment> =
        requests.iter().filter(counts).map(|request| request.ended).filter(|ended| *ended < end).collect();
    successes.push(end);
    successes.sort_unstable();
    let mut longest = Gap::default();
    let mut before = Moment::ZERO;
    for success in successes {
        let seconds = rounded(success.saturating_sub(before));
        if seconds > longest.seconds {
            (longest.from, longest.seconds) = (rounded(before), seconds);
        }
        let without = rounded(stalls.adjusted(before, success));
        longest.without_stalls = longest.without_stalls.max(without);
        before = success;
    }
    longest
}

/// Returns the longest time that one of the selected operations took to fail, in seconds.
///
/// Stalls are not subtracted, because etcd's seven-second request timeout includes them too.
pub fn slowest_failure(requests: &[Request], of: impl Fn(Operation) -> bool) -> f64 {
    let failed = |request: &&Request| matches!(request.outcome, Outcome::Failed(_)) && of(request.operation);
    let took = |request: &Request| rounded(request.ended.saturating_sub(request.begun));
    requests.iter().filter(failed).map(took).fold(0.0, f64::max)
}

/// The requests that finished within one second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Second {
    /// Reads and lists that succeeded.
    pub reads: u32,
    /// Writes and deletes that succeeded.
    pub writes: u32,
    /// Failed requests by kind, including watches that could not start.
    pub failed: BTreeMap<String, u32>,
    /// Retryable responses.
    pub retryable: u32,
    /// Watches that broke.
    pub watch_breaks: u32,
}

/// Returns one entry for each second until `end`. The last entry may cover less than a second.
pub fn seconds(requests: &[Request], watch_breaks: &[Moment], end: Moment) -> Vec<Second> {
    let mut seconds = vec![Second::default(); (end.as_secs_f64().ceil() as usize).max(1)];
    let last = seconds.len() - 1;
    let index = |moment: Moment| (moment.as_secs() as usize).min(last);
    for request in requests {
        let second = &mut seconds[index(request.ended)];
        match &request.outcome {
            Outcome::Succeeded if request.operation.is_write() => second.writes += 1,
            Outcome::Succeeded if request.operation.is_read() => second.reads += 1,
            // Starting a watch returns no data.
            Outcome::Succeeded => {}
            Outcome::Retryable(_) => second.retryable += 1,
            Outcome::Failed(kind) => *second.failed.entry(kind.clone()).or_default() += 1,
        }
    }
    for moment in watch_breaks {
        seconds[index(*moment)].watch_breaks += 1;
    }
    seconds
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    fn request(operation: Operation, ended: u64, outcome: Outcome) -> Request {
        Request { operation, begun: Duration::ZERO, ended: Duration::from_millis(ended), outcome }
    }

    #[test]
    fn an_outage_at_the_end_is_a_gap() {
        let requests = [request(Operation::Read, 1_000, Outcome::Succeeded)];
        let (end, none) = (Duration::from_secs(9), Stalls::default());
        let found = gap(&requests, end, &none, Operation::is_read);
        assert_eq!(found, Gap { from: 1.0, seconds: 8.0, without_stalls: 8.0 });
        let found = gap(&requests, end, &none, Operation::is_write);
        assert_eq!(found, Gap { from: 0.0, seconds: 9.0, without_stalls: 9.0 });
    }

    #[test]
    fn a_stall_does_not_hide_another_gap() {
        let requests = [3, 7].map(|second| request(Operation::Write, second * 1_000, Outcome::Succeeded));
        let mut stalls = Stalls::default();
        stalls.record(Duration::from_secs(4), Duration::from_secs(6));
        let found = gap(&requests, Duration::from_secs(7), &stalls, Operation::is_write);
        assert_eq!(found, Gap { from: 3.0, seconds: 4.0, without_stalls: 3.0 });
    }

    #[test]
    fn fast_failures_do_not_hide_a_slow_one() {
        let failed = || Outcome::Failed("HTTP 500".to_owned());
        let requests = [
            request(Operation::Write, 20, failed()),
            request(Operation::Delete, 7_002, failed()),
            request(Operation::Write, 9_000, Outcome::Succeeded),
            request(Operation::Write, 9_000, Outcome::Retryable("GOAWAY".to_owned())),
            request(Operation::Read, 8_000, failed()),
        ];
        let slowest =
            |requests: &[Request]| Duration::from_secs_f64(slowest_failure(requests, Operation::is_write));
        assert_eq!(slowest(&requests), Duration::from_millis(7_002));
        assert_eq!(slowest(&requests[2..]), Duration::ZERO);
    }

    proptest! {
        #[test]
        fn every_request_is_counted_once(
            ends in prop::collection::vec((0..Operation::ALL.len(), 0_u64..9_999, 0_u8..3), 0..200),
        ) {
            let outcome = |kind| match kind {
                0 => Outcome::Succeeded,
                1 => Outcome::Retryable("GOAWAY".to_owned()),
                _ => Outcome::Failed("refused".to_owned()),
            };
            let requests: Vec<_> = ends
                .iter()
                .map(|(operation, ended, kind)| request(Operation::ALL[*operation], *ended, outcome(*kind)))
                .collect();
            let summaries = Operation::ALL.map(|operation| summarize(&requests, operation));
            let total: u64 = summaries.iter().map(|it| it.succeeded + it.failures() + it.retries()).sum();
            prop_assert_eq!(total, requests.len() as u64);
            let seconds = seconds(&requests, &[], Duration::from_secs(10));
            let failed: u64 = seconds.iter().flat_map(|second| second.failed.values()).map(|it| u64::from(*it)).sum();
            prop_assert_eq!(failed, summaries.iter().map(OperationSummary::failures).sum::<u64>());
            let retries: u64 = seconds.iter().map(|it| u64::from(it.retryable)).sum();
            prop_assert_eq!(retries, summaries.iter().map(OperationSummary::retries).sum::<u64>());
            let succeeded: u64 = seconds.iter().map(|it| u64::from(it.reads) + u64::from(it.writes)).sum();
            let [but_watches @ .., _] = &summaries;
            prop_assert_eq!(succeeded, but_watches.iter().map(|it| it.succeeded).sum::<u64>());
        }

        #[test]
        fn no_success_lies_inside_the_longest_gap(ends in prop::collection::vec(0_u64..9_999, 0..50)) {
            let requests: Vec<_> =
                ends.iter().map(|ended| request(Operation::Write, *ended, Outcome::Succeeded)).collect();
            let found = gap(&requests, Duration::from_secs(10), &Stalls::default(), Operation::is_write);
            for ended in &ends {
                let at = *ended as f64 / 1000.0;
                prop_assert!(at <= found.from + 1e-9 || at >= found.from + found.seconds - 1e-9);
            }
        }
    }
}
