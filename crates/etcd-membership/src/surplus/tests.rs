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

#[test]
fn a_leader_that_goes_hands_over_before_the_last_stop_and_no_sooner() {
    let leads = |surplus: &[u64], voters: u64| {
        let surplus = surplus.iter().map(|ordinal| member(*ordinal, true, true)).collect();
        let all: Vec<u64> = (0..voters).collect();
        removal(&SurplusView { me: MemberId(2), ..view(surplus, all.len(), &all) })
    };
    assert_eq!(leads(&[2, 1], 3), Removal::HandOver(MemberId(0)));
    assert_eq!(leads(&[2], 3), Removal::Wait("etcd-2 to stop".into()), "whoever follows it stays");
    assert_eq!(leads(&[3, 2, 1], 4), Removal::Wait("etcd-3 to stop".into()));
}

const NEVER_LED: Standing = Standing { leads: false, has_led: false, goes_last: false };
const HAS_LED: Standing = Standing { has_led: true, ..NEVER_LED };
const GOES_LAST: Standing = Standing { goes_last: true, ..NEVER_LED };

fn fellow(ordinal: usize, is_higher: bool, standing: Standing) -> Fellow {
    Fellow { name: format!("etcd-{ordinal}"), vote: Vote::Voter, is_higher, standing }
}

fn sees(own: Standing, fellows: &[Fellow], voters: usize) -> LeavingView {
    let fellows = fellows.to_vec();
    LeavingView { listed: Some(Vote::Voter), own, fellows, voters, others_serving: voters - 1 }
}

fn waits(view: &LeavingView) -> bool {
    matches!(leaving(view), Leaving::Wait(_))
}

#[test]
fn a_member_stops_when_the_others_decide_and_it_is_the_highest() {
    let higher = [fellow(4, true, NEVER_LED)];
    assert_eq!(leaving(&sees(NEVER_LED, &[fellow(3, false, HAS_LED)], 5)), Leaving::Stop);
    assert!(waits(&sees(HAS_LED, &higher, 5)));
    assert!(waits(&sees(NEVER_LED, &[], 2)));
    for listed in [Some(Vote::Learner), None] {
        assert_eq!(leaving(&LeavingView { listed, ..sees(NEVER_LED, &higher, 2) }), Leaving::Stop);
    }
}

#[test]
fn of_the_last_two_the_one_with_clients_stops_when_the_other_has_said_so() {
    let with_clients = [fellow(1, false, HAS_LED)];
    assert_eq!(leaving(&sees(NEVER_LED, &with_clients, 3)), Leaving::GoLast("etcd-1".into()));
    assert!(waits(&sees(GOES_LAST, &with_clients, 3)));
    assert!(waits(&sees(GOES_LAST, &[fellow(1, false, NEVER_LED)], 3)), "silence takes nothing back");
    assert!(waits(&sees(HAS_LED, &[fellow(2, true, NEVER_LED)], 3)));
    assert_eq!(leaving(&sees(HAS_LED, &[fellow(2, true, GOES_LAST)], 3)), Leaving::Stop);
    assert_eq!(leaving(&sees(HAS_LED, &with_clients, 3)), Leaving::Stop, "nothing is gained");
    assert_eq!(leaving(&sees(GOES_LAST, &[], 3)), Leaving::Stop, "the other one is wanted again");
}

/// A listed voter.
#[derive(Debug, Clone, Copy)]
struct Voter {
    runs: bool,
    standing: Standing,
}

/// A cluster of voters, of which some were asked to stop, while others crash and come back.
#[derive(Debug, Clone)]
struct Cluster {
    wanted: usize,
    members: BTreeMap<usize, Voter>,
    /// The member that API servers are connected to: they go to the leader when it ends.
    clients_at: usize,
    /// Of those that run, this one is the next leader whenever etcd chooses.
    favourite: usize,
    /// Whether a member was removed under its clients.
    clients_cut: bool,
    hand_overs: usize,
}

