//! Tests single scale-down decisions, and whole scale-downs with crashes and leader changes.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

fn member(ordinal: u64, terminating: bool, runs: bool) -> SurplusMember {
    SurplusMember {
        id: MemberId(ordinal),
        name: format!("etcd-{ordinal}"),
        learner: false,
        terminating,
        runs,
        runs_elsewhere: false,
    }
}

fn view(surplus: Vec<SurplusMember>, voters: usize, serving: &[u64]) -> SurplusView {
    let serving = serving.iter().copied().map(MemberId).collect();
    SurplusView {
        surplus,
        me: MemberId(0),
        led_for: Duration::MAX,
        voters,
        serving,
        successor: Some(MemberId(0)),
    }
}

#[test]
fn a_member_that_runs_outside_the_stateful_set_stays() {
    let all = [0, 1, 2, 3, 4];
    let elsewhere = SurplusMember { runs_elsewhere: true, ..member(4, true, false) };

    let with_a_deleted_pod = view(vec![elsewhere.clone(), member(3, true, false)], 5, &all);
    assert_eq!(plan_removal(&with_a_deleted_pod), Removal::Remove(MemberId(3)));

    let reason = "etcd-4 to stop, which runs outside the StatefulSet";
    assert_eq!(plan_removal(&view(vec![elsewhere], 4, &all)), Removal::Wait(reason.into()));
}

#[test]
fn member_stops_before_removal_unless_quorum_needs_it() {
    let all = [0, 1, 2, 3, 4];
    let not_deleted = view(vec![member(4, false, true)], 5, &all);
    assert_eq!(plan_removal(&not_deleted), Removal::Wait("Pod etcd-4 to be deleted".into()));
    let stops = view(vec![member(4, true, true), member(3, true, true)], 5, &all);
    assert_eq!(plan_removal(&stops), Removal::Wait("etcd-4 to stop".into()));
    let stopped = view(vec![member(4, true, false), member(3, true, true)], 5, &all[..4]);
    assert_eq!(plan_removal(&stopped), Removal::Remove(MemberId(4)));
    assert_eq!(plan_removal(&view(vec![member(1, true, true)], 2, &[0, 1])), Removal::Remove(MemberId(1)));
    let alone = view(vec![member(2, true, true)], 3, &[0, 2]);
    let reason = "more serving members: removing etcd-2 would leave 1 of 2 serving";
    assert_eq!(plan_removal(&alone), Removal::Wait(reason.into()));
    std::assert_matches!(
        plan_removal(&view(vec![member(0, true, true)], 1, &[0])),
        Removal::Wait(_),
        "the last"
    );
    assert_eq!(plan_removal(&view(Vec::new(), 1, &[0])), Removal::Done);
}

#[test]
fn a_new_leader_removes_a_running_member_only_after_its_clients_have_left() {
    let just_elected = |runs, voters| SurplusView {
        led_for: Duration::from_secs(2),
        ..view(vec![member(2, true, runs)], voters, &[0, 1, 2][..voters - 1])
    };
    assert_eq!(
        plan_removal(&just_elected(true, 2)),
        Removal::Wait("the API servers to follow the new leader".into())
    );
    assert_eq!(plan_removal(&just_elected(false, 3)), Removal::Remove(MemberId(2)));
}

#[test]
fn stopped_members_are_removed_before_running_ones() {
    let surplus = vec![member(2, true, true), member(1, true, false)];
    assert_eq!(plan_removal(&view(surplus, 3, &[0, 2])), Removal::Remove(MemberId(1)));
}

#[test]
fn leader_that_cannot_stop_transfers_leadership_instead_of_removing_itself() {
    let mut own = view(vec![member(1, true, true)], 2, &[0, 1]);
    own.me = MemberId(1);
    assert_eq!(plan_removal(&own), Removal::TransferLeadership(MemberId(0)));
    own.successor = None;
    std::assert_matches!(plan_removal(&own), Removal::Wait(_));
}

