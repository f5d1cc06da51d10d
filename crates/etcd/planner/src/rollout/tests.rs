//! Tests single decisions, and generated rollouts in which Pods crash, revisions change or break
//! members, leadership moves, and a former leader's eviction arrives late.

use proptest::prelude::*;

use super::*;
use crate::proptest_config::config;
use crate::quorum::quorum;

const SETTLE: Duration = Duration::from_secs(10);
/// Longest time from the decision to evict until the eviction arrives.
const MAX_EVICTION_DELAY: Duration = Duration::from_secs(7);

fn healthy(name: &str, revision: &str) -> RolloutMember {
    let pod = PodState::Present { uid: format!("{name}-{revision}"), revision: revision.into(), ready: true };
    RolloutMember {
        name: name.into(),
        pod,
        votes: true,
        serves: true,
        unused_by: None,
        ephemeral: false,
        needs_volume: false,
        crashed_recently: false,
    }
}

fn view(me: &str, members: &[RolloutMember]) -> RolloutView {
    RolloutView {
        me: me.into(),
        revision: Some("new".into()),
        members: members.to_vec(),
        voters: members.len(),
        membership_change: None,
        relies_on_dns: false,
    }
}

fn after_settling(view: &RolloutView) -> (String, Option<(String, EvictionReason)>) {
    let mut planner = RolloutPlanner::new(SETTLE);
    let first = planner.plan(view, Duration::ZERO);
    assert!(
        first.evict.is_none_or(|target| target.reason == EvictionReason::OnlyMember),
        "{:?}",
        first.status
    );
    let then = planner.plan(view, SETTLE);
    (then.status.unwrap_or_default(), then.evict.map(|target| (target.name, target.reason)))
}

#[test]
fn volumes_are_replaced_one_at_a_time_and_never_the_last_copy() {
    let needs_volume = |name| RolloutMember { needs_volume: true, ..healthy(name, "new") };
    let next = |members: &[RolloutMember]| after_settling(&view("a", members)).1.map(|(name, _)| name);
    let joining = RolloutMember { votes: false, serves: false, ..healthy("c", "new") };

    assert_eq!(next(&["a", "b", "c"].map(needs_volume)).as_deref(), Some("c"));
    assert_eq!(next(&[needs_volume("a"), needs_volume("b"), joining]), None);
    assert_eq!(next(&[needs_volume("a"), healthy("b", "new"), healthy("c", "new")]).as_deref(), Some("a"));

    let alone = RolloutPlanner::new(SETTLE).plan(&view("a", &[needs_volume("a")]), SETTLE);
    assert_eq!(alone.evict, None);
}

#[test]
fn a_joining_member_keeps_its_volume_until_the_others_are_a_quorum_of_all_members() {
    let joining =
        |name, revision| RolloutMember { votes: false, needs_volume: true, ..healthy(name, revision) };
    let plan = |members: &[RolloutMember], voters| {
        let (mut planner, view) = (RolloutPlanner::new(SETTLE), RolloutView { voters, ..view("a", members) });
        planner.plan(&view, Duration::ZERO);
        let plan = planner.plan(&view, SETTLE);
        assert!(plan.status.is_some(), "the leader must keep looking");
        (plan.evict.map(|target| target.name), plan.replaces_volume)
    };

    // If "c" became a voter and lost its volume, "a" would be left without a quorum.
    assert_eq!(plan(&[healthy("a", "new"), joining("b", "new"), joining("c", "new")], 1), (None, false));
    assert_eq!(
        plan(&[healthy("a", "new"), joining("b", "old"), joining("c", "new")], 1),
        (Some("b".into()), false)
    );
    assert_eq!(
        plan(&[healthy("a", "new"), healthy("b", "new"), joining("c", "new")], 2),
        (Some("c".into()), true)
    );
}

#[test]
fn highest_ordinal_goes_first_and_the_leader_last() {
    let members = [healthy("e-0", "old"), healthy("e-1", "old"), healthy("e-2", "old")];
    assert_eq!(after_settling(&view("e-2", &members)).1, Some(("e-1".into(), EvictionReason::OthersHealthy)));
    assert_eq!(after_settling(&view("e-1", &members)).1, Some(("e-2".into(), EvictionReason::OthersHealthy)));
    let members = [healthy("e-0", "new"), healthy("e-1", "old"), healthy("e-2", "new")];
    let (status, evict) = after_settling(&view("e-1", &members));
    assert_eq!(evict, Some(("e-1".into(), EvictionReason::Leader)));
    assert!(status.starts_with("2 of 3 members at revision new; next: e-1 (leader, last)"), "{status}");
    let all = [healthy("e-0", "new"), healthy("e-1", "new"), healthy("e-2", "new")];
    assert_eq!(after_settling(&view("e-1", &all)), (String::new(), None));
}

