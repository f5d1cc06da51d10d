//! Decides from a Go process's metrics whether its memory limit is too low. No I/O.

/// The prefixes of the lines that [`Heap::parse`] reads.
pub(super) const METRICS: [&str; 4] = [
    "go_gc_duration_seconds_count ",
    "go_gc_heap_live_bytes ",
    "go_memstats_heap_alloc_bytes ",
    "go_memstats_next_gc_bytes ",
];
/// The share of the limit at which the warning begins. One list can double an API server's heap.
const WARN_PERCENT: u64 = 50;
/// The share of the limit below which the warning ends.
const CLEAR_PERCENT: u64 = 45;
/// How many different garbage collections in a row must find a large heap. One large request can show
/// in two readings: one while it runs, and one before the next collection.
const CONFIRMATIONS: u8 = 3;

/// The result of the latest garbage collection.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Heap {
    /// The number of collections so far, which identifies this one.
    collection: u64,
    live_bytes: u64,
}

impl Heap {
    pub(super) fn parse(metrics: &str) -> Option<Self> {
        let [collection, live, allocated, goal] = METRICS.map(|prefix| value_of(prefix, metrics));

        // etcd and konnectivity do not export their live heap. It is estimated as two thirds of Go's
        // goal for the next collection, and at most the allocated heap. The goal is 1.25 to 2 times
        // the live heap with the presets' GOGC, and does not grow with garbage.
        let live_bytes = live.or_else(|| Some(allocated?.min(goal? / 3 * 2)))?;
        Some(Self { collection: collection?, live_bytes })
    }
}

/// The recent readings of one instance. Limits are in bytes.
#[derive(Debug, Default)]
pub(super) struct Pressure {
    latest: Heap,
    /// How many collections in a row have found a large heap.
    high_collections: u8,
}

impl Pressure {
    /// Returns whether a live heap of this size would count toward a warning.
    pub(super) fn is_high(&self, bytes: u64, limit: u64) -> bool {
        let threshold = if self.high_collections < CONFIRMATIONS { WARN_PERCENT } else { CLEAR_PERCENT };
        percent(bytes, limit) >= threshold
    }

    pub(super) fn observe(&mut self, heap: Heap, limit: u64) {
        if !self.is_high(heap.live_bytes, limit) {
            self.high_collections = 0;
        } else if heap.collection != self.latest.collection {
            self.high_collections = self.high_collections.saturating_add(1);
        }
        self.latest = heap;
    }

    /// Returns the percentage to warn of, or `None` if no warning is due. It is rounded to tens, because
    /// each new message is logged.
    pub(super) fn warning(&self, limit: u64) -> Option<u64> {
        let share = percent(self.latest.live_bytes, limit).saturating_add(5) / 10 * 10;
        (self.high_collections >= CONFIRMATIONS).then_some(share)
    }
}

fn value_of(prefix: &str, metrics: &str) -> Option<u64> {
    let value = metrics.lines().find_map(|line| line.strip_prefix(prefix)?.parse::<f64>().ok())?;
    Some(value as u64)
}

fn percent(bytes: u64, limit: u64) -> u64 {
    bytes.saturating_mul(100) / limit.max(1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn garbage_does_not_count() {
        let live = |metrics: &str| Heap::parse(metrics).map(|it| it.live_bytes);
        let etcd = "go_gc_duration_seconds_count 2\ngo_memstats_heap_alloc_bytes 590\ngo_memstats_next_gc_bytes 6e+02\n";
        assert_eq!(live(etcd), Some(400));
        assert_eq!(live(&format!("{etcd}go_gc_heap_live_bytes 3e+02\n")), Some(300));
        assert_eq!(live(""), None);
    }

    proptest! {
        #[test]
        fn only_a_lasting_heap_warns(heaps in prop::collection::vec(35..70_u64, 1..40), readings in 1..5) {
            let (mut pressure, mut expected) = (Pressure::default(), false);
            for (index, &live_bytes) in heaps.iter().enumerate() {
                let lasts = index >= 2 && heaps[index - 2..=index].iter().all(|it| *it >= 50);
                expected = lasts || (expected && live_bytes >= 45);
                for _ in 0..readings {
                    pressure.observe(Heap { collection: index as u64 + 1, live_bytes }, 100);
                    prop_assert_eq!(pressure.warning(100).is_some(), expected);
                }
            }
        }
    }
}