fn leaving_view(higher: Option<usize>, voters: usize) -> LeavingView {
    LeavingView {
        listed: Some(MemberRole::Voter),
        higher: higher.map(|ordinal| format!("etcd-{ordinal}")),
        voters,
        others_serving: voters - 1,
        unresponsive_for: Duration::ZERO,
    }
}

#[test]
fn highest_member_stops_when_the_others_keep_quorum() {
    let waits = |view| matches!(plan_leave(&view), Leaving::Wait(_));
    assert_eq!(plan_leave(&leaving_view(None, 5)), Leaving::Stop);
    assert_eq!(plan_leave(&leaving_view(None, 3)), Leaving::Stop);
    assert!(waits(leaving_view(Some(4), 5)));
    assert!(waits(leaving_view(Some(2), 3)));
    assert!(waits(leaving_view(None, 2)));
    assert!(waits(LeavingView { others_serving: 1, ..leaving_view(None, 3) }), "quorum needs it");
    for listed in [Some(MemberRole::Learner), None] {
        assert_eq!(plan_leave(&LeavingView { listed, ..leaving_view(Some(4), 2) }), Leaving::Stop);
    }
}

/// Scaling from three members to one while etcd-1 runs but does not serve.
#[test]
fn unresponsive_member_stops_out_of_turn_because_the_others_wait_for_it() {
    let highest = LeavingView { others_serving: 1, ..leaving_view(None, 3) };
    std::assert_matches!(plan_leave(&highest), Leaving::Wait(_));
    let leader = view(vec![member(2, true, true), member(1, true, true)], 3, &[0, 2]);
    std::assert_matches!(plan_removal(&leader), Removal::Wait(_));

    let unresponsive = |unresponsive_for, others_serving| {
        plan_leave(&LeavingView { others_serving, unresponsive_for, ..leaving_view(Some(2), 3) })
    };
    std::assert_matches!(unresponsive(MAX_UNRESPONSIVE / 2, 2), Leaving::Wait(_), "it may recover");
    assert_eq!(unresponsive(MAX_UNRESPONSIVE, 2), Leaving::Stop);
    std::assert_matches!(unresponsive(MAX_UNRESPONSIVE, 1), Leaving::Wait(_), "its vote may be needed");
}

#[derive(Debug, Clone, Copy)]
struct Voter {
    runs: bool,
    /// Start order: a lower number started earlier.
    started: usize,
}

/// A cluster of voters that is being scaled down to `desired` members.
#[derive(Debug, Clone)]
struct Cluster {
    desired: usize,
    members: BTreeMap<usize, Voter>,
    leader: Option<usize>,
}

impl Cluster {
    /// Member `oldest` started first. The others follow in ordinal order, wrapping around.
    fn new(size: usize, desired: usize, leader: usize, oldest: usize) -> Self {
        let voter = |ordinal: usize| Voter { runs: true, started: (ordinal + size - oldest) % size };
        let members = (0..size).map(|ordinal| (ordinal, voter(ordinal))).collect();
        Self { desired, members, leader: Some(leader) }
    }

    fn serving(&self) -> Vec<usize> {
        self.members.iter().filter(|(_, voter)| voter.runs).map(|(ordinal, _)| *ordinal).collect()
    }

    fn has_quorum(&self) -> bool {
        has_quorum(self.serving().len(), self.members.len())
    }

    fn surplus(&self) -> impl Iterator<Item = (usize, Voter)> {
        self.members.range(self.desired..).rev().map(|(ordinal, voter)| (*ordinal, *voter))
    }

    fn stop(&mut self, ordinal: usize) {
        self.members.get_mut(&ordinal).unwrap().runs = false;
        self.leader = self.leader.filter(|leader| *leader != ordinal);
    }

    fn start(&mut self, ordinal: usize) {
        let started = self.members.values().map(|voter| voter.started + 1).max().unwrap();
        let voter = self.members.get_mut(&ordinal).unwrap();
        if !voter.runs {
            *voter = Voter { runs: true, started };
        }
    }

