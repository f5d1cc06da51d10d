//! Chooses the next leader, and decides when a member with a slow disk gives up its leadership
//! (`docs/design/etcd.md#slow-disks`). No I/O.

use std::time::Duration;

use crate::MemberId;
use crate::disk::{DiskMonitor, SLOW_FLUSH};
use crate::quorum::has_quorum;

/// A disk is much faster than another if it flushes this many times as fast.
const MUCH_FASTER: u32 = 4;
/// The first pause between two transfers by the same member. A failed transfer pauses writes for a second.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// The first period in which a member that has handed over does not relieve another slow leader.
const COOLDOWN: Duration = Duration::from_mins(10);
/// Both periods double with each transfer, up to a cooldown of 21 hours.
const MAX_DOUBLINGS: u32 = 7;
/// After this long without a transfer, both periods start at their first length again.
const FORGET_AFTER: Duration = Duration::from_mins(48 * 60);

/// Another voter that serves linearizable reads, and has therefore caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Successor {
    /// The member ID.
    pub id: MemberId,
    /// Its [`DiskMonitor::flush_time`], if its supervisor reports one.
    pub flush_time: Option<Duration>,
    /// Whether its disk is slow or hung, or has lost the data.
    pub disk_slow: bool,
    /// The result of its [`HandoverPlanner::in_cooldown`].
    pub in_cooldown: bool,
}

impl Successor {
    /// Whether this member's disk is healthy, and much faster than one that flushes in `other`.
    fn is_much_faster_than(&self, other: Duration) -> bool {
        !self.disk_slow && self.flush_time.is_some_and(|time| time <= other / MUCH_FASTER)
    }

    fn drawbacks(&self) -> Drawbacks {
        Drawbacks {
            disk_slow: self.disk_slow,
            in_cooldown: self.in_cooldown,
            // A disk without a measurement ranks behind those that are known to be fast.
            flush_time: self.flush_time.unwrap_or(SLOW_FLUSH),
        }
    }
}

/// What speaks against a successor. The fields are compared in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Drawbacks {
    disk_slow: bool,
    in_cooldown: bool,
    flush_time: Duration,
}

/// Returns the best next leader. It has a slow disk only if all `candidates` do.
pub fn choose_successor(candidates: &[Successor]) -> Option<Successor> {
    candidates.iter().copied().min_by_key(Successor::drawbacks)
}

/// What a member knows about itself and its peers.
#[derive(Debug, Clone)]
pub struct HandoverView {
    /// The member's disk.
    pub disk: DiskMonitor,
    /// Whether the member is the leader.
    pub leads: bool,
    /// The number of voting members.
    pub voters: usize,
    /// The members that could take over.
    pub candidates: Vec<Successor>,
}

/// Remembers a member's transfers. It must outlive restarts of etcd.
#[derive(Debug, Clone, Default)]
pub struct HandoverPlanner {
    last: Option<LastHandover>,
}

#[derive(Debug, Clone, Copy)]
struct LastHandover {
    at: Duration,
    /// How often [`RETRY_AFTER`] and [`COOLDOWN`] have doubled.
    doublings: u32,
}

impl HandoverPlanner {
    /// Returns the member that must become the leader now. `now` is the time on any monotonic clock.
    pub fn plan(&mut self, view: &HandoverView, now: Duration) -> Option<MemberId> {
        if !view.leads || !view.disk.is_worth_leaving(now) {
            return None;
        }

        // A write waits for a quorum of disks, whichever member leads. So a handover only helps if the
        // faster members are a quorum.
        let own = view.disk.flush_time();
        let faster: Vec<Successor> =
            view.candidates.iter().copied().filter(|it| it.is_much_faster_than(own)).collect();
        if !has_quorum(faster.len(), view.voters) {
            return None;
        }

        let successor = choose_successor(&faster)?;
        if successor.in_cooldown || self.is_within(RETRY_AFTER, now) {
            return None;
        }

        self.record_handover(now);
        Some(successor.id)
    }

    /// Whether the member has handed over recently. Its disk may be fast only while it does not lead.
    pub fn in_cooldown(&self, now: Duration) -> bool {
        self.is_within(COOLDOWN, now)
    }

    fn record_handover(&mut self, now: Duration) {
        let doublings = match self.last {
            Some(last) if now.saturating_sub(last.at) < FORGET_AFTER => MAX_DOUBLINGS.min(last.doublings + 1),
            _ => 0,
        };
        self.last = Some(LastHandover { at: now, doublings });
    }

    /// Whether the last handover was less than `period` ago, with the doublings applied to `period`.
    fn is_within(&self, period: Duration, now: Duration) -> bool {
        self.last.is_some_and(|last| now.saturating_sub(last.at) < period * 2_u32.pow(last.doublings))
    }
}
