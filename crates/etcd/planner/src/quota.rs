//! Decides which quota a volume allows, and when a member of a full cluster restarts with a higher one
//! (`docs/design/etcd.md#higher-quota`). No I/O.

use std::time::Duration;

use crate::quorum::tolerated_losses;
use crate::{LocalState, PeerState, check_restart};

/// How long a restart waits for the members that the quorum needs. It outlasts the replacement of a Pod.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(60);

/// The space for etcd's write-ahead log, which has six files of 64 MB.
const LOG_BYTES: u64 = 400 << 20;
/// The lowest quota that the chart accepts.
const MIN_QUOTA: u64 = 100 << 20;

/// Returns the quota with which etcd starts on a file system of `total` bytes: `wanted` if that fits, or else
/// the largest one that does. It stays above the `database`, so that a member that works keeps working.
pub fn quota_for_volume(wanted: u64, total: u64, database: u64) -> u64 {
    // The chart compares the quota with the claim, of which the file system takes up to an eighth for itself.
    if wanted <= largest_quota(total.saturating_add(total / 7)) {
        return wanted;
    }
    largest_quota(total).max(database + database / 10).min(wanted)
}

/// The chart's rule: 80% of the volume, and room for the log.
fn largest_quota(volume: u64) -> u64 {
    volume.saturating_sub(LOG_BYTES).min(volume / 5 * 4).max(MIN_QUOTA)
}

/// What a member observes during a NOSPACE alarm.
#[derive(Debug, Clone)]
pub struct QuotaView {
    /// The quota of the running etcd, in bytes.
    pub running: u64,
    /// The quota in the Pod template, in bytes.
    pub desired: u64,
    /// Whether etcd runs on deleted files, which a restart would lose.
    pub data_deleted: bool,
    /// The local member.
    pub local: LocalState,
    /// The other desired members.
    pub peers: Vec<PeerState>,
}

/// How etcd restarts in its Pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotaRestart {
    /// Like any planned restart.
    Planned,
    /// Without waiting for other members. Reads stop too until etcd is back.
    InterruptsQuorum,
}

/// Plans that restart. Create a new planner for each alarm.
#[derive(Debug, Default)]
pub struct QuotaPlanner {
    /// Since when a restart has been due, but would have broken the quorum.
    blocked_since: Option<Duration>,
}

impl QuotaPlanner {
    /// Returns the restart that is due. `now` is the time on any monotonic clock.
    pub fn plan(&mut self, view: &QuotaView, now: Duration) -> Option<QuotaRestart> {
        if view.desired <= view.running || view.data_deleted {
            self.blocked_since = None;
            return None;
        }
        if check_restart(view.local, &view.peers).is_ok() {
            self.blocked_since = None;
            return Some(QuotaRestart::Planned);
        }

        let since = *self.blocked_since.get_or_insert(now);
        // One or two voters cannot spare a member, and no further member can join during the alarm.
        let waits_in_vain = tolerated_losses(view.local.voters) == 0;
        let has_timed_out = now.saturating_sub(since) >= QUORUM_TIMEOUT;
        (waits_in_vain || has_timed_out).then_some(QuotaRestart::InterruptsQuorum)
    }
}

#[cfg(test)]
mod tests;