    /// Like etcd, picks the longest-running member when a new leader is needed.
    fn leader(&mut self) -> usize {
        let oldest = self.serving().into_iter().min_by_key(|ordinal| self.members[ordinal].started).unwrap();
        *self.leader.get_or_insert(oldest)
    }

    fn leader_view(&self, leader: usize) -> SurplusView {
        let id = |ordinal: usize| MemberId(ordinal as u64);
        SurplusView {
            surplus: self
                .surplus()
                .map(|(ordinal, voter)| member(ordinal as u64, true, voter.runs))
                .collect(),
            me: id(leader),
            led_for: Duration::MAX,
            voters: self.members.len(),
            serving: self.serving().into_iter().map(id).collect(),
            successor: self.serving().into_iter().find(|ordinal| *ordinal < self.desired).map(id),
        }
    }

    fn member_view(&self, me: usize) -> LeavingView {
        let higher = self.surplus().map(|(ordinal, _)| ordinal).find(|ordinal| *ordinal > me);
        LeavingView { others_serving: self.serving().len() - 1, ..leaving_view(higher, self.members.len()) }
    }

    /// All supervisors plan from the same state, then act one after another.
    fn step(&mut self) {
        let leader = self.leader();
        let removal = plan_removal(&self.leader_view(leader));
        let running = self.surplus().filter(|(_, voter)| voter.runs).map(|(ordinal, _)| ordinal);
        let stopping: Vec<_> =
            running.filter(|ordinal| plan_leave(&self.member_view(*ordinal)) == Leaving::Stop).collect();
        for ordinal in stopping {
            self.stop(ordinal);
            assert!(self.has_quorum(), "a stop broke quorum: {self:?}");
        }
        match removal {
            Removal::Remove(id) => {
                self.members.remove(&usize::try_from(id.0).unwrap()).unwrap();
                assert!(self.has_quorum(), "a removal broke quorum: {self:?}");
            }
            Removal::TransferLeadership(id) => self.leader = Some(usize::try_from(id.0).unwrap()),
            Removal::Wait(_) | Removal::Done => {}
        }
    }

    fn assert_completes(&mut self) {
        for _ in 0..4 * self.members.len() {
            (0..self.desired).for_each(|ordinal| self.start(ordinal));
            self.step();
        }
        assert_eq!(self.serving(), (0..self.desired).collect::<Vec<_>>());
        assert_eq!(self.members.len(), self.desired, "{self:?}");
    }
}

#[test]
fn scale_down_completes_for_every_size_and_leader() {
    for size in 3..=7 {
        for (desired, leader) in (1..size).flat_map(|desired| (0..size).map(move |leader| (desired, leader)))
        {
            for oldest in 0..size {
                Cluster::new(size, desired, leader, oldest).assert_completes();
            }
        }
    }
}

proptest! {
    #![proptest_config(crate::proptest_config::config(256))]

    #[test]
    fn scale_down_keeps_quorum_and_completes_despite_faults(
        (size, desired) in (2_usize..=7).prop_flat_map(|size| (Just(size), 1..size)),
        (leader, oldest) in (0_usize..7, 0_usize..7),
        faults in proptest::collection::vec((0_usize..7, 0_u8..3), 0..30),
    ) {
        let mut cluster = Cluster::new(size, desired, leader % size, oldest % size);
        for (ordinal, fault) in faults {
            // Only crashes that leave a quorum are applied. Only desired members restart.
            let before = cluster.clone();
            match (cluster.members.get(&ordinal).copied(), fault) {
                (Some(_), 0) => cluster.stop(ordinal),
                (Some(_), 1) if ordinal < desired => cluster.start(ordinal),
                (Some(voter), 2) if voter.runs => cluster.leader = Some(ordinal),
                _ => {}
            }
            if !cluster.has_quorum() {
                cluster = before;
            }
            cluster.step();
        }
        cluster.assert_completes();
    }
}
