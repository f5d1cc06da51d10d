//! Whether a defragmentation gets on, by the file that etcd writes beside its database; for that it need not answer anybody (pure).
//! Refuses to take a file for progress that only lies there: its writer may hang.

use std::time::Duration;

/// etcd writes to it after every 10,000 keys (`defragLimit`), which takes a fraction of a second; then it waits for the disk.
const LONGEST_REST: Duration = Duration::from_secs(10);

/// What was seen of that file beside one child. Moments are times since that child was started.
#[derive(Debug, Default)]
pub(crate) struct NewDatabase {
    /// Its time of modification, and when that was first seen. Only compared: the date of a disk's server may be another than ours.
    written: Option<(Duration, Duration)>,
}

impl NewDatabase {
    /// `modified`: since 1970; none where there is no such file. It is gone a while before etcd answers, which opens it anew.
    pub(crate) fn looked(&mut self, modified: Option<Duration>, now: Duration) {
        if let Some(modified) = modified
            && self.written.is_none_or(|(known, _)| known != modified)
        {
            self.written = Some((modified, now));
        }
    }

    pub(crate) fn grows(&self, now: Duration) -> bool {
        self.written.is_some_and(|(_, seen)| now.saturating_sub(seen) < LONGEST_REST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_that_was_written_to_lately_is_progress() {
        let mut file = NewDatabase::default();
        let mut grows = |modified: Option<u64>, now| {
            file.looked(modified.map(Duration::from_secs), Duration::from_secs(now));
            file.grows(Duration::from_secs(now))
        };
        assert!(!grows(None, 0));
        assert!(grows(Some(500), 1) && grows(Some(500), 10));
        assert!(!grows(Some(500), 11), "its writer hangs");
        assert!(grows(Some(300), 12), "it goes on, by a clock that was set back");
        assert!(grows(None, 13), "it has become the database");
        assert!(!grows(None, 22));
    }
}
