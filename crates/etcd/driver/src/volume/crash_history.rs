//! etcd's crashes since it last served. They are stored on the volume, because five crashes make
//! the supervisor exit and the next supervisor needs the count. No I/O.

use std::time::Duration;

use base_process::{ChildExit, Signal};
use etcd_planner::Crashes;
use serde::{Deserialize, Serialize};

/// The contents of `crashes.json`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct CrashHistory {
    /// Crashes since the member last served.
    pub(crate) count: u32,
    /// Time of the last crash, in seconds since the Unix epoch.
    pub(crate) last: i64,
    /// Whether data was quarantined as corrupt since the member last served.
    pub(crate) data_was_quarantined: bool,
    /// The exit status and the error of the last crash.
    pub(crate) last_exit: String,
}

/// Whether an exit may indicate a problem with the data or the disk.
///
/// etcd exits by SIGTERM when it is asked to stop. That is not a crash: a restart for a new trust
/// bundle must not make a member wait for disk space. A removed member exits with 0, which counts.
pub(crate) fn is_crash(exit: ChildExit) -> bool {
    exit != ChildExit::Signaled(Signal::SIGTERM as i32)
}

impl CrashHistory {
    pub(crate) fn with_crash(self, now: i64, last_exit: String) -> Self {
        Self { count: self.count.saturating_add(1), last: now, last_exit, ..self }
    }

    /// Restarts the count, and remembers if the quarantined data was `corrupt`.
    pub(crate) fn after_quarantine(self, corrupt: bool) -> Self {
        Self { count: 0, data_was_quarantined: self.data_was_quarantined || corrupt, ..self }
    }

    /// The planner's view at `now`. If the clock was set back, the last crash counts as long ago.
    pub(crate) fn at(&self, now: i64) -> Crashes {
        let since = u64::try_from(now.saturating_sub(self.last)).map_or(Duration::MAX, Duration::from_secs);
        Crashes {
            count: self.count,
            since_last: since,
            data_was_quarantined: self.data_was_quarantined,
            last_exit: self.last_exit.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_restart_is_not_a_crash() {
        assert!(!is_crash(ChildExit::Signaled(15)));
        for exit in [ChildExit::Exited(0), ChildExit::Exited(2), ChildExit::Signaled(9)] {
            assert!(is_crash(exit));
        }
    }

    #[test]
    fn crashes_accumulate_until_data_is_quarantined() {
        let history = CrashHistory::default().with_crash(100, "first".into()).with_crash(110, "last".into());
        assert_eq!(
            history.at(115),
            Crashes {
                count: 2,
                since_last: Duration::from_secs(5),
                data_was_quarantined: false,
                last_exit: "last".into()
            }
        );
        assert_eq!(history.at(50).since_last, Duration::MAX);
        let after = history.after_quarantine(true);
        assert_eq!((after.count, after.data_was_quarantined), (0, true));
        assert!(after.with_crash(120, String::new()).after_quarantine(false).data_was_quarantined);
        let read: CrashHistory = serde_json::from_str("{}").unwrap();
        assert_eq!(read, CrashHistory::default());
    }
}
