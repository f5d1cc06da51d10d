//! Decides when the leader's supervisor promotes a learner or removes a stalled one. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{ListedMember, MemberId};

/// A learner that makes no progress for this long is removed, because etcd allows only one learner
/// at a time. k3s and Talos use the same timeout.
pub const LEARNER_STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The cluster state that the leader's supervisor observed.
#[derive(Debug, Clone)]
pub struct ClusterView {
    /// The local member.
    pub me: MemberId,
    /// The current leader, if there is one.
    pub leader: Option<MemberId>,
    /// All members.
    pub members: Vec<ListedMember>,
    /// The learners that respond although they are not desired, such as a replica that an operator has
    /// added. They are neither promoted nor removed.
    pub foreign_learners: BTreeSet<MemberId>,
    /// The applied raft index of each member that responds.
    pub applied: BTreeMap<MemberId, u64>,
    /// Bytes of the initial snapshot that each learner has received. A learner's etcd does not
    /// respond until the snapshot is complete.
    pub received_bytes: BTreeMap<MemberId, u64>,
}

/// An action on a learner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LearnerAction {
    /// Promote the learner to a voter. etcd rejects this while the learner lags.
    Promote(MemberId),
    /// Remove the learner, because it prevents other members from joining.
    RemoveStalled(MemberId),
}

/// Tracks when each learner last made progress.
#[derive(Debug, Clone, Default)]
pub struct LearnerMonitor {
    learners: BTreeMap<MemberId, Progress>,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    applied: u64,
    received_bytes: u64,
    started: bool,
    /// When the learner last advanced, or was first seen.
    advanced_at: Duration,
}

impl Progress {
    /// Takes the next report of a learner. A value is `None` if it was not reported.
    fn observe(&mut self, applied: Option<u64>, received_bytes: Option<u64>, started: bool, now: Duration) {
        // A missing value never counts as progress.
        let applied = applied.unwrap_or(0);
        let received_bytes = received_bytes.unwrap_or(self.received_bytes);

        let has_advanced =
            applied > self.applied || received_bytes > self.received_bytes || (started && !self.started);
        if has_advanced {
            *self = Self { applied, received_bytes, started, advanced_at: now };
        } else {
            // Store even a lower value. An interrupted transfer restarts at 0, and the next attempt
            // must count as progress.
            self.received_bytes = received_bytes;
        }
    }
}

