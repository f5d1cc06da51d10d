//! Detects a running defragmentation from its temporary file, which works even while etcd is
//! unresponsive. The file must keep changing, because a hung etcd leaves it in place. No I/O.

use std::time::Duration;

/// How long a defragmentation counts as active after its file last changed. etcd writes to the file
/// after every 10,000 keys (`defragLimit`), which takes a fraction of a second, and then waits for
/// the disk.
const MAX_IDLE: Duration = Duration::from_secs(10);

/// Observations of the temporary file. `now` is the time since etcd was started.
#[derive(Debug, Default)]
pub(super) struct DefragProgress {
    last_change: Option<FileChange>,
}

#[derive(Debug, Clone, Copy)]
struct FileChange {
    /// The file's modification time. It is only compared with other modification times, because a
    /// storage server's clock may differ from the node's.
    modified: Duration,
    /// When this modification time was first observed.
    noticed: Duration,
}

impl DefragProgress {
    /// Records the file's modification time, which is `None` if the file does not exist. The last
    /// change then still counts, because the file disappears shortly before etcd responds again: etcd
    /// first reopens it as the database.
    pub(super) fn observe(&mut self, modified: Option<Duration>, now: Duration) {
        if let Some(modified) = modified
            && self.last_change.is_none_or(|change| change.modified != modified)
        {
            self.last_change = Some(FileChange { modified, noticed: now });
        }
    }

    pub(super) fn is_active(&self, now: Duration) -> bool {
        self.last_change.is_some_and(|change| now.saturating_sub(change.noticed) < MAX_IDLE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_writes_count_as_progress() {
        let mut progress = DefragProgress::default();
        let mut is_active = |modified: Option<u64>, now| {
            progress.observe(modified.map(Duration::from_secs), Duration::from_secs(now));
            progress.is_active(Duration::from_secs(now))
        };
        assert!(!is_active(None, 0));
        assert!(is_active(Some(500), 1) && is_active(Some(500), 10));
        assert!(!is_active(Some(500), 11), "etcd is hung");
        assert!(is_active(Some(300), 12), "etcd continues after the clock was set back");
        assert!(is_active(None, 13), "the file has become the database");
        assert!(!is_active(None, 22));
    }
}
