//! Tests single decisions, and generated histories in which databases grow and are compacted,
//! members fail and recover, leadership moves during a request, and NOSPACE is raised.

use proptest::prelude::*;

use super::*;
use crate::proptest_config::config;

const USUAL: DefragmentationPolicy =
    DefragmentationPolicy { free_percent: 50, free_bytes: 100 * MIB, stable_period: Duration::from_secs(30) };
const STABLE: Duration = MIN_DEFRAGMENTATION_SETTLE_TIME;
const GIB: u64 = 1024 * MIB;
/// Longest time from a request to the start of the defragmentation, in seconds.
const MAX_REQUEST_DELAY: u64 = 5;

/// Longest time until the member's supervisor reports the defragmentation, in seconds.
const MAX_REPORT_DELAY: u64 = 4;

fn policy() -> DefragmentationPolicy {
    DefragmentationPolicy { stable_period: STABLE, ..USUAL }
}

fn defragmenter() -> Defragmenter {
    Defragmenter::new(Some(policy()))
}

/// Returns the member that the action defragments.
fn member_of(action: DefragmentationAction) -> Option<u64> {
    match action {
        DefragmentationAction::Defragment(id) => Some(id.0),
        _ => None,
    }
}

fn with_disk(disk_free_bytes: u64) -> MemberCapacity {
    MemberCapacity { disk_free_bytes, ..MemberCapacity::default() }
}

fn member(id: u64, file_mib: u64, used_mib: u64) -> MemberSpace {
    let database =
        DatabaseSpace { file_bytes: file_mib * MIB, used_bytes: used_mib * MIB, quota_bytes: Some(2 * GIB) };
    MemberSpace {
        id: MemberId(id),
        name: format!("e-{id}"),
        votes: true,
        serves: true,
        defragmenting: false,
        database: Some(database),
        capacity: Some(with_disk(10 * GIB)),
    }
}

