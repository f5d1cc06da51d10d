//! Records the events of all clients on one clock.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

use super::failure::{Effect, Failure};
use crate::model::{
    Attempt, Change, History, LeaseView, Moment, Operation, Outcome, Request, Stalls, Work, WriteResult,
};
use crate::report::Mark;

/// The events recorded so far.
#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) requests: Vec<Request>,
    pub(crate) attempts: Vec<Attempt>,
    pub(crate) history: History,
    pub(crate) leases: BTreeMap<String, Vec<LeaseView>>,
    /// Injected offsets of the lease holders' clocks, in seconds.
    pub(crate) clock_jumps: Vec<i32>,
    /// The probe objects of each controller, by lease name.
    pub(crate) work: BTreeMap<String, Work>,
    pub(crate) stalls: Stalls,
    /// The start and end of each write that failed with an etcd error.
    pub(crate) aborted_by_etcd: Vec<(Moment, Moment)>,
    pub(crate) marks: Vec<Mark>,
    pub(crate) examples: BTreeMap<String, String>,
    pub(crate) not_sent: u64,
    pub(crate) reconnects: u64,
}

#[derive(Default)]
pub(crate) struct Recorder {
    began: OnceLock<(Instant, Duration)>,
    records: Mutex<Records>,
}

impl Recorder {
    /// Starts the clock. Until then, [`Self::now`] is zero.
    pub(crate) fn begin(&self) {
        let unix_time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.began.get_or_init(|| (Instant::now(), unix_time));
    }

    pub(crate) fn now(&self) -> Moment {
        self.began.get().map_or(Moment::ZERO, |(began, _)| began.elapsed())
    }

    /// Returns the start of the run as Unix time.
    pub(crate) fn began(&self) -> Duration {
        self.began.get().map_or(Duration::ZERO, |(_, unix_time)| *unix_time)
    }

    pub(crate) fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a request that started at `begun` and has just finished.
    pub(crate) fn request(&self, operation: Operation, begun: Moment, outcome: Result<(), &Failure>) {
        let ended = self.now();
        let mut records = self.records();
        let outcome = match outcome {
            Ok(()) => Outcome::Succeeded,
            Err(failure) => {
                let example = || failure.message.chars().take(300).collect();
                records.examples.entry(failure.kind.clone()).or_insert_with(example);
                if operation.is_write() && failure.is_etcd_error() {
                    records.aborted_by_etcd.push((begun, ended));
                }
                match failure.effect {
                    Effect::Retry(_) => Outcome::Retryable(failure.kind.clone()),
                    Effect::NotApplied | Effect::Unknown => Outcome::Failed(failure.kind.clone()),
                }
            }
        };
        records.requests.push(Request { operation, begun, ended, outcome });
    }

    /// Records that a read or list is about to be sent. Returns its start time.
    pub(crate) fn read_begins(&self) -> Moment {
        let (mut records, at) = self.records_now();
        records.history.read_begun(at);
        at
    }

    /// Calls `notify` with the history and the current time, to record the result of a read or
    /// list.
    pub(crate) fn read_ends(&self, notify: impl FnOnce(&mut History, Moment)) {
        let (mut records, at) = self.records_now();
        notify(&mut records.history, at);
    }

    /// Records that a change is about to be sent. Returns its start time.
    pub(crate) fn change_begins(&self, change: Change) -> Moment {
        let (mut records, at) = self.records_now();
        records.history.write_begun(change, at);
        at
    }

    /// Records the result of the change that started at `begun`.
    pub(crate) fn change_ends(&self, change: Change, begun: Moment, result: WriteResult) {
        let (mut records, ended) = self.records_now();
        records.history.write_ended(change, result, ended);
        records.attempts.push(Attempt { change, begun, ended, result });
    }

    /// Reads the clock while holding the lock, so that events are recorded in time order.
    fn records_now(&self) -> (MutexGuard<'_, Records>, Moment) {
        let records = self.records();
        (records, self.now())
    }

    pub(crate) fn mark(&self, text: &str) {
        let at = crate::model::rounded(self.now());
        self.records().marks.push(Mark { at, text: text.to_owned() });
    }
}