impl LearnerMonitor {
    /// Returns the actions to take now. Returns none unless the local member is the leader.
    /// `now` is the time on any monotonic clock.
    pub fn plan(&mut self, view: &ClusterView, now: Duration) -> Vec<LearnerAction> {
        if view.leader != Some(view.me) {
            self.learners.clear();
            return Vec::new();
        }

        let is_managed =
            |member: &&ListedMember| member.learner && !view.foreign_learners.contains(&member.id);
        let learners: Vec<&ListedMember> = view.members.iter().filter(is_managed).collect();
        self.learners.retain(|known, _| learners.iter().any(|learner| learner.id == *known));

        let mut actions = Vec::new();
        for learner in learners {
            let applied = view.applied.get(&learner.id).copied();
            let received_bytes = view.received_bytes.get(&learner.id).copied();
            let no_progress = Progress { applied: 0, received_bytes: 0, started: false, advanced_at: now };
            let progress = self.learners.entry(learner.id).or_insert(no_progress);
            progress.observe(applied, received_bytes, learner.started, now);

            let responds = applied.is_some();
            if now.saturating_sub(progress.advanced_at) >= LEARNER_STALL_TIMEOUT {
                actions.push(LearnerAction::RemoveStalled(learner.id));
            } else if learner.started && responds {
                actions.push(LearnerAction::Promote(learner.id));
            }
        }
        actions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learner(id: u64, started: bool) -> ListedMember {
        ListedMember {
            id: MemberId(id),
            name: String::new(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            started,
            learner: true,
        }
    }

    fn view(leader: u64, members: Vec<ListedMember>, applied: &[(u64, u64)]) -> ClusterView {
        let applied = applied.iter().map(|(id, index)| (MemberId(*id), *index)).collect();
        let leader = Some(MemberId(leader));
        ClusterView {
            me: MemberId(1),
            leader,
            members,
            foreign_learners: BTreeSet::new(),
            applied,
            received_bytes: BTreeMap::new(),
        }
    }

    #[test]
    fn only_the_leader_promotes_and_only_responsive_learners() {
        let mut monitor = LearnerMonitor::default();
        let now = Duration::ZERO;
        assert_eq!(monitor.plan(&view(2, vec![learner(9, true)], &[(9, 5)]), now), []);
        assert_eq!(monitor.plan(&view(1, vec![learner(9, false)], &[]), now), []);
        assert_eq!(monitor.plan(&view(1, vec![learner(9, true)], &[]), now), []);
        assert_eq!(
            monitor.plan(&view(1, vec![learner(9, true)], &[(9, 5)]), now),
            [LearnerAction::Promote(MemberId(9))]
        );
        let voter = ListedMember { learner: false, ..learner(3, true) };
        assert_eq!(monitor.plan(&view(1, vec![voter], &[(3, 5)]), now + 2 * LEARNER_STALL_TIMEOUT), []);
    }

    #[test]
    fn learner_is_removed_after_five_minutes_without_progress() {
        let mut monitor = LearnerMonitor::default();
        let at = |seconds| Duration::from_secs(seconds);
        assert_eq!(monitor.plan(&view(1, vec![learner(9, false)], &[(9, 1)]), at(0)), []);
        assert_eq!(monitor.plan(&view(1, vec![learner(9, false)], &[(9, 2)]), at(290)), []);
        assert_eq!(monitor.plan(&view(1, vec![learner(9, false)], &[(9, 2)]), at(589)), []);
        let removal = [LearnerAction::RemoveStalled(MemberId(9))];
        assert_eq!(monitor.plan(&view(1, vec![learner(9, false)], &[]), at(590)), removal);
        assert_eq!(
            monitor.plan(&view(2, vec![learner(9, false)], &[]), at(591)),
            [],
            "another member is the leader"
        );
        assert_eq!(monitor.plan(&view(1, vec![learner(9, false)], &[]), at(592)), [], "the timeout restarts");
    }

    #[test]
    fn learner_is_kept_while_its_snapshot_transfer_progresses() {
        let mut monitor = LearnerMonitor::default();
        let mut plan = |minute: u64, received_bytes: Option<u64>| {
            let received_bytes = received_bytes.map(|bytes| (MemberId(9), bytes)).into_iter().collect();
            let view = ClusterView { received_bytes, ..view(1, vec![learner(9, false)], &[]) };
            monitor.plan(&view, Duration::from_secs(minute * 60))
        };
        for minute in 0..60 {
            // The transfer restarts after 30 minutes, and every third progress report is missing.
            let received_bytes = if minute < 30 { minute + 1 } else { minute - 29 };
            assert_eq!(plan(minute, (minute % 3 != 1).then_some(received_bytes)), [], "minute {minute}");
        }
        assert_eq!(plan(63, Some(30)), []);
        assert_eq!(plan(65, None), [LearnerAction::RemoveStalled(MemberId(9))]);
    }

    #[test]
    fn a_learner_that_an_operator_has_added_is_kept_while_it_responds() {
        let mut monitor = LearnerMonitor::default();
        let dead = view(1, vec![learner(9, true)], &[]);
        let running = ClusterView { foreign_learners: [MemberId(9)].into(), ..dead.clone() };

        assert_eq!(monitor.plan(&running, Duration::ZERO), []);
        assert_eq!(monitor.plan(&running, LEARNER_STALL_TIMEOUT), []);

        assert_eq!(monitor.plan(&dead, LEARNER_STALL_TIMEOUT), []);
        assert_eq!(
            monitor.plan(&dead, 2 * LEARNER_STALL_TIMEOUT),
            [LearnerAction::RemoveStalled(MemberId(9))]
        );
    }
}
