//! Who stops and who is removed, in single cases and in whole clusters that shrink while members crash and leadership moves.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

fn member(ordinal: u64, going: bool, runs: bool) -> Surplus {
    Surplus { id: MemberId(ordinal), name: format!("etcd-{ordinal}"), learner: false, going, runs }
}

fn view(surplus: Vec<Surplus>, voters: usize, serving: &[u64]) -> SurplusView {
    let serving = serving.iter().copied().map(MemberId).collect();
    SurplusView { surplus, me: MemberId(0), voters, serving, heir: Some(MemberId(0)) }
}

#[test]
fn who_can_stop_stops_and_who_cannot_is_removed() {
    let all = [0, 1, 2, 3, 4];
    let untold = view(vec![member(4, false, true)], 5, &all);
    assert_eq!(removal(&untold), Removal::Wait("etcd-4 to be told to stop".into()));
    let stops = view(vec![member(4, true, true), member(3, true, true)], 5, &all);
    assert_eq!(removal(&stops), Removal::Wait("etcd-4 to stop".into()));
    let stopped = view(vec![member(4, true, false), member(3, true, true)], 5, &all[..4]);
    assert_eq!(removal(&stopped), Removal::Remove(MemberId(4)));
    assert_eq!(removal(&view(vec![member(1, true, true)], 2, &[0, 1])), Removal::Remove(MemberId(1)));
    let alone = view(vec![member(2, true, true)], 3, &[0, 2]);
    assert_eq!(removal(&alone), Removal::Wait("more members that serve: without etcd-2 1 of 2 would".into()));
    assert!(matches!(removal(&view(vec![member(0, true, true)], 1, &[0])), Removal::Wait(_)), "the last");
    assert_eq!(removal(&view(Vec::new(), 1, &[0])), Removal::Nobody);
}

#[test]
fn the_dead_are_removed_before_the_living() {
    let surplus = vec![member(2, true, true), member(1, true, false)];
    assert_eq!(removal(&view(surplus, 3, &[0, 2])), Removal::Remove(MemberId(1)));
}

#[test]
fn a_leader_that_cannot_stop_hands_over_and_never_removes_itself() {
    let mut own = view(vec![member(1, true, true)], 2, &[0, 1]);
    own.me = MemberId(1);
    assert_eq!(removal(&own), Removal::HandOver(MemberId(0)));
    own.heir = None;
    assert!(matches!(removal(&own), Removal::Wait(_)));
}

const HOLD_LIMIT: Duration = Duration::from_secs(80);

fn fellow(ordinal: usize, is_higher: bool, has_restarted: bool) -> Fellow {
    Fellow { name: format!("etcd-{ordinal}"), vote: Vote::Voter, is_higher, has_restarted }
}

fn sees(fellows: &[Fellow], voters: usize) -> LeavingView {
    LeavingView {
        listed: Some(Vote::Voter),
        hold_limit: HOLD_LIMIT,
        fellows: fellows.to_vec(),
        voters,
        others_serving: voters - 1,
        ..LeavingView::default()
    }
}

fn waits(view: &LeavingView) -> bool {
    matches!(leaving(view), Leaving::Wait(_))
}

#[test]
fn a_member_stops_when_the_others_decide_and_it_is_the_highest() {
    let higher = [fellow(4, true, false)];
    assert_eq!(leaving(&sees(&[fellow(3, false, false)], 5)), Leaving::Stop);
    assert!(waits(&sees(&higher, 5)));
    assert!(waits(&sees(&[], 2)));
    for listed in [Some(Vote::Learner), None] {
        assert_eq!(leaving(&LeavingView { listed, ..sees(&higher, 2) }), Leaving::Stop);
    }
}

#[test]
fn of_the_last_two_the_lower_restarts_and_the_higher_stops_when_it_has_said_so() {
    let lower = sees(&[fellow(2, true, false)], 3);
    assert_eq!(leaving(&lower), Leaving::Restart);
    assert!(waits(&LeavingView { others_serving: 1, ..lower.clone() }), "it is needed");
    assert!(waits(&LeavingView { restart: LastRestart::Over, ..lower }));
    assert!(waits(&sees(&[fellow(1, false, false)], 3)));
    assert_eq!(leaving(&sees(&[fellow(1, false, true)], 3)), Leaving::Stop);
}