impl Cluster {
    fn new(size: usize, wanted: usize, leader: usize, favourite: usize) -> Self {
        let members = (0..size).map(|ordinal| (ordinal, Voter { runs: true, standing: NEVER_LED })).collect();
        let mut cluster =
            Self { wanted, members, clients_at: leader, favourite, clients_cut: false, hand_overs: 0 };
        cluster.leads(leader);
        cluster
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

    fn leads(&mut self, leader: usize) {
        for (ordinal, Voter { standing, .. }) in &mut self.members {
            standing.leads = *ordinal == leader;
            standing.has_led |= standing.leads;
        }
    }

    fn ends(&mut self, ordinal: usize) {
        self.members.entry(ordinal).and_modify(|voter| *voter = Voter { runs: false, standing: NEVER_LED });
    }

    /// After an election, if one is due.
    fn leader(&mut self) -> usize {
        let serving = self.serving();
        let known = serving.iter().copied().find(|ordinal| self.members[ordinal].standing.leads);
        let leader = known.unwrap_or(serving[self.favourite % serving.len()]);
        self.leads(leader);
        if !serving.contains(&self.clients_at) {
            self.clients_at = leader;
        }
        leader
    }

    fn seen_by_leader(&self, leader: usize) -> SurplusView {
        let id = |ordinal: usize| MemberId(ordinal as u64);
        SurplusView {
            surplus: self
                .surplus()
                .map(|(ordinal, voter)| member(ordinal as u64, true, voter.runs))
                .collect(),
            me: id(leader),
            voters: self.members.len(),
            serving: self.serving().into_iter().map(id).collect(),
            heir: self.serving().into_iter().find(|ordinal| *ordinal < self.wanted).map(id),
        }
    }

    fn seen_by(&self, me: usize) -> LeavingView {
        let others = self.surplus().filter(|(ordinal, _)| *ordinal != me);
        let fellows: Vec<_> =
            others.map(|(ordinal, voter)| fellow(ordinal, ordinal > me, voter.standing)).collect();
        let view = sees(self.members[&me].standing, &fellows, self.members.len());
        LeavingView { others_serving: self.serving().len() - 1, ..view }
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
                Leaving::Stop => self.ends(ordinal),
                Leaving::GoLast(_) => self.members.get_mut(&ordinal).unwrap().standing.goes_last = true,
                Leaving::Wait(_) => {}
            }
            assert!(self.has_quorum(), "a stop cost the quorum: {self:?}");
        }
        match removal {
            Removal::Remove(id) => {
                let ordinal = usize::try_from(id.0).unwrap();
                self.clients_cut |= self.members.remove(&ordinal).unwrap().runs && self.clients_at == ordinal;
                assert!(self.has_quorum(), "a removal cost the quorum: {self:?}");
            }
            Removal::HandOver(heir) => {
                self.hand_overs += 1;
                self.leads(usize::try_from(heir.0).unwrap());
            }
            Removal::Wait(_) | Removal::Nobody => {}
        }
    }

    fn comes_to_its_end(&mut self) {
        for _ in 0..4 * self.members.len() {
            self.members.range_mut(..self.wanted).for_each(|(_, voter)| voter.runs = true);
            self.step();
        }
        assert_eq!(self.serving(), (0..self.wanted).collect::<Vec<_>>());
        assert_eq!(self.members.len(), self.wanted, "{self:?}");
    }
}

#[test]
fn nobody_is_removed_under_his_clients_whoever_leads_and_whomever_etcd_chooses() {
    for size in 3..=7 {
        for (wanted, leader) in (1..size).flat_map(|wanted| (0..size).map(move |leader| (wanted, leader))) {
            for favourite in 0..size {
                let mut cluster = Cluster::new(size, wanted, leader, favourite);
                cluster.comes_to_its_end();
                assert!(!cluster.clients_cut, "{size} members, {leader} led: {cluster:?}");
                assert!(cluster.hand_overs <= usize::from(wanted == 1), "{size} members: {cluster:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(crate::generated::histories(256))]

    #[test]
    fn scaling_down_never_costs_the_quorum_and_comes_to_its_end(
        (size, wanted) in (2_usize..=7).prop_flat_map(|size| (Just(size), 1..size)),
        (leader, favourite) in (0_usize..7, 0_usize..7),
        faults in proptest::collection::vec((0_usize..7, 0_u8..3), 0..30),
    ) {
        let mut cluster = Cluster::new(size, wanted, leader % size, favourite);
        for (ordinal, fault) in faults {
            // Crashes that leave a quorum; only wanted members come back.
            let before = cluster.clone();
            match (cluster.members.get_mut(&ordinal), fault) {
                (Some(_), 0) => cluster.ends(ordinal),
                (Some(voter), 1) => voter.runs |= ordinal < wanted,
                (Some(voter), _) if voter.runs => cluster.leads(ordinal),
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