fn view(me: u64, members: &[MemberSpace]) -> SpaceView {
    SpaceView {
        me: MemberId(me),
        members: members.to_vec(),
        writes_stopped: false,
        revision: 7,
        waiting_for: None,
    }
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Returns the member that is chosen after the stable period, and the status.
fn after_stable_period(view: &SpaceView) -> (Option<u64>, String) {
    let mut defragmenter = defragmenter();
    if view.writes_stopped {
        assert_eq!(defragmenter.plan(view, Duration::ZERO).action, DefragmentationAction::Compact);
        defragmenter.compacted(Some(7), Duration::ZERO);
    }
    assert_eq!(
        member_of(defragmenter.plan(view, Duration::ZERO).action),
        None,
        "the stable period was skipped"
    );
    let stable = if view.writes_stopped { NOSPACE_STABLE_PERIOD } else { STABLE };
    let then = defragmenter.plan(view, stable);
    (member_of(then.action), then.status.unwrap_or_default())
}

#[test]
fn thresholds_are_half_the_file_or_a_tenth_near_the_quota() {
    let three = |file, used| {
        after_stable_period(&view(0, &[member(0, 10, 9), member(1, file, used), member(2, 10, 9)])).0
    };
    assert_eq!(three(400, 200), Some(1));
    assert_eq!(three(400, 201), None, "less than half");
    assert_eq!(three(198, 99), None, "less than 100 MiB");
    assert_eq!(three(1639, 1475), Some(1), "near the quota of 2048 MiB");
    assert_eq!(three(1639, 1500), None, "near the quota, but full of live data");
    assert_eq!(three(1637, 1400), None, "not near it");
    assert_eq!(three(0, 0), None);
}

#[test]
fn largest_gain_goes_first_and_the_leader_last() {
    let members = [member(0, 900, 1), member(1, 400, 100), member(2, 500, 100)];
    assert_eq!(after_stable_period(&view(0, &members)).0, Some(2));
    let members = [member(0, 900, 1), member(1, 400, 100), member(2, 100, 100)];
    assert_eq!(after_stable_period(&view(0, &members)).0, Some(1));
    let members = [member(0, 900, 1), member(1, 100, 100), member(2, 100, 100)];
    let (next, status) = after_stable_period(&view(0, &members));
    assert_eq!(next, Some(0));
    assert_eq!(status, "next: e-0 (leader, last), after all members have been serving for 6s");
}

#[test]
fn any_problem_blocks_defragmentation() {
    let members = [member(0, 10, 9), member(1, 400, 100), member(2, 10, 9)];
    let blocked = |change: &dyn Fn(&mut SpaceView), status: &str| {
        let mut view = view(0, &members);
        change(&mut view);
        assert_eq!(after_stable_period(&view), (None, status.to_owned()));
    };
    blocked(&|view| view.members[2].serves = false, "next: e-1, waiting for e-2 to serve");
    blocked(&|view| view.members[0].votes = false, "next: e-1, waiting for e-0 to vote");
    blocked(
        &|view| view.waiting_for = Some("the update of the Pods".into()),
        "next: e-1, waiting for the update of the Pods",
    );
    blocked(
        &|view| view.members[1].capacity = None,
        "next: e-1, waiting for its supervisor to report free disk space and memory at its `health` address",
    );
    blocked(
        &|view| view.members[1].capacity = Some(with_disk(150 * MIB)),
        "cannot defragment e-1: it needs 200 MiB of free disk space. Expand its volume",
    );
}

#[test]
fn full_disk_does_not_block_other_members() {
    let mut members = [member(0, 900, 99), member(1, 800, 100), member(2, 10, 9)];
    members[1].capacity = Some(with_disk(0));
    assert_eq!(after_stable_period(&view(0, &members)).0, Some(0));
}

#[test]
fn single_member_is_defragmented_only_near_the_quota() {
    assert_eq!(after_stable_period(&view(0, &[member(0, 1000, 100)])), (None, String::new()));
    assert_eq!(after_stable_period(&view(0, &[member(0, 1700, 100)])).0, Some(0));
}

#[test]
fn stable_period_restarts_after_every_problem() {
    let well = view(0, &[member(0, 10, 9), member(1, 400, 100)]);
    let mut failed = well.clone();
    failed.members[0].serves = false;
    let mut defragmenter = defragmenter();
    for (at, seen) in [(0, &well), (5, &failed), (6, &well), (11, &well)] {
        assert_eq!(member_of(defragmenter.plan(seen, seconds(at)).action), None, "at {at}");
    }
    defragmenter.reset();
    assert_eq!(
        member_of(defragmenter.plan(&well, seconds(12)).action),
        None,
        "another member was the leader meanwhile"
    );
    assert_eq!(member_of(defragmenter.plan(&well, seconds(18)).action), Some(1));
    assert_eq!(defragmenter.plan(&well, seconds(60)).status.unwrap(), "e-1 is being defragmented");
}

#[test]
fn repeated_fragmentation_backs_off() {
    for (file, most) in [(1000, 14), (1700, 24 * 10 + 5)] {
        let churning = view(0, &[member(0, 10, 9), member(1, file, 100)]);
        let mut defragmenter = defragmenter();
        let mut done = 0;
        for at in (0..10 * 24 * 3600).step_by(10) {
            if member_of(defragmenter.plan(&churning, seconds(at)).action).is_some() {
                done += 1;
                defragmenter.finished(seconds(at));
            }
        }
        assert!((10..=most).contains(&done), "{done} times in ten days");
    }
}

/// Runs the supervisors of `count` large members for `minutes`. Member 0 leads first, and `successors` picks
/// each next leader. Returns each action, and whether its member led.
fn large_cluster(
    count: u64,
    successors: &[usize],
    outcome: Outcome,
    minutes: u64,
) -> (Vec<MemberSpace>, Vec<(DefragmentationAction, bool)>) {
    let mut members: Vec<MemberSpace> = (0..count).map(|id| member(id, 1500, 680)).collect();
    let mut supervisors: Vec<Defragmenter> = members.iter().map(|_| defragmenter()).collect();
    let (mut leader, mut successors, mut actions) = (0, successors.iter().cycle(), Vec::new());

    for now in (0..minutes * 60).map(seconds) {
        for (ordinal, member) in members.iter_mut().enumerate() {
            let database = member.database.as_mut().unwrap();
            if ordinal != leader {
                supervisors[ordinal].reset();
                supervisors[ordinal].observe_follower(member.id, database.file_bytes, now);
            }
            if outcome == Outcome::Refills {
                database.file_bytes = 1500 * MIB;
            }
        }

        let action = supervisors[leader].plan(&view(members[leader].id.0, &members), now).action;
        let target = match action {
            DefragmentationAction::Defragment(id) => usize::try_from(id.0).unwrap(),
            DefragmentationAction::HandOver => leader,
            _ => continue,
        };
        actions.push((action, target == leader));

        if outcome == Outcome::Fails {
            supervisors[leader].failed(now);
            continue;
        }
        supervisors[leader].finished(now);
        if member_of(action).is_some() {
            members[target].database.as_mut().unwrap().file_bytes = 680 * MIB;
        } else {
            leader = (leader + 1 + successors.next().unwrap() % (members.len() - 1)) % members.len();
        }
    }

    (members, actions)
}

/// What a defragmentation achieves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Shrinks,
    Refills,
    Fails,
}