#[test]
fn a_restart_that_is_late_or_does_not_end_leaves_half_of_the_hold_to_go_without_it() {
    let (lower, higher) = (sees(&[fellow(2, true, false)], 3), sees(&[fellow(1, false, false)], 3));
    assert!(waits(&LeavingView { held_for: HOLD_LIMIT / 4, ..lower.clone() }));
    assert_eq!(leaving(&LeavingView { held_for: HOLD_LIMIT / 2, ..higher }), Leaving::Stop);
    let restarts_for = |lasts| LeavingView { restart: LastRestart::UnderWay(lasts), ..lower.clone() };
    assert!(waits(&restarts_for(HOLD_LIMIT / 5)));
    assert_eq!(leaving(&restarts_for(HOLD_LIMIT / 4)), Leaving::Stop);
    assert!(waits(&LeavingView { others_serving: 1, ..restarts_for(HOLD_LIMIT / 4) }), "it is needed");
}

/// A listed voter.
#[derive(Debug, Clone, Copy)]
struct Voter {
    runs: bool,
    /// When it was started, in any unit.
    since: usize,
    restart: LastRestart,
    /// Whether an API server is connected to it: they go to the leader when it ends.
    has_clients: bool,
}

fn restarts(voter: Voter) -> bool {
    matches!(voter.restart, LastRestart::UnderWay(_))
}

/// A cluster of voters, of which some were asked to stop, while others crash and come back.
#[derive(Debug, Clone)]
struct Cluster {
    wanted: usize,
    members: BTreeMap<usize, Voter>,
    leader: Option<usize>,
    /// Whether API servers look for the leader.
    clients_roam: bool,
    /// Whether a member was removed under its clients.
    clients_cut: bool,
    hand_overs: usize,
}

impl Cluster {
    /// `oldest` was started first, then the others in a circle; each bit of `clients` is a member that has some.
    fn new(size: usize, wanted: usize, leader: usize, oldest: usize, clients: usize) -> Self {
        let voter = |ordinal: usize| Voter {
            runs: true,
            since: (ordinal + size - oldest) % size,
            restart: LastRestart::NotBegun,
            has_clients: clients >> ordinal & 1 == 1,
        };
        let members = (0..size).map(|ordinal| (ordinal, voter(ordinal))).collect();
        Self { wanted, members, leader: Some(leader), clients_roam: false, clients_cut: false, hand_overs: 0 }
    }

    fn serving(&self) -> Vec<usize> {
        self.members.iter().filter(|(_, voter)| voter.runs).map(|(ordinal, _)| *ordinal).collect()
    }

    fn has_quorum(&self) -> bool {
        decides(self.serving().len(), self.members.len())
    }

    fn surplus(&self) -> impl Iterator<Item = (usize, Voter)> {
        self.members.range(self.wanted..).rev().map(|(ordinal, voter)| (*ordinal, *voter))
    }

    fn ends(&mut self, ordinal: usize, restart: LastRestart) {
        let voter = self.members.get_mut(&ordinal).unwrap();
        self.clients_roam |= voter.has_clients;
        *voter = Voter { runs: false, has_clients: false, restart, ..*voter };
        self.leader = self.leader.filter(|leader| *leader != ordinal);
    }

    fn starts(&mut self, ordinal: usize) {
        let since = self.members.values().map(|voter| voter.since + 1).max().unwrap();
        let voter = self.members.get_mut(&ordinal).unwrap();
        if !voter.runs {
            let restart = if restarts(*voter) { LastRestart::Over } else { voter.restart };
            *voter = Voter { runs: true, since, restart, ..*voter };
        }
    }

    /// A new one, if one is due, is the member that has been there for longest.
    fn leader(&mut self) -> usize {
        let oldest = self.serving().into_iter().min_by_key(|ordinal| self.members[ordinal].since).unwrap();
        let leader = *self.leader.get_or_insert(oldest);
        self.members.get_mut(&leader).unwrap().has_clients |= std::mem::take(&mut self.clients_roam);
        leader
    }

    fn seen_by_leader(&self, leader: usize) -> SurplusView {
        let id = |ordinal: usize| MemberId(ordinal as u64);
        SurplusView {
            surplus: self
                .surplus()
                .map(|(ordinal, voter)| member(ordinal as u64, true, voter.runs || restarts(voter)))
                .collect(),
            me: id(leader),
            voters: self.members.len(),
            serving: self.serving().into_iter().map(id).collect(),
            heir: self.serving().into_iter().find(|ordinal| *ordinal < self.wanted).map(id),
        }
    }

