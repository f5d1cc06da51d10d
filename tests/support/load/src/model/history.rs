//! An online linearizability checker for reads and writes.

mod register;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use self::register::{Register, Verdict};
use super::{Change, Moment, Step, WriteResult};

/// The outcome of all writes.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WriteSummary {
    /// Changes that were acknowledged.
    pub acknowledged: u64,
    /// Changes with an unknown outcome.
    pub ambiguous: u64,
    /// Changes with an unknown outcome that a read later showed.
    pub ambiguous_but_applied: u64,
    /// Acknowledged changes that are missing from the final read-back.
    pub lost: Vec<String>,
    /// Rejected changes that a read showed anyway.
    pub rejected_but_applied: Vec<String>,
}

/// The outcome of all reads. Each object in a list counts as one read.
///
/// Each kind of violation is reported once per object.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReadSummary {
    /// The number of reads that were checked.
    pub compared: u64,
    /// Reads that are older than a write acknowledged before they started.
    pub stale: Vec<String>,
    /// Reads that are older than another read that finished before they started.
    pub non_monotonic: Vec<String>,
    /// Reads of a value that no client had started to write.
    pub never_written: Vec<String>,
}

/// Checks the reads and writes of many objects. Callers must record events in time order.
///
/// Linearizability is local: a history is linearizable if the history of each object is (Herlihy
/// and Wing, 1990). Objects are therefore checked separately, and a list counts as one read of each
/// object. The checker does not verify that a list is a consistent snapshot.
///
/// Record only reads that promise linearizability. A GET without `resourceVersion` is a quorum read
/// from etcd. A list without `resourceVersion` comes from etcd or, since 1.31, from a cache that
/// has caught up with etcd's revision (KEP-2340). Watches and reads at a given revision may be
/// older.
///
/// # Rules
///
/// The general problem is NP-complete, but this workload is restricted. Each object has one writer,
/// which writes sequentially and never repeats a value. The writer abandons the object after a
/// delete or an ambiguous write. So the order of writes is known, and each read maps to one write.
/// An object is then linearizable if and only if:
///
/// 1. No read shows a write that was rejected, or that started after the read finished.
/// 2. No read is older than a write that was acknowledged before the read started.
/// 3. No read is older than another read that finished before it started.
///
/// The rules are necessary, because each forbids an operation that takes effect outside its
/// interval. To see that they are sufficient, put all acknowledged or observed writes in the
/// writer's order. After each write, put the reads that show it, ordered by start time. Each read
/// now shows the preceding write. The order also respects real time: for two writes because the
/// writer is sequential, for a write before a read by rule 2, for two reads by rule 3, and for a
/// read before a write by rule 1.
///
/// An ambiguous write never finishes, so it may take effect at any time after its start. If no read
/// shows it, it is left out. "Not found" is the only value with two sources: the state before the
/// creation, and the deletion. It counts as the former if rules 2 and 3 allow that, which
/// constrains other reads the least.
///
/// # Memory
///
/// Each rule compares a read only with earlier events, so a read is checked when it finishes. Once
/// a write was acknowledged before all in-flight reads started, older writes are discarded. Deleted
/// objects are discarded in the same way. Memory grows with live objects and failed writes, not
/// with the number of requests.
#[derive(Debug, Default)]
pub struct History {
    registers: BTreeMap<u64, Register>,
    /// The number of in-flight reads by start time.
    reading: BTreeMap<Moment, usize>,
    /// The highest object number written so far. An unknown object below it has been deleted.
    newest: u64,
    reported: BTreeSet<(u64, Fault)>,
    writes: WriteSummary,
    reads: ReadSummary,
}

/// A kind of violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Lost,
    RejectedButApplied,
    Stale,
    NonMonotonic,
    NeverWritten,
}

impl History {
    /// Records that a write is about to be sent.
    pub fn write_begun(&mut self, change: Change, at: Moment) {
        if !self.registers.contains_key(&change.object) {
            self.forget(at);
            self.newest = self.newest.max(change.object);
        }
        self.registers.entry(change.object).or_default().begin(change.step);
    }

    /// Records the result of the object's most recent write.
    pub fn write_ended(&mut self, change: Change, result: WriteResult, at: Moment) {
        let shown = self.registers.get_mut(&change.object).is_some_and(|it| it.end(change.step, result, at));
        match result {
            WriteResult::Acknowledged(_) => self.writes.acknowledged += 1,
            WriteResult::Ambiguous => {
                self.writes.ambiguous += 1;
                self.writes.ambiguous_but_applied += u64::from(shown);
            }
            WriteResult::Rejected if shown => {
                self.report(change.object, Fault::RejectedButApplied, change.to_string());
            }
            WriteResult::Rejected => {}
        }
        let horizon = self.horizon(at);
        if let Some(register) = self.registers.get_mut(&change.object) {
            register.forget_before(horizon);
        }
    }