#[test]
fn a_large_leader_hands_over_before_its_turn() {
    use DefragmentationAction::{Defragment, HandOver};
    let actions = |count| -> Vec<_> {
        large_cluster(count, &[0], Outcome::Shrinks, 5).1.into_iter().map(|(action, _)| action).collect()
    };
    let [leader, first, second] = [0, 1, 2].map(MemberId);
    assert_eq!(actions(3), [Defragment(first), Defragment(second), HandOver, Defragment(leader)]);
    assert_eq!(actions(2), [Defragment(first), HandOver, Defragment(leader)]);

    let small = [0, 1, 2].map(|id| member(id, if id == 0 { 900 } else { 99 }, 99));
    assert_eq!(
        after_stable_period(&view(0, &small)).0,
        Some(0),
        "a small leader blocks clients only briefly"
    );
}

proptest! {
    #![proptest_config(config(64))]

    #[test]
    fn large_members_are_defragmented_as_followers(
        count in 2..=5_u64,
        successors in prop::collection::vec(0..4_usize, 1..6),
    ) {
        let (members, actions) = large_cluster(count, &successors, Outcome::Shrinks, 5);
        prop_assert!(members.iter().all(|it| it.database.unwrap().free_bytes() == 0), "{actions:?}");
        prop_assert!(actions.iter().all(|(action, leads)| member_of(*action).is_none() || !leads));
    }

    #[test]
    fn futile_defragmentations_do_not_keep_moving_the_leadership(
        count in 2..=5_u64,
        successors in prop::collection::vec(0..4_usize, 1..6),
        outcome in prop::sample::select(vec![Outcome::Refills, Outcome::Fails]),
    ) {
        let actions = |minutes| large_cluster(count, &successors, outcome, minutes).1;
        prop_assert_eq!(actions(10), actions(30));
    }
}

/// A view with an active NOSPACE alarm.
fn stopped(members: &[MemberSpace]) -> SpaceView {
    SpaceView { writes_stopped: true, ..view(0, members) }
}

