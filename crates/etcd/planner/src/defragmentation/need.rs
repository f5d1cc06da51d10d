//! Why a member's file should be rewritten, and how long it is left alone afterwards. Refuses to look at more than one
//! database at a time.

use std::time::Duration;

use super::{DatabaseSpace, DefragmentationPolicy};

/// From this share of the quota on less is worth it: etcd compares the file's size with the quota, whatever is free in it.
pub const NEAR_QUOTA_PERCENT: u64 = 80;
/// Near the quota this share of the file must be free.
pub const NEAR_QUOTA_FREE_PERCENT: u64 = 10;
/// From this share of its quota on a database would stop all writes again soon.
pub const STILL_FULL_PERCENT: u64 = 90;

/// Why a member needs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefragmentationReason {
    /// Much of the file is free.
    Free,
    /// The file is near its quota, and some of it is free.
    Quota,
    /// Writes have stopped, and what is in use leaves room for more.
    Writes,
    /// Writes have stopped, and what is in use nearly fills the quota. Its pages are counted, not what is in them: a new
    /// file packs them closer, which helps where much was deleted here and there.
    Objects,
}

/// Before anything is at stake.
pub(super) fn by_need(policy: DefragmentationPolicy, database: DatabaseSpace) -> Option<DefragmentationReason> {
    let free = database.free_bytes();
    let file = database.file_bytes;
    if database.quota_bytes.is_some_and(|quota| reaches(file, quota, NEAR_QUOTA_PERCENT))
        && reaches(free, file, NEAR_QUOTA_FREE_PERCENT)
        && free > 0
    {
        return Some(DefragmentationReason::Quota);
    }
    let much = reaches(free, file, policy.free_percent.into());
    (much && free > 0 && free >= policy.free_bytes).then_some(DefragmentationReason::Free)
}

/// While nobody can write.
pub(super) fn for_writes(database: DatabaseSpace) -> Option<DefragmentationReason> {
    let full = |bytes| database.quota_bytes.is_some_and(|quota| reaches(bytes, quota, STILL_FULL_PERCENT));
    match (full(database.file_bytes), full(database.used_bytes)) {
        (false, _) => None,
        (true, false) => Some(DefragmentationReason::Writes),
        (true, true) => Some(DefragmentationReason::Objects),
    }
}

/// Whoever needs it again takes the space again by itself: twice as long a pause after each that followed soon. `deleted`:
/// something was, since the last time.
pub(super) fn pause(need: DefragmentationReason, deleted: bool, streak: u32) -> Duration {
    const MINUTE: u64 = 60;
    let (first, longest) = match need {
        DefragmentationReason::Free => (60 * MINUTE, 24 * 60 * MINUTE),
        // It may be much: etcd counts the pages of what was deleted last only after two more commits to its database, and
        // nobody writes.
        DefragmentationReason::Objects if deleted => (MINUTE, 10 * MINUTE),
        DefragmentationReason::Quota | DefragmentationReason::Objects => (10 * MINUTE, 60 * MINUTE),
        // It did not come to pass, or others filled it while nobody looked.
        DefragmentationReason::Writes => (MINUTE, MINUTE),
    };
    let doubled = first.saturating_mul(1_u64.checked_shl(streak).unwrap_or(u64::MAX));
    Duration::from_secs(doubled.min(longest))
}

fn reaches(bytes: u64, of: u64, percent: u64) -> bool {
    u128::from(bytes) * 100 >= u128::from(of) * u128::from(percent)
}