    /// Records that a read or list is about to be sent. One of the next five methods must follow.
    pub fn read_begun(&mut self, at: Moment) {
        *self.reading.entry(at).or_default() += 1;
    }

    /// Records that the read started at `begun` failed.
    pub fn read_failed(&mut self, begun: Moment) {
        self.finish_read(begun);
    }

    /// Checks the sequence number that a read returned. `None` means not found.
    pub fn read_ended(&mut self, object: u64, found: Option<u32>, begun: Moment, at: Moment) {
        self.check(object, found, begun, at, false);
        self.finish_read(begun);
    }

    /// Checks the result of a list of all objects.
    pub fn list_ended(&mut self, found: &BTreeMap<u64, u32>, begun: Moment, at: Moment) {
        self.check_all(found, begun, at, false);
        self.finish_read(begun);
    }

    /// Checks the final list, which starts after all writes have finished.
    pub fn read_back(&mut self, found: &BTreeMap<u64, u32>, begun: Moment, at: Moment) {
        self.check_all(found, begun, at, true);
        self.finish_read(begun);
    }

    /// Records a response that is not one of the run's objects. `what` describes it.
    pub fn read_unexpected(&mut self, what: String, begun: Moment) {
        self.reads.compared += 1;
        self.reads.never_written.push(what);
        self.finish_read(begun);
    }

    /// Returns the results.
    pub fn into_summaries(self) -> (WriteSummary, ReadSummary) {
        (self.writes, self.reads)
    }

    fn check_all(&mut self, found: &BTreeMap<u64, u32>, begun: Moment, at: Moment, is_last: bool) {
        let gone: Vec<u64> =
            self.registers.keys().filter(|object| !found.contains_key(object)).copied().collect();
        for object in gone {
            self.check(object, None, begun, at, is_last);
        }
        for (object, sequence) in found {
            self.check(*object, Some(*sequence), begun, at, is_last);
        }
    }

    fn check(&mut self, object: u64, found: Option<u32>, begun: Moment, at: Moment, is_last: bool) {
        self.reads.compared += 1;
        let verdict = match self.registers.get_mut(&object) {
            Some(register) => register.read(found, begun, at),
            None if found.is_none() => return,
            None if object <= self.newest => Verdict::OlderThanAcknowledged(Step::Deleted),
            None => Verdict::NeverWritten,
        };

        let shown = found.map_or("nothing".to_owned(), |sequence| format!("sequence {sequence}"));
        let (fault, text) = match verdict {
            Verdict::Valid { ambiguous_but_applied } => {
                self.writes.ambiguous_but_applied += u64::from(ambiguous_but_applied);
                return;
            }
            Verdict::Rejected(step) => (Fault::RejectedButApplied, Change { object, step }.to_string()),
            Verdict::OlderThanAcknowledged(step) if is_last => {
                (Fault::Lost, format!("{}: found {shown}", Change { object, step }))
            }
            Verdict::OlderThanAcknowledged(step) => {
                (Fault::Stale, format!("{}: acknowledged, then {shown} read", Change { object, step }))
            }
            Verdict::OlderThanRead(step) => {
                (Fault::NonMonotonic, format!("{}: read, then {shown}", Change { object, step }))
            }
            Verdict::NeverWritten => (Fault::NeverWritten, format!("object {object}: {shown}")),
        };
        self.report(object, fault, text);
    }

    /// Reports a violation once per object, because a lost value is missing from every later read.
    fn report(&mut self, object: u64, fault: Fault, text: String) {
        if !self.reported.insert((object, fault)) {
            return;
        }
        match fault {
            Fault::Lost => &mut self.writes.lost,
            Fault::RejectedButApplied => &mut self.writes.rejected_but_applied,
            Fault::Stale => &mut self.reads.stale,
            Fault::NonMonotonic => &mut self.reads.non_monotonic,
            Fault::NeverWritten => &mut self.reads.never_written,
        }
        .push(text);
    }

    fn finish_read(&mut self, begun: Moment) {
        if let Some(count) = self.reading.get_mut(&begun) {
            *count -= 1;
            if *count == 0 {
                self.reading.remove(&begun);
            }
        }
    }

    /// Returns the earliest time at which an unfinished read can have started.
    fn horizon(&self, now: Moment) -> Moment {
        self.reading.keys().next().copied().unwrap_or(now)
    }

    fn forget(&mut self, now: Moment) {
        let horizon = self.horizon(now);
        self.registers.retain(|_, register| {
            register.forget_before(horizon);
            !register.is_deleted()
        });
    }
}

#[cfg(test)]
mod tests;