#[test]
fn nospace_defragments_only_full_members_and_then_disarms() {
    let mut members = [member(0, 1900, 300), member(1, 1844, 300), member(2, 1843, 100)];
    let mut defragmenter = defragmenter();
    assert_eq!(defragmenter.plan(&stopped(&members), seconds(0)).action, DefragmentationAction::Compact);
    defragmenter.compacted(Some(7), seconds(1));
    let mut done = Vec::new();
    for at in 1..40 {
        match defragmenter.plan(&stopped(&members), seconds(at)).action {
            DefragmentationAction::Defragment(id) => {
                done.push((id.0, at));
                defragmenter.finished(seconds(at));
                members[usize::try_from(id.0).unwrap()] = member(id.0, 300, 300);
            }
            DefragmentationAction::Disarm => {
                // The third member is below 90% of its 2048 MiB quota.
                assert_eq!(done, [(1, 11), (0, 22)], "the leader last");
                return;
            }
            DefragmentationAction::Nothing => {}
            other => panic!("{other:?} at {at}"),
        }
    }
    panic!("never: {done:?}");
}

#[test]
fn without_a_policy_only_nospace_triggers_defragmentation() {
    let full = [member(0, 1900, 300)];
    let mut never = Defragmenter::new(None);
    assert!(!never.is_needed(&view(0, &full), seconds(100)));
    assert_eq!(never.plan(&view(0, &full), seconds(100)).status, None);
    assert!(never.is_needed(&stopped(&full), seconds(100)));
    never.plan(&stopped(&full), seconds(100));
    never.compacted(Some(7), seconds(100));
    never.plan(&stopped(&full), seconds(100));
    assert_eq!(member_of(never.plan(&stopped(&full), seconds(110)).action), Some(0));
}

#[test]
fn the_history_of_a_full_database_is_kept_until_writes_stop() {
    let full = [member(0, 2048, 2040), member(1, 2048, 2040), member(2, 2048, 2040)];
    let mut defragmenter = defragmenter();
    for now in [0, 100, 10_000] {
        assert_eq!(defragmenter.plan(&view(0, &full), seconds(now)).action, DefragmentationAction::Nothing);
    }
    assert_eq!(defragmenter.plan(&stopped(&full), seconds(10_001)).action, DefragmentationAction::Compact);
}

#[test]
fn status_reports_both_a_full_quota_and_a_full_disk() {
    let mut members = [member(0, 2048, 2000), member(1, 2048, 2000), member(2, 2048, 2000)];
    for member in &mut members {
        member.capacity = Some(with_disk(500 * MIB));
    }
    let (action, status) = after_stable_period(&stopped(&members));
    assert_eq!(action, None);
    assert_eq!(
        status,
        "live data fills the 2048 MiB quota on e-0, e-1, e-2; \
         cannot defragment e-0: it needs 2100 MiB of free disk space. Expand its volume"
    );
    members[2].capacity = Some(with_disk(10 * GIB));
    assert_eq!(after_stable_period(&stopped(&members)).0, Some(2), "repacking the pages may help");
}

#[test]
fn nospace_skips_failed_members_but_waits_for_a_running_defragmentation() {
    let mut members = [member(0, 2000, 300), member(1, 2000, 300), member(2, 2000, 300)];
    members[1].serves = false;
    assert_eq!(after_stable_period(&stopped(&members)).0, Some(2));
    members[1].defragmenting = true;
    assert_eq!(
        after_stable_period(&stopped(&members)),
        (None, "next: e-2, waiting for e-1 to be defragmented".to_owned())
    );
    members[1].defragmenting = false;
    members[2].serves = false;
    assert_eq!(
        after_stable_period(&stopped(&members)),
        (None, "next: e-0, waiting for a quorum to serve".to_owned())
    );
}

#[test]
fn alarm_stays_until_all_serving_members_report_their_size() {
    let mut members = [member(0, 300, 300), member(1, 300, 300), member(2, 300, 300)];
    members[1].database = None;
    let mut defragmenter = defragmenter();
    defragmenter.plan(&stopped(&members), seconds(0));
    defragmenter.compacted(Some(7), seconds(0));
    let plan = defragmenter.plan(&stopped(&members), seconds(10));
    assert_eq!(plan.action, DefragmentationAction::Nothing);
    assert_eq!(plan.status.unwrap(), "waiting for e-1 to report its database size");
    members[1].serves = false;
    assert_eq!(defragmenter.plan(&stopped(&members), seconds(12)).action, DefragmentationAction::Disarm);
}

