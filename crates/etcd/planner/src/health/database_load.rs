//! Detects that a running etcd is loading a new database. No I/O.
//!
//! A member that has fallen behind gets a snapshot from the leader, replaces its database file, and
//! reads every key to rebuild its index (`applySnapshot`). It answers no probe meanwhile. Killing it
//! would only make it start over.

use std::time::Duration;

/// How long etcd may take to start.
///
/// etcd serves nothing until it has read its database or received a new one from the leader. If it is
/// killed earlier, it starts over. This allows for 8 GiB, etcd's suggested maximum, at 5 MiB/s.
pub const STARTUP_TIMEOUT: Duration = Duration::from_mins(30);
/// An etcd that uses no CPU time for this long is frozen.
const MAX_IDLE: Duration = Duration::from_secs(4);

/// Observations of the database file and of etcd's CPU time. `now` is the time since etcd was
/// started.
#[derive(Debug, Default)]
pub(super) struct DatabaseLoad {
    /// The inode of the database when the member last served.
    served_inode: Option<u64>,
    /// When another inode was first observed.
    replaced_at: Option<Duration>,
    last_cpu_use: Option<CpuUse>,
}

/// The last increase of etcd's CPU time.
#[derive(Debug, Clone, Copy)]
struct CpuUse {
    total: Duration,
    /// When this total was first observed.
    noticed: Duration,
}

impl DatabaseLoad {
    /// Notes when the database's `inode` first differs from the one with which the member last
    /// served.
    pub(super) fn observe_file(&mut self, inode: Option<u64>, serves: bool, now: Duration) {
        if serves {
            *self = Self { served_inode: inode, ..Self::default() };
        } else if self.served_inode.zip(inode).is_some_and(|(served, inode)| served != inode) {
            self.replaced_at.get_or_insert(now);
        }
    }

    /// Notes when etcd's `total` CPU time last changed, once the database has been replaced.
    pub(super) fn observe_cpu_time(&mut self, total: Duration, now: Duration) {
        let has_changed = self.last_cpu_use.is_none_or(|known| known.total != total);
        if self.replaced_at.is_some() && has_changed {
            self.last_cpu_use = Some(CpuUse { total, noticed: now });
        }
    }

    /// Whether etcd is still loading a replaced database, judged by its recent CPU use. The load
    /// takes as long as a start would, so it has the same timeout.
    pub(super) fn is_active(&self, now: Duration) -> bool {
        let (Some(replaced_at), Some(cpu_use)) = (self.replaced_at, self.last_cpu_use) else { return false };
        now.saturating_sub(cpu_use.noticed) < MAX_IDLE && now.saturating_sub(replaced_at) < STARTUP_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_needs_a_new_file_and_a_working_process() {
        let mut load = DatabaseLoad::default();
        let mut is_active = |inode, serves, cpu_time, now| {
            load.observe_file(Some(inode), serves, Duration::from_secs(now));
            load.observe_cpu_time(Duration::from_secs(cpu_time), Duration::from_secs(now));
            load.is_active(Duration::from_secs(now))
        };
        assert!(!is_active(1, true, 1, 0));
        assert!(!is_active(1, false, 2, 1), "a busy loop is a hang");
        assert!(is_active(2, false, 3, 2) && is_active(2, false, 4, 600));
        assert!(!is_active(2, false, 4, 604), "etcd is frozen");
        assert!(is_active(2, false, 5, 605));
        assert!(!is_active(2, false, 6, 2 + STARTUP_TIMEOUT.as_secs()));
        assert!(!is_active(3, true, 7, 2000) && !is_active(3, false, 8, 2001), "the member has served since");
    }
}
