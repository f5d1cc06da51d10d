//! Generated histories and what must be true of all of them.
//! 1500 of each property; `PROPTEST_CASES` runs more.

use proptest::prelude::*;

use crate::etcd::Data;
use crate::generated::histories;
use crate::world::{Event, Record, World};

/// Rounds in which every supervisor acts once. A rejoin takes about ten acts; two of them follow each other.
const ROUNDS_TO_HEAL: usize = 200;

fn event() -> impl Strategy<Value = Event> {
    let slot = 0..5_usize;
    prop_oneof![
        60 => slot.clone().prop_map(Event::Step),
        6 => (slot.clone(), 0..3_usize).prop_map(|(slot, parts)| Event::HalfStep(slot, parts)),
        3 => (slot.clone(), any::<u8>()).prop_map(|(slot, reached)| Event::Unheard(slot, reached)),
        3 => slot.clone().prop_map(Event::Look),
        3 => slot.clone().prop_map(Event::CrashSupervisor),
        3 => slot.clone().prop_map(Event::CrashChild),
        3 => slot.clone().prop_map(Event::LoseVolume),
        1 => slot.clone().prop_map(Event::ReturnVolume),
        2 => slot.clone().prop_map(Event::DeleteDirectory),
        1 => slot.clone().prop_map(Event::DeleteContents),
        1 => slot.clone().prop_map(Event::Corrupt),
        1 => slot.clone().prop_map(Event::RemoveByHand),
        2 => any::<[u8; 5]>().prop_map(Event::Partition),
        3 => Just(Event::Heal),
        3 => slot.clone().prop_map(Event::Elect),
        8 => (slot, any::<u8>()).prop_map(|(slot, to)| Event::Write(slot, to)),
        2 => Just(Event::LockExpires),
        1 => Just(Event::LockIsLost),
        1 => Just(Event::FiveMinutes),
        1 => any::<bool>().prop_map(Event::RecordReadable),
        1 => Just(Event::LoseRecord),
        2 => any::<bool>().prop_map(Event::Patience),
    ]
}

fn history() -> impl Strategy<Value = (usize, Vec<Event>)> {
    (prop_oneof![1 => Just(1), 5 => Just(3), 4 => Just(5)], prop::collection::vec(event(), 0..250))
}

/// The same while the number of wanted members changes.
fn history_of_sizes() -> impl Strategy<Value = (usize, Vec<Event>)> {
    let size = || prop_oneof![Just(1), Just(3), Just(5)];
    let event = prop_oneof![
        40 => event(),
        1 => size().prop_map(Event::Scale),
        1 => Just(Event::Pause),
        1 => (0..5_usize).prop_map(Event::GraceEnds),
        1 => any::<bool>().prop_map(Event::ClaimsKept),
    ];
    (size(), prop::collection::vec(event, 0..400))
}

fn live_through(mut world: World, events: &[Event], majority_stays: bool) -> Result<World, TestCaseError> {
    for event in events {
        world.happen(*event, majority_stays);
        prop_assert!(
            world.violations.is_empty(),
            "{:?} after {event:?}; {:#?}",
            world.violations,
            world.last_steps
        );
    }
    Ok(world)
}