#[test]
fn failed_defragmentation_blocks_no_other_member_and_is_retried_after_a_minute() {
    let members = [member(0, 2000, 300), member(1, 2000, 300), member(2, 2000, 1900)];
    let mut defragmenter = defragmenter();
    let mut tried = Vec::new();
    for at in 0..90 {
        let plan = defragmenter.plan(&stopped(&members), seconds(at));
        match plan.action {
            DefragmentationAction::Compact => defragmenter.compacted(Some(7), seconds(at)),
            DefragmentationAction::Defragment(id) => {
                tried.push((id.0, at));
                // The attempt fails.
                defragmenter.finished(seconds(at));
            }
            DefragmentationAction::Nothing => {}
            other => panic!("{other:?}, although all are full"),
        }
    }
    // The third member is full of live data, so its retry comes after ten minutes.
    assert_eq!(tried, [(1, 11), (2, 22), (0, 33), (1, 81)]);
}

#[test]
fn stable_period_restarts_when_the_serving_set_changes() {
    let mut members = [member(0, 2000, 300), member(1, 2000, 300), member(2, 2000, 300)];
    let mut defragmenter = defragmenter();
    defragmenter.plan(&stopped(&members), seconds(0));
    defragmenter.compacted(Some(7), seconds(0));
    defragmenter.plan(&stopped(&members), seconds(0));
    members[2].serves = false;
    assert_eq!(member_of(defragmenter.plan(&stopped(&members), seconds(10)).action), None);
    assert_eq!(member_of(defragmenter.plan(&stopped(&members), seconds(20)).action), Some(1));
}

/// The members are defragmented without gain just before objects are deleted.
#[test]
fn deleting_objects_shortens_the_backoff() {
    let mut members = [member(0, 2000, 1990), member(1, 2000, 1990), member(2, 2000, 1990)];
    let mut defragmenter = defragmenter();
    let mut done: Vec<(u64, u64)> = Vec::new();
    let mut compactions = Vec::new();

    for at in 0..120 {
        let deleted = at >= 34;
        if at == 50 {
            // etcd reports the last deletions late.
            members = [member(0, 2000, 300), member(1, 2000, 300), member(2, 2000, 300)];
        }
        let mut view = stopped(&members);
        view.revision = if deleted { 8 } else { 7 };
        match defragmenter.plan(&view, seconds(at)).action {
            DefragmentationAction::Compact => {
                compactions.push(at);
                defragmenter.compacted(Some(view.revision), seconds(at));
            }
            DefragmentationAction::Defragment(id) => {
                done.push((id.0, at));
                defragmenter.finished(seconds(at));
                if at >= 50 {
                    members[usize::try_from(id.0).unwrap()] = member(id.0, 300, 300);
                }
            }
            DefragmentationAction::Nothing => {}
            DefragmentationAction::Disarm => break,
            DefragmentationAction::HandOver => panic!("writes are stopped anyway"),
        }
    }

    assert_eq!(compactions, [0, 34]);
    assert_eq!(done, [(1, 11), (2, 22), (0, 33), (1, 81), (2, 92), (0, 103)]);
}