#[test]
fn single_member_is_evicted_immediately() {
    let mut planner = RolloutPlanner::new(SETTLE);
    let update = planner.plan(&view("e-0", &[healthy("e-0", "old")]), Duration::ZERO);
    assert_eq!(update.evict.map(|target| target.reason), Some(EvictionReason::OnlyMember));
}

#[test]
fn the_only_copy_blocks_the_update_until_other_members_have_the_data() {
    let only = |revision| RolloutMember { ephemeral: true, ..healthy("e-0", revision) };
    let plan = |member| RolloutPlanner::new(SETTLE).plan(&view("e-0", &[member]), SETTLE);
    assert_eq!(plan(only("old")), RolloutPlan { blocked: Some("e-0".into()), ..RolloutPlan::default() });
    assert_eq!(plan(only("new")), RolloutPlan::default());
    let scaled = [only("old"), healthy("e-1", "new"), healthy("e-2", "new")];
    assert_eq!(after_settling(&view("e-0", &scaled)).1, Some(("e-0".into(), EvictionReason::Leader)));
}

proptest! {
    #![proptest_config(config(256))]

    #[test]
    fn ephemeral_data_is_deleted_only_if_a_majority_has_it(
        states in prop::collection::vec(any::<[bool; 3]>(), 1..6), surplus in 0..2_usize,
    ) {
        let member = |(number, [updated, votes, serves]): (usize, [bool; 3])| RolloutMember {
            votes, serves, ephemeral: true, ..healthy(&format!("e-{number}"), if updated { "new" } else { "old" })
        };
        let members: Vec<_> = states.into_iter().enumerate().map(member).collect();
        let voters = members.iter().filter(|member| member.votes).count() + surplus;
        if let (_, Some((evicted, _))) = after_settling(&RolloutView { voters, ..view("e-0", &members) }) {
            let copies = members.iter().filter(|member| member.name != evicted && member.votes && member.serves);
            prop_assert!(2 * copies.count() > voters);
        }
    }
}

#[test]
fn unhealthy_member_goes_first_unless_quorum_is_at_risk() {
    let unhealthy = |mut member: RolloutMember| {
        member.serves = false;
        member
    };
    let members = [healthy("e-0", "old"), unhealthy(healthy("e-1", "old")), healthy("e-2", "old")];
    assert_eq!(after_settling(&view("e-0", &members)).1, Some(("e-1".into(), EvictionReason::Unhealthy)));
    let members = [healthy("e-0", "old"), unhealthy(healthy("e-1", "new")), healthy("e-2", "old")];
    let (status, evict) = after_settling(&view("e-0", &members));
    assert_eq!(evict, None);
    assert_eq!(status, "1 of 3 members at revision new; next: e-2, waiting for e-1 to serve");
    let members = [healthy("e-0", "old"), unhealthy(healthy("e-1", "old")), unhealthy(healthy("e-2", "old"))];
    let (status, evict) = after_settling(&view("e-0", &members));
    assert_eq!(evict, None);
    assert!(
        status.ends_with("waiting for more serving members: quorum needs 2 of 3, but only 1 would remain"),
        "{status}"
    );
}

#[test]
fn waits_for_missing_pods_membership_changes_and_the_controller() {
    let mut away = healthy("e-1", "new");
    away.pod = PodState::Terminating;
    let members = [healthy("e-0", "old"), away.clone(), healthy("e-2", "old")];
    let (status, evict) = after_settling(&view("e-0", &members));
    assert_eq!((evict, status.contains("waiting for e-1 to restart")), (None, true), "{status}");
    away.pod = PodState::Missing;
    let mut unhealthy = healthy("e-2", "old");
    unhealthy.serves = false;
    assert_eq!(after_settling(&view("e-0", &[healthy("e-0", "old"), away, unhealthy])).1, None);
    let mut joining = view("e-0", &[healthy("e-0", "old"), healthy("e-1", "old"), healthy("e-2", "old")]);
    joining.membership_change = Some("e-4 to leave".into());
    assert_eq!(after_settling(&joining).1, None);
    joining.revision = None;
    assert_eq!(after_settling(&joining).1, None);
}