/// Faults are over: everything reaches everything, every supervisor is restarted when it ends, time passes.
fn calm_down(world: &mut World) -> Result<bool, TestCaseError> {
    world.happen(Event::Heal, true);
    world.happen(Event::RecordReadable(true), true);
    world.paused = false;
    for round in 0..ROUNDS_TO_HEAL {
        for slot in 0..world.size {
            world.happen(Event::Step(slot), true);
        }
        world.happen(Event::Patience(round % 10 == 9), true);
        if round % 10 == 5 {
            world.happen(Event::LockExpires, true);
        }
        if round % 25 == 24 {
            world.happen(Event::FiveMinutes, true);
        }
        prop_assert!(world.violations.is_empty(), "{:?}; {:#?}", world.violations, tail(&world.last_steps));
        if world.is_whole() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn tail(steps: &[String]) -> &[String] {
    &steps[steps.len().saturating_sub(25)..]
}

proptest! {
    #![proptest_config(histories(1_500))]

    /// While a majority keeps its data: safety all the time, and all members are voters again within bounded steps.
    #[test]
    fn a_majority_heals_everything((size, events) in history()) {
        let mut world = live_through(World::new(size), &events, true)?;
        let whole = calm_down(&mut world)?;
        prop_assert!(whole, "not whole: {:?} {:?}; {:#?}", world.configuration(), world.volumes, tail(&world.last_steps));
        prop_assert_eq!(world.missing_writes(), Vec::<u64>::new());
    }

    /// Whatever is lost: never a second cluster, never a member that founds again what it took part in.
    #[test]
    fn nothing_is_founded_twice_whatever_is_lost((size, events) in history()) {
        let mut world = live_through(World::new(size), &events, false)?;
        calm_down(&mut world)?;
    }

    /// The same while the number of wanted members changes.
    #[test]
    fn a_majority_heals_everything_while_the_number_of_members_changes((desired, events) in history_of_sizes()) {
        let mut world = live_through(World::scalable(5, desired), &events, true)?;
        let whole = calm_down(&mut world)?;
        prop_assert!(
            whole,
            "{} wanted, not whole: {:?} {:?} {:?}; {:#?}",
            world.desired, world.going, world.configuration(), world.volumes, tail(&world.last_steps)
        );
        prop_assert_eq!(world.missing_writes(), Vec::<u64>::new());
    }

    #[test]
    fn nothing_is_founded_twice_while_the_number_of_members_changes((desired, events) in history_of_sizes()) {
        let mut world = live_through(World::scalable(5, desired), &events, false)?;
        calm_down(&mut world)?;
    }
}

/// A history that failed once, as events: a seed means another history as soon as there is another kind of event.
#[test]
fn a_history_that_failed_before_heals() {
    use Event::{Corrupt, CrashChild, DeleteDirectory, LoseVolume, Step};
    let mut events = Vec::new();
    events.extend([0, 0, 0, 2, 1].map(Step));
    events.push(DeleteDirectory(1));
    events.extend([3, 0, 3].map(Step));
    events.push(Corrupt(3));
    events.extend([2, 0, 2, 4, 0, 2, 0, 4, 4].map(Step));
    events.push(CrashChild(0));
    events.extend([3, 3, 1, 3, 2, 3].map(Step));
    events.push(LoseVolume(1));
    events.extend([0, 0, 0, 1, 0, 1, 1].map(Step));
    events.push(Corrupt(3));
    let mut world = live_through(World::new(3), &events, true).unwrap();
    assert!(calm_down(&mut world).unwrap(), "{:#?}", tail(&world.last_steps));
}

/// Four voters of whom one never started: it could found by the first record only, so of the other three none may be lost.
#[test]
fn a_founder_that_never_started_belongs_to_no_majority_after_its_record() {
    let mut world = World::scalable(5, 5);
    for slot in [3, 4].into_iter().chain((0..60).map(|step| step % 3)) {
        world.happen(Event::Step(slot), true);
    }
    world.happen(Event::Scale(3), true);
    for step in 0..60 {
        if world.configuration().unwrap().1.members.len() > 4 {
            world.happen(Event::Step(step % 3), true);
        }
    }
    assert_eq!(world.configuration().unwrap().1.members.len(), 4);
    world.happen(Event::LoseRecord, true);
    world.happen(Event::Step(0), true);
    assert_eq!(world.record.as_ref().map(|record| record.initial_members), Some(3));
    world.happen(Event::Scale(5), true);
    world.happen(Event::LoseVolume(2), true);
    assert!(world.etcds.data[2].is_some(), "the model let go of a majority: {:?}", world.configuration());
    assert!(calm_down(&mut world).unwrap(), "{:#?}", tail(&world.last_steps));
}

#[test]
fn five_members_lose_two_volumes_at_once_and_heal() {
    let mut world = World::new(5);
    assert!(calm_down(&mut world).unwrap(), "founding: {:#?}", world.last_steps);
    world.happen(Event::LoseVolume(3), true);
    world.happen(Event::LoseVolume(4), true);
    assert!(!world.is_whole());
    assert!(calm_down(&mut world).unwrap(), "healing: {:#?}", world.last_steps);
    assert!(world.missing_writes().is_empty());
}

/// etcd adds nobody while that could cost the quorum: then the lost voter must be replaced before those that were removed.
#[test]
fn a_lost_voter_goes_before_removed_members_that_cannot_be_added_yet() {
    let mut world = World::new(5);
    assert!(calm_down(&mut world).unwrap());
    for member in [0, 1] {
        world.happen(Event::CrashSupervisor(member), false);
        world.happen(Event::RemoveByHand(member), false);
    }
    while world.last_steps.last().is_none_or(|step| step != "etcd-0: TakeRejoinLock") {
        world.happen(Event::Step(0), false);
    }
    world.happen(Event::LoseVolume(2), false);
    assert_eq!(world.configuration().unwrap().1.members.len(), 3);
    assert!(calm_down(&mut world).unwrap(), "{:#?}", tail(&world.last_steps));
}

/// Their claims are kept: four of them come back at once with data that lists more voters than there are.
#[test]
fn members_that_were_scaled_away_come_back_with_old_data_and_join_anew() {
    let mut world = World::scalable(5, 5);
    assert!(calm_down(&mut world).unwrap());
    for desired in [1, 5, 3, 5] {
        world.happen(Event::Scale(desired), true);
        assert!(calm_down(&mut world).unwrap(), "{desired} wanted: {:#?}", tail(&world.last_steps));
        assert!(world.etcds.data.iter().all(Option::is_some), "nothing was deleted");
    }
    assert!(world.missing_writes().is_empty());
}

/// What `etcd-supervisor recover` comes to: the first member is a cluster of its own, and the old one is given up.
fn recover_the_first(world: &mut World) {
    world.happen(Event::CrashSupervisor(0), false);
    let token = world.fresh();
    let id = World::founder_id(token, 0);
    let old = world.etcds.data[0].replace(Data::founding(token, id, &[(id, 0)]));
    world.volumes[0].identity = None;
    let lines = [(0, (world.volumes[0].id.clone(), true))].into();
    world.record = Some(Record { token, initial_members: 1, lines, abandoned: old.map(|old| old.cluster) });
}

/// Their claims were kept while nobody wanted them, and two of three are a quorum of the cluster that was given up.
#[test]
fn members_of_a_cluster_that_was_given_up_are_no_quorum_beside_the_new_one_though_the_record_is_away() {
    let go_on = |world: &mut World| (0..30).for_each(|step| world.happen(Event::Step(step % 3), false));
    let mut world = World::scalable(5, 3);
    assert!(calm_down(&mut world).unwrap());
    go_on(&mut world);
    world.happen(Event::CrashSupervisor(1), false);
    world.happen(Event::CrashSupervisor(2), false);
    world.happen(Event::Scale(1), false);
    recover_the_first(&mut world);
    go_on(&mut world);
    world.happen(Event::Scale(3), false);
    world.happen(Event::RecordReadable(false), false);
    go_on(&mut world);
    assert!(world.etcds.runs(0) && !world.etcds.runs(1) && !world.etcds.runs(2), "{:#?}", world.last_steps);
    assert!(calm_down(&mut world).unwrap(), "{:#?}", tail(&world.last_steps));
}

#[test]
fn after_a_pause_the_same_members_go_on() {
    let members = |world: &World| world.configuration().unwrap().1.members.into_keys().collect::<Vec<_>>();
    let mut world = World::scalable(5, 3);
    assert!(calm_down(&mut world).unwrap());
    let before = members(&world);
    world.happen(Event::Pause, true);
    for step in 0..30 {
        world.happen(Event::Step(step % 3), true);
    }
    assert!((0..3).all(|slot| !world.etcds.runs(slot)), "{:#?}", tail(&world.last_steps));
    assert!(calm_down(&mut world).unwrap(), "{:#?}", tail(&world.last_steps));
    assert_eq!(members(&world), before);
    assert!(world.missing_writes().is_empty());
}

#[test]
fn three_members_that_lose_two_volumes_wait_and_say_so() {
    let mut world = World::new(3);
    assert!(calm_down(&mut world).unwrap());
    world.happen(Event::LoseVolume(1), false);
    world.happen(Event::LoseVolume(2), false);
    assert!(!calm_down(&mut world).unwrap());
    let last = world.last_steps.last().unwrap();
    assert!(
        last.contains("the data of a majority is missing")
            && last.contains("`etcd-supervisor recover --lost etcd-"),
        "{last}"
    );
}
