//! What the supervisor beside the leading member does for the others: promote learners, remove those that stall.
//! Pure: the view and the time are arguments. Refuses to touch voters.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{ListedMember, MemberId};

/// A learner that makes no progress for so long is removed: etcd admits one at a time (k3s and Talos use the same).
pub const LEARNER_STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// What the leading member's supervisor sees in one look.
#[derive(Debug, Clone)]
pub struct ClusterView {
    /// The member beside me.
    pub me: MemberId,
    /// Who leads, if anybody.
    pub leader: Option<MemberId>,
    /// All members.
    pub members: Vec<ListedMember>,
    /// Applied raft index of each member that answers.
    pub applied: BTreeMap<MemberId, u64>,
    /// Bytes of its first copy that have arrived at each member that does not answer before it has all of them.
    pub received_bytes: BTreeMap<MemberId, u64>,
}

/// What to do for another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LearnerAction {
    /// Make a voter of it; etcd refuses while it lags.
    Promote(MemberId),
    /// Remove it: it blocks the place of a learner.
    RemoveStalled(MemberId),
}

/// Remembers since when each learner makes no progress.
#[derive(Debug, Clone, Default)]
pub struct LearnerMonitor {
    learners: BTreeMap<MemberId, Progress>,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    applied: u64,
    received_bytes: u64,
    started: bool,
    at: Duration,
}

impl LearnerMonitor {
    /// What to do now; `now` is any clock that only goes forward. Nothing unless the member beside me leads.
    pub fn plan(&mut self, view: &ClusterView, now: Duration) -> Vec<LearnerAction> {
        if view.leader != Some(view.me) {
            self.learners.clear();
            return Vec::new();
        }
        let learners: Vec<&ListedMember> = view.members.iter().filter(|member| member.learner).collect();
        self.learners.retain(|known, _| learners.iter().any(|learner| learner.id == *known));
        let mut cares = Vec::new();
        for learner in learners {
            let answers = view.applied.get(&learner.id).copied();
            let received_bytes = view.received_bytes.get(&learner.id).copied();
            let (applied, started) = (answers.unwrap_or(0), learner.started);
            let first = Progress { applied, received_bytes: received_bytes.unwrap_or(0), started, at: now };
            let last = self.learners.entry(learner.id).or_insert(first);
            // Since the last look, not ever: a copy that broke off begins with nothing.
            let seen = Progress { received_bytes: received_bytes.unwrap_or(last.received_bytes), ..first };
            if seen.applied > last.applied || seen.received_bytes > last.received_bytes || (started && !last.started) {
                *last = seen;
            }
            last.received_bytes = seen.received_bytes;
            let stalled = now.saturating_sub(last.at) >= LEARNER_STALL_TIMEOUT;
            if stalled {
                cares.push(LearnerAction::RemoveStalled(learner.id));
            } else if learner.started && answers.is_some() {
                cares.push(LearnerAction::Promote(learner.id));
            }
        }
        cares
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learner(id: u64, started: bool) -> ListedMember {
        ListedMember { id: MemberId(id), name: String::new(), peer_urls: Vec::new(), started, learner: true }
    }

    fn view(leader: u64, members: Vec<ListedMember>, applied: &[(u64, u64)]) -> ClusterView {
        let applied = applied.iter().map(|(id, index)| (MemberId(*id), *index)).collect();
        let leader = Some(MemberId(leader));
        ClusterView { me: MemberId(1), leader, members, applied, received_bytes: BTreeMap::new() }
    }

    #[test]
    fn only_beside_the_leader_and_only_a_learner_that_answers() {
        let mut caretaker = LearnerMonitor::default();
        let now = Duration::ZERO;
        assert_eq!(caretaker.plan(&view(2, vec![learner(9, true)], &[(9, 5)]), now), []);
        assert_eq!(caretaker.plan(&view(1, vec![learner(9, false)], &[]), now), []);
        assert_eq!(caretaker.plan(&view(1, vec![learner(9, true)], &[]), now), []);
        assert_eq!(
            caretaker.plan(&view(1, vec![learner(9, true)], &[(9, 5)]), now),
            [LearnerAction::Promote(MemberId(9))]
        );
        let voter = ListedMember { learner: false, ..learner(3, true) };
        assert_eq!(caretaker.plan(&view(1, vec![voter], &[(3, 5)]), now + 2 * LEARNER_STALL_TIMEOUT), []);
    }

    #[test]
    fn a_learner_is_removed_after_five_minutes_without_progress_and_not_while_it_advances() {
        let mut caretaker = LearnerMonitor::default();
        let at = |seconds| Duration::from_secs(seconds);
        assert_eq!(caretaker.plan(&view(1, vec![learner(9, false)], &[(9, 1)]), at(0)), []);
        assert_eq!(caretaker.plan(&view(1, vec![learner(9, false)], &[(9, 2)]), at(290)), []);
        assert_eq!(caretaker.plan(&view(1, vec![learner(9, false)], &[(9, 2)]), at(589)), []);
        let removal = [LearnerAction::RemoveStalled(MemberId(9))];
        assert_eq!(caretaker.plan(&view(1, vec![learner(9, false)], &[]), at(590)), removal);
        assert_eq!(caretaker.plan(&view(2, vec![learner(9, false)], &[]), at(591)), [], "another leads now");
        assert_eq!(
            caretaker.plan(&view(1, vec![learner(9, false)], &[]), at(592)),
            [],
            "patience begins anew"
        );
    }

    #[test]
    fn a_learner_may_take_an_hour_for_its_copy_as_long_as_more_of_it_arrives() {
        let mut caretaker = LearnerMonitor::default();
        let mut look = |minute: u64, received_bytes: Option<u64>| {
            let received_bytes = received_bytes.map(|bytes| (MemberId(9), bytes)).into_iter().collect();
            let view = ClusterView { received_bytes, ..view(1, vec![learner(9, false)], &[]) };
            caretaker.plan(&view, Duration::from_secs(minute * 60))
        };
        for minute in 0..60 {
            // Half of it broke off once, and now and then nobody says how much there is.
            let received_bytes = if minute < 30 { minute + 1 } else { minute - 29 };
            assert_eq!(look(minute, (minute % 3 != 1).then_some(received_bytes)), [], "minute {minute}");
        }
        assert_eq!(look(63, Some(30)), []);
        assert_eq!(look(65, None), [LearnerAction::RemoveStalled(MemberId(9))]);
    }
}