#[test]
fn a_healthy_member_stays_until_the_api_servers_can_use_the_others() {
    let unused = |member| RolloutMember { unused_by: Some("api".into()), ..member };
    let waiting = view("e-0", &[healthy("e-0", "old"), healthy("e-1", "old"), unused(healthy("e-2", "new"))]);
    let (status, evict) = after_settling(&waiting);
    assert_eq!(
        (evict, status.ends_with("next: e-1, waiting for api to reach e-2")),
        (None, true),
        "{status}"
    );
    let mut planner = RolloutPlanner::new(Duration::ZERO);
    assert_eq!(planner.plan(&waiting, Duration::ZERO).unreached, None);
    let unreached = UnreachedMember { server: "api".into(), member: "e-2".into() };
    assert_eq!(planner.plan(&waiting, REACH_TIMEOUT).unreached, Some(unreached));
    let itself = view("e-0", &[healthy("e-0", "old"), unused(healthy("e-1", "old")), healthy("e-2", "old")]);
    assert_eq!(after_settling(&itself).1, Some(("e-1".into(), EvictionReason::OthersHealthy)));
    let mut repair = waiting;
    repair.members[1].serves = false;
    assert_eq!(after_settling(&repair).1, Some(("e-1".into(), EvictionReason::Unhealthy)));
}

#[test]
fn a_recent_crash_pauses_the_rollout_only_if_it_is_of_an_updated_member_and_the_next_one_is_good() {
    let crashed = |name, revision| RolloutMember { crashed_recently: true, ..healthy(name, revision) };
    let evicted =
        |members: [RolloutMember; 3]| after_settling(&view("e-0", &members)).1.map(|(name, _)| name);

    let paused = view("e-0", &[healthy("e-0", "old"), healthy("e-1", "old"), crashed("e-2", "new")]);
    let (status, evict) = after_settling(&paused);
    assert_eq!(evict, None);
    assert!(status.ends_with("next: e-1, waiting for e-2 to run for 120s without a crash"), "{status}");
    assert_eq!(RolloutPlanner::new(SETTLE).plan(&paused, SETTLE).crashed.as_deref(), Some("e-2"));

    // The update may be the fix for a member that crashed before it.
    let before_the_update = [healthy("e-0", "old"), crashed("e-1", "old"), healthy("e-2", "old")];
    assert_eq!(evicted(before_the_update).as_deref(), Some("e-1"));

    let revert = [crashed("e-0", "new"), healthy("e-1", "new"), crashed("e-2", "old")];
    assert_eq!(evicted(revert).as_deref(), Some("e-2"));

    let complete = view("e-0", &[healthy("e-0", "new"), healthy("e-1", "new"), crashed("e-2", "new")]);
    assert_eq!(RolloutPlanner::new(SETTLE).plan(&complete, SETTLE), RolloutPlan::default());
}

#[test]
fn members_without_address_hints_also_wait_for_dns_caches() {
    let members = [healthy("e-0", "old"), healthy("e-1", "old"), healthy("e-2", "new")];
    let view = RolloutView { relies_on_dns: true, ..view("e-0", &members) };

    for (settle, expected) in [(SETTLE, DNS_WAIT), (2 * DNS_WAIT, 2 * DNS_WAIT)] {
        let mut planner = RolloutPlanner::new(settle);
        let evicted_at =
            (0..100).map(Duration::from_secs).find(|now| planner.plan(&view, *now).evict.is_some());
        assert_eq!(evicted_at, Some(expected));
    }
}

#[test]
fn settle_time_restarts_when_the_choice_changes() {
    let members = [healthy("e-0", "old"), healthy("e-1", "old"), healthy("e-2", "old")];
    let now = view("e-0", &members);
    let mut planner = RolloutPlanner::new(SETTLE);
    assert_eq!(planner.plan(&now, Duration::ZERO).evict, None);
    let mut blip = now.clone();
    blip.members[1].serves = false;
    assert_eq!(planner.plan(&blip, SETTLE / 2).evict, None);
    assert_eq!(planner.plan(&now, SETTLE).evict, None);
    assert!(planner.plan(&now, SETTLE * 2).evict.is_some());
}

