//! Chooses the revision at which a recovered cluster starts.

use std::time::Duration;

/// How many revisions a recovery skips by default, so that no revision is issued twice. This is the
/// value that etcd recommends for `etcdutl snapshot restore`. It covers a week at 1,500 writes/s.
/// cluster-bootstrap recognizes a restore by this jump (`docs/design/backup.md#missing-nodes`).
pub const DEFAULT_BUMP_REVISION: u64 = 1_000_000_000;

/// Returns the first revision of a recovered cluster, or `None` if it leaves too little room for writes.
///
/// A client that sees a revision twice misses events without an error. `known` is the highest
/// revision that any source names, and `bump` covers the writes that were lost after it.
///
/// That alone repeats the revisions if one snapshot is restored twice and nothing recorded the first
/// restore. The result is therefore also at least the Unix time in microseconds, which no cluster
/// overtakes. It stays below 2^53, the limit of a JSON number, until the year 2255.
pub fn first_revision(known: i64, bump: u64, since_epoch: Duration) -> Option<i64> {
    // A clock that is too far ahead for an `i64` is ignored.
    let clock = i64::try_from(since_epoch.as_micros()).unwrap_or(0);
    let first = known.checked_add_unsigned(bump)?.max(clock);

    // A backup accepts only revisions below `i64::MAX / 2` in its object names. Half of that range
    // is left for the cluster's writes.
    (first < i64::MAX / 4).then_some(first)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BUMP: u64 = 1_000_000_000;
    const NOW: u64 = 1_800_000_000;

    #[test]
    fn a_revision_near_the_end_of_the_range_is_rejected() {
        for (known, bump) in [(1, u64::MAX), (i64::MAX, 1), (i64::MAX / 2, BUMP)] {
            assert_eq!(first_revision(known, bump, Duration::ZERO), None);
        }
    }

    proptest! {
        #[test]
        fn a_second_restore_of_one_snapshot_never_reuses_a_revision(
            snapshot in 1..10_000_000_000_i64,
            seconds_between in 1..100_000_u32,
            writes_per_second in 0..10_000_u32,
            wrong_clock in 0..NOW,
        ) {
            let first = first_revision(snapshot, BUMP, Duration::from_secs(NOW)).unwrap();
            let last_used = first + i64::from(seconds_between * writes_per_second);
            let later = Duration::from_secs(NOW + u64::from(seconds_between));
            // The clock suffices without a record of the first restore, and the record without a clock.
            prop_assert!(first_revision(snapshot, BUMP, later) > Some(last_used));
            prop_assert!(first_revision(first, BUMP, Duration::from_secs(wrong_clock)) > Some(last_used));
        }
    }
}
