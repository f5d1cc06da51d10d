//! The last revisions of the log, with which a new watch shows that etcd has the same history. No I/O.
//!
//! After its volumes were rolled back, etcd gives the same revisions to other changes.

use std::collections::VecDeque;

use sha2::{Digest as _, Sha256};

use crate::store::Change;

/// The minimum number of revisions in a complete witness. Two histories can share one put by
/// chance, such as the renewal of an API server's address.
const MIN_REVISIONS: usize = 8;
/// The most revisions in a witness, which bounds the memory while a cluster only deletes.
const MAX_REVISIONS: usize = 4096;

#[derive(Debug)]
struct Fingerprint {
    revision: i64,
    hash: [u8; 32],
    /// Deletes alone are no evidence: Events expire in the same order in both histories.
    has_put: bool,
}

/// Consecutive revisions, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Witness(VecDeque<Fingerprint>);

impl Witness {
    /// Adds the revision after the last one.
    pub(crate) fn push(&mut self, revision: i64, changes: &[Change]) {
        self.0.push_back(fingerprint(revision, changes));
        while self.is_complete_without(1) {
            self.0.pop_front();
        }
    }

    /// Adds the revision before the first one. Ignores other revisions.
    pub(crate) fn prepend(&mut self, revision: i64, changes: &[Change]) {
        if !self.is_complete() && self.0.front().is_none_or(|first| first.revision == revision + 1) {
            self.0.push_front(fingerprint(revision, changes));
        }
    }

    /// Whether earlier revisions are not needed.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete_without(0)
    }

    /// Whether the witness would be complete without its `dropped` oldest revisions.
    fn is_complete_without(&self, dropped: usize) -> bool {
        let rest = self.0.iter().skip(dropped);
        rest.len() >= MAX_REVISIONS || (rest.len() >= MIN_REVISIONS && rest.rev().any(|it| it.has_put))
    }

    /// The revision at which a watch must begin to repeat the witness, if etcd has only the
    /// revisions from `compacted` on. `None` if those include no put of the witness, and so prove
    /// nothing.
    pub(crate) fn start(&self, compacted: i64) -> Option<i64> {
        let mut available = self.0.iter().filter(|it| it.revision >= compacted).peekable();
        let first = available.peek()?.revision;
        available.any(|it| it.has_put).then_some(first)
    }

    /// Whether the log has these changes at `revision`.
    pub(crate) fn matches(&self, revision: i64, changes: &[Change]) -> bool {
        let found = self.0.binary_search_by_key(&revision, |it| it.revision);
        found.is_ok_and(|index| self.0[index].hash == fingerprint(revision, changes).hash)
    }
}

fn fingerprint(revision: i64, changes: &[Change]) -> Fingerprint {
    let mut hash = Sha256::new();
    for Change { key, value, lease } in changes {
        hash.update(key.len().to_be_bytes());
        hash.update(key);
        // A delete gets an impossible length, so that it differs from a put of an empty value.
        hash.update(value.as_ref().map_or(usize::MAX, bytes::Bytes::len).to_be_bytes());
        hash.update(value.as_deref().unwrap_or_default());
        // Only the lease's ID is hashed, because its TTL is unknown once it has expired.
        hash.update(lease.map_or(0, |lease| lease.id).to_be_bytes());
    }

    Fingerprint {
        revision,
        hash: hash.finalize().into(),
        has_put: changes.iter().any(|it| it.value.is_some()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_watch_repeats_the_last_put_whether_the_log_was_received_or_loaded(
            puts in prop::collection::vec(prop::bool::weighted(0.1), 1..40),
            compacted in 0..40i64,
        ) {
            let change = |is_put: bool| [Change { key: "key".into(), value: is_put.then(|| "".into()), lease: None }];
            let history: Vec<_> = (0..).zip(puts).collect();

            let (mut received, mut loaded) = (Witness::default(), Witness::default());
            for (forward, backward) in history.iter().zip(history.iter().rev()) {
                received.push(forward.0, &change(forward.1));
                loaded.prepend(backward.0, &change(backward.1));
            }

            let last_put = history.iter().rfind(|it| it.1 && it.0 >= compacted).map(|it| it.0);
            let start = received.start(compacted);
            prop_assert!(start == loaded.start(compacted) && start <= last_put && start.is_some() == last_put.is_some());
            for (revision, is_put) in history.into_iter().filter(|it| start.is_some_and(|start| it.0 >= start)) {
                prop_assert!(received.matches(revision, &change(is_put)) && !received.matches(revision, &change(!is_put)));
            }
        }
    }
}