/// The true state of a member.
#[derive(Debug, Clone)]
struct Real {
    /// `None` if the Pod does not exist.
    pod: Option<RealPod>,
    /// The member's etcd is down until this time, although its Pod exists.
    down_until: Duration,
}

#[derive(Debug, Clone)]
struct RealPod {
    uid: u32,
    revision: u32,
    leaving: bool,
    ready: bool,
    crashed_at: Option<Duration>,
}

#[derive(Debug)]
struct World {
    now: Duration,
    members: Vec<Real>,
    revision: u32,
    /// The highest revision so far.
    latest: u32,
    /// Revisions whose Pods never become ready.
    broken: std::collections::BTreeSet<u32>,
    leader: usize,
    planners: Vec<RolloutPlanner>,
    /// Evictions that are in flight, with the time of the decision.
    in_progress: Vec<(Duration, EvictionTarget)>,
    faults: u32,
    next_uid: u32,
    evictions: Vec<(usize, u32)>,
}

#[derive(Debug, Clone)]
enum Event {
    Pass(u64),
    Plan,
    PlanAndStall,
    Deliver,
    Lead(usize),
    Kubelet(usize),
    Crash(usize, u64),
    Revise { broken: bool },
    RollBack,
}

impl World {
    fn new(size: usize) -> Self {
        let pod = |uid| RealPod { uid, revision: 0, leaving: false, ready: true, crashed_at: None };
        let members = (0..size).map(|number| Real {
            pod: Some(pod(u32::try_from(number).unwrap())),
            down_until: Duration::ZERO,
        });
        Self {
            now: Duration::ZERO,
            members: members.collect(),
            revision: 0,
            latest: 0,
            broken: [].into(),
            leader: 0,
            planners: (0..size).map(|_| RolloutPlanner::new(SETTLE)).collect(),
            in_progress: Vec::new(),
            faults: 0,
            next_uid: 100,
            evictions: Vec::new(),
        }
    }

    fn serves(&self, member: usize) -> bool {
        let real = &self.members[member];
        real.down_until <= self.now && real.pod.as_ref().is_some_and(|pod| pod.ready && !pod.leaving)
    }

    fn serving(&self) -> usize {
        (0..self.members.len()).filter(|member| self.serves(*member)).count()
    }

    fn has_quorum(&self) -> bool {
        has_quorum(self.serving(), self.members.len())
    }

    fn away(&self) -> usize {
        self.members.iter().filter(|real| real.pod.as_ref().is_none_or(|pod| pod.leaving)).count()
    }

    fn view(&self, me: usize) -> RolloutView {
        let member = |(number, real): (usize, &Real)| RolloutMember {
            unused_by: None,
            ephemeral: false,
            needs_volume: false,
            crashed_recently: real
                .pod
                .as_ref()
                .and_then(|pod| pod.crashed_at)
                .is_some_and(|at| self.now < at + CRASH_PAUSE),
            name: format!("e-{number}"),
            pod: match &real.pod {
                None => PodState::Missing,
                Some(pod) if pod.leaving => PodState::Terminating,
                Some(pod) => PodState::Present {
                    uid: pod.uid.to_string(),
                    revision: pod.revision.to_string(),
                    ready: pod.ready,
                },
            },
            votes: true,
            serves: self.serves(number),
        };

        RolloutView {
            me: format!("e-{me}"),
            revision: Some(self.revision.to_string()),
            members: self.members.iter().enumerate().map(member).collect(),
            voters: self.members.len(),
            membership_change: None,
            relies_on_dns: false,
        }
    }

    /// Moves leadership to a serving member, if there is a quorum. The new leader's planner is
    /// reset.
    fn lead(&mut self, member: usize) {
        let candidates = (0..self.members.len()).map(|step| (member + step) % self.members.len());
        if let Some(next) =
            candidates.clone().find(|candidate| self.serves(*candidate)).filter(|_| self.has_quorum())
            && next != self.leader
        {
            self.leader = next;
            self.planners[next] = RolloutPlanner::new(SETTLE);
        }
    }