proptest! {
    #![proptest_config(config(256))]

    #[test]
    fn a_defragmentation_starts_only_if_it_can_finish(
        (used, heap, limit) in (0..1800_u64, 0..2300_u64, prop_oneof![512..8192_u64, Just(8192)]),
        (sends_snapshot, was_interrupted, writes_stopped) in any::<(bool, bool, bool)>(),
    ) {
        let (heap_bytes, memory_limit_bytes) = (heap * MIB, Some(limit * MIB));
        let capacity =
            MemberCapacity { heap_bytes, memory_limit_bytes, sends_snapshot, was_interrupted, ..with_disk(10 * GIB) };
        let only = MemberSpace { capacity: Some(capacity), ..member(0, 2048, used) };
        let view = SpaceView { writes_stopped, ..view(0, &[only]) };
        if after_stable_period(&view).0.is_some() {
            prop_assert!(heap + 2 * used < limit && !sends_snapshot && !was_interrupted);
        } else if !sends_snapshot {
            prop_assert!(was_interrupted || limit < 4 * 2048, "four times the quota is enough");
            prop_assert!(writes_stopped || defragmenter().warning(&view).is_some());
            prop_assert!(!defragmenter().is_urgent(&view, STABLE), "the backup would wait in vain");
        }
    }
}

#[test]
fn an_interrupted_defragmentation_needs_more_memory_or_less_data() {
    let interruption = Interruption { used_bytes: 400, memory_limit_bytes: Some(512) };
    let cases = [(301, Some(512)), (400, Some(511)), (300, Some(512)), (400, Some(513)), (400, None)];
    assert_eq!(
        cases.map(|(used, limit)| interruption.allows_retry(used, limit)),
        [false, false, true, true, true]
    );
    assert!(!Interruption { memory_limit_bytes: None, ..interruption }.allows_retry(400, None));
    assert!(Interruption { used_bytes: 64, ..interruption }.allows_retry(64, Some(512)));
    assert!(!Interruption { used_bytes: 65, ..interruption }.allows_retry(65, Some(512)));
}

#[test]
fn a_database_full_of_live_data_interrupts_the_backup_once() {
    let (full, mut defragmenter) = (stopped(&[member(0, 2048, 2000)]), defragmenter());
    assert!(!defragmenter.is_urgent(&view(0, &[member(0, 2000, 300)]), seconds(0)), "writes still work");
    assert!(defragmenter.is_urgent(&full, seconds(0)));
    defragmenter.compacted(Some(7), seconds(0));
    defragmenter.plan(&full, seconds(0));
    assert_eq!(member_of(defragmenter.plan(&full, seconds(10)).action), Some(0));
    defragmenter.finished(seconds(11));
    assert!(!defragmenter.is_urgent(&full, seconds(9000)));
    assert!(defragmenter.is_urgent(&stopped(&[member(0, 2000, 300)]), seconds(9000)));
}

/// Expiring leases cause continuous deletions.
#[test]
fn continuous_deletions_do_not_block_defragmentation() {
    let members = [member(0, 2000, 1990), member(1, 2000, 1990), member(2, 2000, 1990)];
    let mut defragmenter = defragmenter();
    let mut done: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut compactions = Vec::new();

    for at in 0..3600 {
        let mut view = stopped(&members);
        view.revision = 7 + i64::try_from(at).unwrap();
        match defragmenter.plan(&view, seconds(at)).action {
            DefragmentationAction::Compact => {
                compactions.push(at);
                defragmenter.compacted(Some(view.revision), seconds(at));
            }
            DefragmentationAction::Defragment(id) => {
                done.entry(id.0).or_default().push(at);
                let settled = compactions.last().is_some_and(|compacted| at - compacted >= 4);
                assert!(settled, "at {at}, before a compaction was seen");
                defragmenter.finished(seconds(at));
            }
            DefragmentationAction::Nothing => {}
            other => panic!("{other:?}, although all are full"),
        }
    }

    assert!(compactions.array_windows().all(|[one, next]| next - one >= 10), "{compactions:?}");
    // 1, 2, 4, 8 and then every 10 minutes.
    assert!(done.values().all(|times| (7..=9).contains(&times.len())), "{done:?}");
}

