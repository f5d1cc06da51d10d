//! The set of objects that clients choose from for reads.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The number of abandoned objects that are still read. Deleted objects must not reappear, and
/// ambiguous writes must not flip back and forth. The number is small compared with the 160 live
/// objects of 20 clients, so that most reads find an object.
const MAX_ABANDONED: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    next: AtomicU64,
    objects: Mutex<Objects>,
}

#[derive(Debug, Default)]
struct Objects {
    written: Vec<u64>,
    abandoned: VecDeque<u64>,
}

impl Ledger {
    /// Allocates the number of an object that is about to be created.
    pub(crate) fn new_object(&self) -> u64 {
        let object = self.next.fetch_add(1, Ordering::Relaxed) + 1;
        self.objects().written.push(object);
        object
    }

    /// Records that an object was abandoned after a delete or an ambiguous write.
    pub(crate) fn abandoned(&self, object: u64) {
        let mut objects = self.objects();
        objects.written.retain(|written| *written != object);
        objects.abandoned.push_back(object);
        if objects.abandoned.len() > MAX_ABANDONED {
            objects.abandoned.pop_front();
        }
    }

    /// Returns a random object.
    pub(crate) fn any(&self) -> Option<u64> {
        let objects = self.objects();
        let all = objects.written.iter().chain(&objects.abandoned);
        let count = objects.written.len() + objects.abandoned.len();
        all.copied().nth(rand::random_range(0..count.max(1)))
    }

    fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_and_recently_abandoned_objects_are_read() {
        let ledger = Ledger::default();
        assert_eq!(ledger.any(), None);
        let written = ledger.new_object();
        let abandoned: Vec<u64> = (0..20).map(|_| ledger.new_object()).collect();
        for object in &abandoned {
            ledger.abandoned(*object);
        }
        let objects = ledger.objects();
        assert_eq!(objects.written, [written]);
        assert_eq!(objects.abandoned, &abandoned[20 - MAX_ABANDONED..]);
        drop(objects);
        assert!(ledger.any().is_some_and(|object| object == written || abandoned.contains(&object)));
    }
}