    fn plan(&mut self) -> Option<EvictionTarget> {
        if !self.serves(self.leader) {
            self.lead(self.leader);
        }
        if !self.has_quorum() || !self.serves(self.leader) {
            return None;
        }
        let me = self.leader;
        let view = self.view(me);
        let target = self.planners[me].plan(&view, self.now).evict?;
        let number: usize = target.name[2..].parse().unwrap();
        let pod = self.members[number].pod.clone().unwrap();
        assert_ne!(pod.revision, self.revision, "{target:?} is up to date: {self:#?}");
        if number == me {
            let old = |real: &&Real| real.pod.as_ref().is_some_and(|pod| pod.revision != self.revision);
            assert_eq!(self.members.iter().filter(old).count(), 1, "the leader goes last: {self:#?}");
        }
        let remain = self.serving() - usize::from(self.serves(number));
        assert!(self.members.len() == 1 || remain >= quorum(self.members.len()), "{target:?}: {self:#?}");
        Some(target)
    }

    /// Models the eviction API with a UID precondition and no disruption budget.
    fn evict(&mut self, target: &EvictionTarget) {
        let number: usize = target.name[2..].parse().unwrap();
        let away = self.away();
        let Some(pod) = self.members[number].pod.as_mut() else { return };
        if pod.uid.to_string() != target.uid || pod.leaving {
            return;
        }
        pod.leaving = true;
        self.evictions.push((number, pod.revision));
        assert_eq!(away, 0, "two Pods are down: {self:#?}");
        assert!(self.faults > 0 || self.members.len() == 1 || self.has_quorum(), "{self:#?}");
    }

    /// Advances a Pod by one step: deleted, created at the target revision, ready.
    fn kubelet(&mut self, member: usize) {
        let real = &mut self.members[member];
        match &mut real.pod {
            Some(pod) if pod.leaving => real.pod = None,
            Some(pod) => pod.ready = !self.broken.contains(&pod.revision),
            None => {
                self.next_uid += 1;
                let pod = RealPod {
                    uid: self.next_uid,
                    revision: self.revision,
                    leaving: false,
                    ready: false,
                    crashed_at: None,
                };
                real.pod = Some(pod);
            }
        }
    }

    fn apply(&mut self, event: &Event) {
        let size = self.members.len();
        match event {
            Event::Pass(seconds) => self.now += Duration::from_secs(*seconds),
            Event::Plan => {
                if let Some(target) = self.plan() {
                    self.evict(&target);
                }
            }
            Event::PlanAndStall => {
                let decided = self.plan().map(|target| (self.now, target));
                self.in_progress.extend(decided);
            }
            Event::Deliver => {
                for (at, target) in std::mem::take(&mut self.in_progress) {
                    if self.now.saturating_sub(at) <= MAX_EVICTION_DELAY {
                        self.evict(&target);
                    }
                }
            }
            Event::Lead(member) => self.lead(member % size),
            Event::Kubelet(member) => self.kubelet(member % size),
            Event::Crash(member, seconds) => {
                self.faults += 1;
                let real = &mut self.members[member % size];
                real.down_until = self.now + Duration::from_secs(*seconds);
                if let Some(pod) = &mut real.pod {
                    pod.crashed_at = Some(self.now);
                }
            }
            Event::Revise { broken } => {
                self.latest += 1;
                self.revision = self.latest;
                if *broken {
                    self.broken.insert(self.revision);
                }
            }
            Event::RollBack => self.revision = 0,
        }
    }

    fn run_without_faults(&mut self) {
        for _ in 0..200 {
            self.now += Duration::from_secs(2);
            (0..self.members.len()).for_each(|member| self.kubelet(member));
            self.apply(&Event::Plan);
        }
    }

    /// Runs for `seconds`. Each member at `revision` crashes once per `period`, and is down for 2 s.
    fn run_with_crashes(&mut self, revision: u32, period: u64, seconds: u64) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for member in 0..self.members.len() {
                self.kubelet(member);

                // The members take turns, which leaves the shortest time in which all are healthy.
                let offset = member as u64 * period / 2;
                let has_revision =
                    self.members[member].pod.as_ref().is_some_and(|pod| pod.revision == revision);
                if has_revision && (self.now.as_secs() + offset).is_multiple_of(period) {
                    self.apply(&Event::Crash(member, 2));
                }
            }
            self.apply(&Event::Plan);
        }
    }

    fn is_done(&self) -> bool {
        let done =
            |real: &Real| real.pod.as_ref().is_some_and(|pod| pod.revision == self.revision && pod.ready);
        self.members.iter().all(done)
    }
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        6 => (0_u64..8).prop_map(Event::Pass),
        6 => Just(Event::Plan),
        2 => Just(Event::PlanAndStall),
        2 => Just(Event::Deliver),
        2 => (0_usize..5).prop_map(Event::Lead),
        6 => (0_usize..5).prop_map(Event::Kubelet),
        1 => (0_usize..5, 0_u64..40).prop_map(|(member, seconds)| Event::Crash(member, seconds)),
        1 => any::<bool>().prop_map(|broken| Event::Revise { broken }),
        1 => Just(Event::RollBack),
    ]
}