#[derive(Debug, Clone)]
enum Event {
    Grow(usize, u64),
    Compact(u64),
    Fail(usize),
    Recover,
    Lead(usize),
    Other(bool),
    Stop,
    Pass(u64),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        2 => (0_usize..5, 1_u64..600).prop_map(|(member, mib)| Event::Grow(member, mib)),
        2 => (1_u64..50).prop_map(Event::Compact),
        1 => (0_usize..5).prop_map(Event::Fail),
        3 => Just(Event::Recover),
        4 => (0_usize..5).prop_map(Event::Lead),
        1 => any::<bool>().prop_map(Event::Other),
        1 => Just(Event::Stop),
        8 => (1_u64..20).prop_map(Event::Pass),
        1 => (1800_u64..90000).prop_map(Event::Pass),
    ]
}

/// A defragmentation request: the member, and the start and end times in seconds.
#[derive(Debug, Clone, Copy)]
struct Request {
    target: usize,
    begins: u64,
    ends: u64,
}

struct Model {
    now: u64,
    leader: usize,
    members: Vec<MemberSpace>,
    revision: i64,
    failed: Vec<bool>,
    other: bool,
    writes_stopped: bool,
    supervisors: Vec<(Defragmenter, Option<Request>)>,
    done: usize,
}

impl Model {
    fn new(size: usize) -> Self {
        Self {
            now: 0,
            leader: 0,
            members: (0..size as u64).map(|id| member(id, 900, 100)).collect(),
            revision: 1,
            failed: vec![false; size],
            other: false,
            writes_stopped: false,
            supervisors: (0..size).map(|_| (defragmenter(), None)).collect(),
            done: 0,
        }
    }

    fn is_defragmenting(&self, member: usize) -> bool {
        let orders = self.supervisors.iter().filter_map(|(_, action)| *action);
        orders
            .filter(|action| action.target == member)
            .any(|action| (action.begins..action.ends).contains(&self.now))
    }

    fn reports_defragmenting(&self, member: usize) -> bool {
        let mut orders = self.supervisors.iter().filter_map(|(_, action)| *action);
        orders.any(|action| action.target == member && action.begins + MAX_REPORT_DELAY <= self.now)
    }

    fn view(&self) -> SpaceView {
        let mut view = view(self.leader as u64, &self.members);
        for (ordinal, member) in view.members.iter_mut().enumerate() {
            member.serves = !self.failed[ordinal] && !self.is_defragmenting(ordinal);
            member.defragmenting = self.is_defragmenting(ordinal) && self.reports_defragmenting(ordinal);
            if !member.serves {
                member.database = None;
            }
        }
        view.waiting_for = (self.other && !self.writes_stopped).then(|| "the update".to_owned());
        view.writes_stopped = self.writes_stopped;
        view.revision = self.revision;
        view
    }

