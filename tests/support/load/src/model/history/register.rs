//! The writes to one object, and the values that a read may return. `History` explains the rules.

use std::collections::VecDeque;

use crate::model::{Moment, Step, WriteResult};

/// The result of checking one read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The read is valid. It may be the first evidence that an ambiguous write was applied.
    Valid { ambiguous_but_applied: bool },
    /// The read shows this rejected write.
    Rejected(Step),
    /// The read is older than this write, which was acknowledged before the read started.
    OlderThanAcknowledged(Step),
    /// The read is older than this write, which another read had already shown.
    OlderThanRead(Step),
    /// The read shows a value that no client has started to write.
    NeverWritten,
}

#[derive(Debug)]
struct Write {
    step: Step,
    /// `None` while the write is in flight.
    result: Option<WriteResult>,
    /// When the writer received the acknowledgment.
    acknowledged: Option<Moment>,
    /// When the first read that showed this write finished.
    read: Option<Moment>,
}

/// The writes to one object that a read may still show, in order.
#[derive(Debug, Default)]
pub(super) struct Register {
    writes: VecDeque<Write>,
}

impl Register {
    pub(super) fn begin(&mut self, step: Step) {
        self.writes.push_back(Write { step, result: None, acknowledged: None, read: None });
    }

    /// Records the result of the last write. Returns whether a read has already shown it.
    pub(super) fn end(&mut self, step: Step, result: WriteResult, at: Moment) -> bool {
        let Some(write) = self.writes.back_mut().filter(|write| write.step == step) else { return false };
        write.result = Some(result);
        write.acknowledged = matches!(result, WriteResult::Acknowledged(_)).then_some(at);
        write.read.is_some()
    }

    /// Checks a read that ran from `begun` to `at`. `found` is `None` if the object was not found.
    pub(super) fn read(&mut self, found: Option<u32>, begun: Moment, at: Moment) -> Verdict {
        let acknowledged = self.last(begun, |write| write.acknowledged);
        let read = self.last(begun, |write| write.read);
        let index = match self.writes.iter().position(|write| write.step.state() == found) {
            // No write is known to precede the read, so this is the state before the creation.
            Some(_) if found.is_none() && acknowledged.is_none() && read.is_none() => None,
            None if found.is_some_and(|sequence| !self.has_forgotten(sequence)) => {
                return Verdict::NeverWritten;
            }
            index => index,
        };

        if let Some(index) = index
            && self.writes[index].result == Some(WriteResult::Rejected)
        {
            return Verdict::Rejected(self.writes[index].step);
        }

        // `None` stands for a state before all retained writes, and sorts before every index.
        match (acknowledged, read) {
            (Some(least), _) if index < Some(least) => {
                Verdict::OlderThanAcknowledged(self.writes[least].step)
            }
            (_, Some(least)) if index < Some(least) => Verdict::OlderThanRead(self.writes[least].step),
            _ => Verdict::Valid { ambiguous_but_applied: index.is_some_and(|index| self.show(index, at)) },
        }
    }

    /// Discards the writes that no read starting at `horizon` or later may show.
    pub(super) fn forget_before(&mut self, horizon: Moment) {
        let acknowledged = self.last(horizon, |write| write.acknowledged);
        self.writes.drain(..acknowledged.unwrap_or(0));
    }

    /// Returns whether the deletion is the only state that a read may still show.
    pub(super) fn is_deleted(&self) -> bool {
        self.writes.front().is_some_and(|write| write.step == Step::Deleted)
    }

    /// Returns the number of retained writes.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.writes.len()
    }

    /// Returns the index of the last write whose `known` time is before `moment`.
    fn last(&self, moment: Moment, known: impl Fn(&Write) -> Option<Moment>) -> Option<usize> {
        self.writes.iter().rposition(|write| known(write).is_some_and(|since| since < moment))
    }

    /// Returns whether `sequence` is older than all retained writes.
    fn has_forgotten(&self, sequence: u32) -> bool {
        let first = self.writes.front().map(|write| write.step);
        sequence > 0 && first.is_some_and(|first| Step::Put(sequence) < first)
    }

    /// Marks a write as read. Returns whether this is the first evidence of an ambiguous write.
    fn show(&mut self, index: usize, at: Moment) -> bool {
        let write = &mut self.writes[index];
        let first = write.read.is_none();
        write.read.get_or_insert(at);
        first && write.result == Some(WriteResult::Ambiguous)
    }
}