/// Events that make leadership move while an eviction is in flight.
fn race() -> impl Strategy<Value = Event> {
    prop_oneof![
        6 => Just(Event::Plan),
        3 => Just(Event::PlanAndStall),
        1 => Just(Event::Deliver),
        1 => (0_usize..3).prop_map(Event::Lead),
    ]
}

fn size() -> impl Strategy<Value = usize> {
    prop_oneof![Just(1_usize), Just(3), Just(5)]
}

proptest! {
    #![proptest_config(config(400))]

    #[test]
    fn evicts_one_pod_at_a_time_and_never_breaks_quorum(
        size in size(),
        events in proptest::collection::vec(event(), 0..150),
    ) {
        let mut world = World::new(size);
        for event in &events {
            world.apply(event);
        }
        // The spec is fixed, and no eviction is in flight.
        world.in_progress.clear();
        world.now += Duration::from_secs(60);
        world.apply(&Event::Revise { broken: false });
        // A single member that cannot start is not a leader. Its Pod must be deleted manually.
        prop_assume!(size > 1 || world.members[0].pod.as_ref().is_none_or(|pod| !world.broken.contains(&pod.revision)));
        world.run_without_faults();
        prop_assert!(world.is_done(), "{world:#?}");
    }

    #[test]
    fn old_and_new_leader_never_evict_concurrently(events in proptest::collection::vec(race(), 0..60)) {
        let mut world = World::new(3);
        world.apply(&Event::Revise { broken: false });
        for event in &events {
            world.apply(&Event::Pass(1));
            world.apply(event);
        }
    }

    #[test]
    fn without_faults_each_pod_is_evicted_once_and_the_leader_last(size in size(), leader in 0_usize..5) {
        let mut world = World::new(size);
        world.lead(leader % size);
        let leader = world.leader;
        world.apply(&Event::Revise { broken: false });
        world.run_without_faults();
        prop_assert!(world.is_done());
        let mut members: Vec<usize> = world.evictions.iter().map(|(member, _)| *member).collect();
        prop_assert_eq!(members.last(), Some(&leader));
        members.sort_unstable();
        prop_assert_eq!(members, (0..size).collect::<Vec<_>>());
    }

    #[test]
    fn repeated_crashes_stop_a_rollout_and_a_revert_does_not_wait_for_them(period in 10_u64..100) {
        let mut world = World::new(3);
        world.apply(&Event::Revise { broken: false });

        // Both followers are updated before the first crash.
        while world.evictions.len() < 2 {
            world.run_with_crashes(u32::MAX, period, 1);
        }
        world.run_with_crashes(u32::MAX, period, 3);
        world.apply(&Event::Crash(2, 2));
        world.run_with_crashes(1, period, 1000);
        prop_assert_eq!(world.evictions.len(), 2, "the last good member stays");

        world.apply(&Event::RollBack);
        world.run_with_crashes(1, period, 4 * SETTLE.as_secs());
        prop_assert!(world.is_done(), "{world:#?}");
    }

    #[test]
    fn broken_revision_stops_after_one_pod_and_a_fix_completes_the_rollout(
        size in prop_oneof![Just(3_usize), Just(5)],
        back in any::<bool>(),
    ) {
        let mut world = World::new(size);
        world.apply(&Event::Revise { broken: true });
        world.run_without_faults();
        prop_assert_eq!(world.evictions.len(), 1);
        prop_assert_eq!(world.serving(), size - 1);
        world.apply(&if back { Event::RollBack } else { Event::Revise { broken: false } });
        world.run_without_faults();
        prop_assert!(world.is_done());
        prop_assert_eq!(world.evictions.len(), if back { 2 } else { 1 + size });
        prop_assert_eq!(world.evictions[0].0, world.evictions[1].0, "the unhealthy Pod goes first");
    }
}
