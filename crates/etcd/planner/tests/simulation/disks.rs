//! Simulates slow disks. It adds a clock to the model: supervisors measure their disks at their own
//! pace, and plan once per second.

use std::time::Duration;

use etcd_planner::quorum::tolerated_losses;
use etcd_planner::{
    DiskMonitor, DiskState, HandoverPlanner, HandoverView, MemberId, Successor, choose_successor,
};
use proptest::prelude::*;

use crate::etcd::Slot;
use crate::history::run_without_faults;
use crate::proptest_config::config;
use crate::world::{Event, World};

const FAST: u64 = 3;

#[derive(Default)]
struct Member {
    disk: DiskMonitor,
    planner: HandoverPlanner,
    next_flush: Duration,
    /// How long the current flush will take.
    flushing: Option<Duration>,
}

struct Cluster {
    world: World,
    members: Vec<Member>,
    now: Duration,
    leader: Slot,
    transfers_fail: bool,
    transfers: usize,
}

impl Cluster {
    /// Each member first measures after its number of seconds in `phases`. The first member leads.
    fn new(phases: &[u64]) -> Self {
        let mut world = World::new(phases.len());
        assert!(run_without_faults(&mut world).unwrap());
        let member = |phase: &u64| Member { next_flush: Duration::from_secs(*phase), ..Member::default() };
        let members = phases.iter().map(member).collect();
        let mut cluster =
            Self { world, members, now: Duration::ZERO, leader: 0, transfers_fail: false, transfers: 0 };
        cluster.elect(MemberId(0));
        cluster.run(30, |_, _| FAST);
        cluster
    }

    /// `flush` returns the milliseconds of a member's next flush, given whether the member leads.
    fn run(&mut self, seconds: u64, mut flush: impl FnMut(Slot, bool) -> u64) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for slot in 0..self.members.len() {
                let (member, now) = (&mut self.members[slot], self.now);
                let started = member.next_flush;
                if let Some(took) = member.flushing.take_if(|took| started + *took <= now) {
                    member.disk.record_flush(took, started + took);
                    member.next_flush += took + member.disk.interval();
                }
                if member.flushing.is_none() && member.next_flush <= now {
                    member.flushing = Some(Duration::from_millis(flush(slot, slot == self.leader)));
                }
                self.step(slot);
            }
        }
        assert!(self.world.is_healthy() && self.world.missing_writes().is_empty());
    }

    fn step(&mut self, slot: Slot) {
        let (leads, voters, candidates) = (slot == self.leader, self.members.len(), self.candidates(slot));
        let member = &mut self.members[slot];
        let view = HandoverView { disk: member.disk, leads, voters, candidates };

        if let Some(successor) = member.planner.plan(&view, self.now) {
            self.transfers += 1;
            if !self.transfers_fail {
                self.elect(successor);
            }
        }
    }

    fn candidates(&self, me: Slot) -> Vec<Successor> {
        let successor = |(slot, member): (Slot, &Member)| Successor {
            id: MemberId(slot as u64),
            flush_time: Some(member.disk.flush_time()),
            disk_slow: member.disk.state() != DiskState::Healthy,
            in_cooldown: member.planner.in_cooldown(self.now),
        };
        self.members.iter().enumerate().filter(|(slot, _)| *slot != me).map(successor).collect()
    }

    fn elect(&mut self, id: MemberId) {
        self.leader = usize::try_from(id.0).unwrap();
        assert_eq!(self.members[self.leader].disk.state(), DiskState::Healthy, "a slow member was chosen");
        self.world.apply(Event::Elect(self.leader), true);
        assert_eq!(self.world.etcds.leader(self.leader), Some(self.leader));
    }
}

fn phases() -> impl Strategy<Value = Vec<u64>> {
    prop_oneof![prop::collection::vec(0..3_u64, 3), prop::collection::vec(0..3_u64, 5)]
}

proptest! {
    #![proptest_config(config(64))]

    #[test]
    fn leadership_leaves_a_slow_minority_for_good(phases in phases(), slow in 100..800_u64) {
        let (mut cluster, minority) = (Cluster::new(&phases), tolerated_losses(phases.len()));
        let flush = |slot, _| if slot < minority { slow } else { FAST };
        cluster.run(55, flush);
        prop_assert!(cluster.leader >= minority);
        // Each leader stops in turn, also after the cooldown.
        for _ in 0..4 {
            cluster.run(300, flush);
            let candidates = cluster.candidates(cluster.leader);
            cluster.elect(choose_successor(&candidates).unwrap().id);
        }
        prop_assert_eq!(cluster.transfers, 1);
    }

    #[test]
    fn nothing_moves_while_a_majority_slows_down_and_recovers(
        phases in phases(), fast in 0..3_usize, noise in prop::collection::vec(300..1200_u64, 1..30)
    ) {
        let (mut cluster, mut noise) = (Cluster::new(&phases), noise.into_iter().cycle());
        let slow = phases.len() - fast.min(tolerated_losses(phases.len()));
        cluster.run(300, |slot, _| if slot < slow { noise.next().unwrap() } else { FAST });
        cluster.run(60, |_, _| FAST);
        prop_assert_eq!(cluster.transfers, 0);
    }

    #[test]
    fn no_member_leads_twice_in_ten_minutes_of_noise(
        phases in phases(), periods in prop::collection::vec(any::<[bool; 5]>(), 10)
    ) {
        let mut cluster = Cluster::new(&phases);
        for is_slow in periods {
            cluster.run(60, |slot, _| if is_slow[slot] { 400 } else { FAST });
        }
        prop_assert!(cluster.transfers < phases.len());
    }
}

#[test]
fn transfers_die_down_if_leading_makes_a_disk_slow() {
    let mut cluster = Cluster::new(&[0, 1, 2]);
    let flush = |_, leads| if leads { 400 } else { FAST };
    cluster.run(600, flush);
    assert_eq!(cluster.transfers, 2);
    cluster.run(8 * 3600, flush);
    // A member's first six cooldowns add up to more than ten hours.
    assert!(cluster.transfers <= 3 * 6, "{}", cluster.transfers);
}

#[test]
fn failed_transfers_back_off() {
    let mut cluster = Cluster { transfers_fail: true, ..Cluster::new(&[0, 1, 2]) };
    cluster.run(600, |slot, _| if slot == 0 { 400 } else { FAST });
    assert_eq!(cluster.transfers, 6);
}