    fn second(&mut self, delay: u64, duration: u64) {
        self.now += 1;
        for supervisor in 0..self.supervisors.len() {
            let Some(action) = self.supervisors[supervisor].1.filter(|action| action.ends <= self.now) else {
                continue;
            };
            let database = self.members[action.target].database.as_mut().unwrap();
            database.file_bytes = database.used_bytes;
            self.supervisors[supervisor].1 = None;
            self.supervisors[supervisor].0.finished(seconds(self.now));
            self.done += 1;
        }

        let busy = (0..self.members.len()).filter(|member| self.is_defragmenting(*member)).count();
        assert!(busy <= 1, "two at once");
        let view = self.view();
        for (ordinal, (defragmenter, _)) in self.supervisors.iter_mut().enumerate() {
            if ordinal != self.leader {
                defragmenter.reset();
            }
        }

        let (defragmenter, action) = &mut self.supervisors[self.leader];
        let target = match defragmenter.plan(&view, seconds(self.now)).action {
            DefragmentationAction::Nothing => return,
            DefragmentationAction::Defragment(target) => target,
            DefragmentationAction::HandOver => {
                defragmenter.finished(seconds(self.now));
                self.leader = (self.leader + 1) % self.members.len();
                return;
            }
            DefragmentationAction::Compact => {
                return defragmenter.compacted(Some(view.revision), seconds(self.now));
            }
            DefragmentationAction::Disarm => {
                let full = |member: &MemberSpace| {
                    member.serves && member.database.is_some_and(|it| nospace_reason(it).is_some())
                };
                assert!(!view.members.iter().any(full), "writes would stop again at once");
                self.writes_stopped = false;
                return;
            }
        };

        assert!(action.is_none(), "a second request");
        let well = view.members.iter().filter(|member| member.serves && member.votes).count();
        if view.writes_stopped {
            assert!(has_quorum(well, view.members.len()), "{view:?}");
        } else {
            assert!(view.waiting_for.is_none() && well == view.members.len(), "{view:?}");
        }

        let target = view.members.iter().position(|member| member.id == target).unwrap();
        if target == self.leader {
            let followers = defragmenter.candidates(&view).into_iter().filter(|it| it.member.id != view.me);
            for follower in followers {
                assert!(!defragmenter.is_due(&follower, seconds(self.now)), "the leader before a follower");
            }
        }

        let begins = self.now + delay;
        *action = Some(Request { target, begins, ends: begins + duration });
    }

    fn grow(&mut self, member: usize, mib: u64) {
        let database = self.members[member].database.as_mut().unwrap();
        database.used_bytes += mib * MIB;
        database.file_bytes = database.file_bytes.max(database.used_bytes);
    }
}

proptest! {
    #![proptest_config(config(256))]

    #[test]
    fn defragments_one_healthy_member_at_a_time_until_none_needs_it(
        size in 1_usize..=5,
        delays in proptest::collection::vec((0..=MAX_REQUEST_DELAY, 1_u64..60), 1..40),
        events in proptest::collection::vec(event(), 0..60),
    ) {
        let mut model = Model::new(size);
        let mut delays = delays.into_iter().cycle();

        for event in events {
            match event {
                Event::Grow(member, mib) if member < size => model.grow(member, mib),
                Event::Compact(percent) => {
                    model.revision += 1;
                    for member in &mut model.members {
                        let database = member.database.as_mut().unwrap();
                        database.used_bytes = database.used_bytes / 100 * percent;
                    }
                },
                Event::Fail(member) if member < size => model.failed[member] = true,
                Event::Recover => model.failed.iter_mut().for_each(|failed| *failed = false),
                Event::Lead(member) if member < size => model.leader = member,
                Event::Other(other) => model.other = other,
                Event::Stop => model.writes_stopped = true,
                // A long gap without checks. Every running defragmentation finishes.
                Event::Pass(time) if time >= 1800 => model.now += time,
                Event::Pass(time) => for _ in 0..time {
                    let (delay, duration) = delays.next().unwrap();
                    model.second(delay, duration);
                },
                _ => {}
            }
        }

        model.failed.iter_mut().for_each(|failed| *failed = false);
        model.other = false;
        // An operator deletes objects.
        for database in model.members.iter_mut().filter_map(|member| member.database.as_mut()) {
            database.used_bytes = database.used_bytes.min(GIB);
        }
        model.now += 3 * 24 * 3600;

        let before = model.done;
        for _ in 0..(size as u64 + 2) * (NOSPACE_STABLE_PERIOD.as_secs() + MAX_REQUEST_DELAY + 62) {
            let (delay, duration) = delays.next().unwrap();
            model.second(delay, duration);
        }

        prop_assert!(model.done - before <= size + 1, "one run per member, plus one that was in progress");
        let left = model.members.iter().filter(|member| {
            policy_reason(policy(), member.database.unwrap()).is_some_and(|reason| size > 1 || reason == DefragmentationReason::NearQuota)
        });
        prop_assert_eq!(left.count(), 0);
        prop_assert!(!model.writes_stopped);
    }
}