    fn seen_by(&self, me: usize) -> LeavingView {
        let others = self.surplus().filter(|(ordinal, _)| *ordinal != me);
        let fellows: Vec<_> = others
            .map(|(ordinal, voter)| fellow(ordinal, ordinal > me, voter.restart == LastRestart::Over))
            .collect();
        let view = sees(&fellows, self.members.len());
        LeavingView { others_serving: self.serving().len() - 1, restart: self.members[&me].restart, ..view }
    }

    /// The supervisors of the leader and of all surplus members look at the same moment and act one after the other.
    fn step(&mut self) {
        let leader = self.leader();
        let removal = removal(&self.seen_by_leader(leader));
        let running = self.surplus().filter(|(_, voter)| voter.runs);
        let decided: Vec<_> =
            running.map(|(ordinal, _)| (ordinal, leaving(&self.seen_by(ordinal)))).collect();
        for (ordinal, leaving) in decided {
            match leaving {
                Leaving::Stop => self.ends(ordinal, LastRestart::NotBegun),
                Leaving::Restart => self.ends(ordinal, LastRestart::UnderWay(Duration::ZERO)),
                Leaving::Wait(_) => {}
            }
            assert!(self.has_quorum(), "a stop cost the quorum: {self:?}");
        }
        match removal {
            Removal::Remove(id) => {
                let ordinal = usize::try_from(id.0).unwrap();
                self.clients_cut |= self.members.remove(&ordinal).unwrap().has_clients;
                assert!(self.has_quorum(), "a removal cost the quorum: {self:?}");
            }
            Removal::HandOver(heir) => {
                self.hand_overs += 1;
                self.leader = Some(usize::try_from(heir.0).unwrap());
            }
            Removal::Wait(_) | Removal::Nobody => {}
        }
    }

    fn comes_to_its_end(&mut self) {
        for round in 0..4 * self.members.len() {
            // Some looks fall into a restart.
            for (ordinal, voter) in self.members.clone() {
                if ordinal < self.wanted || (restarts(voter) && round % 3 == 0) {
                    self.starts(ordinal);
                }
            }
            self.step();
        }
        assert_eq!(self.serving(), (0..self.wanted).collect::<Vec<_>>());
        assert_eq!(self.members.len(), self.wanted, "{self:?}");
    }
}

#[test]
fn nobody_is_removed_under_his_clients_nor_asked_to_hand_over_wherever_they_are_and_whoever_leads() {
    for size in 3..=7 {
        for (wanted, leader) in (1..size).flat_map(|wanted| (0..size).map(move |leader| (wanted, leader))) {
            for (oldest, clients) in (0..size).flat_map(|oldest| (0..1 << size).map(move |set| (oldest, set)))
            {
                let before = Cluster::new(size, wanted, leader, oldest, clients);
                let mut cluster = before.clone();
                cluster.comes_to_its_end();
                assert_eq!((cluster.clients_cut, cluster.hand_overs), (false, 0), "{before:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(crate::generated::histories(256))]

    #[test]
    fn scaling_down_never_costs_the_quorum_and_comes_to_its_end(
        (size, wanted) in (2_usize..=7).prop_flat_map(|size| (Just(size), 1..size)),
        (leader, oldest) in (0_usize..7, 0_usize..7),
        faults in proptest::collection::vec((0_usize..7, 0_u8..3), 0..30),
    ) {
        let mut cluster = Cluster::new(size, wanted, leader % size, oldest % size, 0);
        for (ordinal, fault) in faults {
            // Crashes that leave a quorum; only wanted members come back, and who restarts.
            let before = cluster.clone();
            match (cluster.members.get(&ordinal).copied(), fault) {
                (Some(_), 0) => cluster.ends(ordinal, LastRestart::NotBegun),
                (Some(voter), 1) if ordinal < wanted || restarts(voter) => cluster.starts(ordinal),
                (Some(voter), 2) if voter.runs => cluster.leader = Some(ordinal),
                _ => {}
            }
            if !cluster.has_quorum() {
                cluster = before;
            }
            cluster.step();
        }
        cluster.comes_to_its_end();
    }
}
