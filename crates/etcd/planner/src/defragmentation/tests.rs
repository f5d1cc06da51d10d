//! Generated histories: databases grow and are compacted, members get sick and well, leadership moves while an order is
//! under way, space that was given back is taken again at once, writes stop.

use proptest::prelude::*;

use super::*;
use crate::generated::histories;

mod deletions;

const CALM: Duration = MIN_STABLE_PERIOD;
const GIB: u64 = 1024 * MIB;
/// How long an order may be under way before the member begins.
const LATEST: u64 = 5;

/// How long after its beginning a member's supervisor may take to tell that it rewrites its file.
const TOLD_AFTER: u64 = 4;

fn policy() -> DefragmentationPolicy {
    DefragmentationPolicy { stable_period: CALM, ..DefragmentationPolicy::default() }
}

fn defragmenter() -> Defragmenter {
    Defragmenter::new(Some(policy()))
}

/// Whom an order is for.
fn member_of(action: DefragmentationAction) -> Option<u64> {
    match action {
        DefragmentationAction::Defragment(id) => Some(id.0),
        DefragmentationAction::Nothing | DefragmentationAction::Compact | DefragmentationAction::Disarm => None,
    }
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
        disk_free_bytes: Some(10 * GIB),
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

/// Who is done after a time of calm, and what is status then.
fn after_calm(view: &SpaceView) -> (Option<u64>, String) {
    let mut defragmenter = defragmenter();
    if view.writes_stopped {
        assert_eq!(defragmenter.plan(view, Duration::ZERO).action, DefragmentationAction::Compact);
        defragmenter.compacted(Some(7), Duration::ZERO);
    }
    assert_eq!(member_of(defragmenter.plan(view, Duration::ZERO).action), None, "haste");
    let calm = if view.writes_stopped { WRITES_CALM } else { CALM };
    let then = defragmenter.plan(view, calm);
    (member_of(then.action), then.status.unwrap_or_default())
}

#[test]
fn half_a_file_of_some_size_is_worth_it_and_near_the_quota_a_tenth_is() {
    let three =
        |file, used| after_calm(&view(0, &[member(0, 10, 9), member(1, file, used), member(2, 10, 9)])).0;
    assert_eq!(three(400, 200), Some(1));
    assert_eq!(three(400, 201), None, "less than half");
    assert_eq!(three(198, 99), None, "less than 100 MiB");
    assert_eq!(three(1639, 1475), Some(1), "near the quota of 2048 MiB");
    assert_eq!(three(1639, 1500), None, "near the quota, but full of what is in use");
    assert_eq!(three(1637, 1400), None, "not near it");
    assert_eq!(three(0, 0), None);
}

#[test]
fn the_greatest_gain_goes_first_and_the_leader_last() {
    let members = [member(0, 900, 1), member(1, 400, 100), member(2, 500, 100)];
    assert_eq!(after_calm(&view(0, &members)).0, Some(2));
    let members = [member(0, 900, 1), member(1, 400, 100), member(2, 100, 100)];
    assert_eq!(after_calm(&view(0, &members)).0, Some(1));
    let members = [member(0, 900, 1), member(1, 100, 100), member(2, 100, 100)];
    let (next, status) = after_calm(&view(0, &members));
    assert_eq!(next, Some(0));
    assert_eq!(status, "next e-0, the leader and the last; goes once all have served for 6 s");
}

#[test]
fn nobody_goes_while_anything_is_amiss() {
    let members = [member(0, 10, 9), member(1, 400, 100), member(2, 10, 9)];
    let refused = |change: &dyn Fn(&mut SpaceView), status: &str| {
        let mut view = view(0, &members);
        change(&mut view);
        assert_eq!(after_calm(&view), (None, status.to_owned()));
    };
    refused(&|view| view.members[2].serves = false, "next e-1, waits for e-2 to serve");
    refused(&|view| view.members[0].votes = false, "next e-1, waits for e-0 to vote");
    refused(
        &|view| view.waiting_for = Some("the update of the Pods".into()),
        "next e-1, waits for the update of the Pods",
    );
    refused(
        &|view| view.members[1].disk_free_bytes = None,
        "next e-1, waits for its supervisor to say how much its disk has free; beside --member, --peer-health says where to ask it",
    );
    refused(
        &|view| view.members[1].disk_free_bytes = Some(150 * MIB),
        "e-1 needs it, but its disk has less than 200 MiB free for the new file beside the old one: enlarge the volume",
    );
}

#[test]
fn a_disk_that_is_too_small_holds_up_nobody_else() {
    let mut members = [member(0, 900, 100), member(1, 800, 100), member(2, 10, 9)];
    members[1].disk_free_bytes = Some(0);
    assert_eq!(after_calm(&view(0, &members)).0, Some(0));
}

#[test]
fn a_single_member_pauses_for_its_quota_only() {
    assert_eq!(after_calm(&view(0, &[member(0, 1000, 100)])), (None, String::new()));
    assert_eq!(after_calm(&view(0, &[member(0, 1700, 100)])).0, Some(0));
}

#[test]
fn calm_begins_anew_with_every_trouble() {
    let well = view(0, &[member(0, 10, 9), member(1, 400, 100)]);
    let mut sick = well.clone();
    sick.members[0].serves = false;
    let mut defragmenter = defragmenter();
    for (at, seen) in [(0, &well), (5, &sick), (6, &well), (11, &well)] {
        assert_eq!(member_of(defragmenter.plan(seen, seconds(at)).action), None, "at {at}");
    }
    defragmenter.reset();
    assert_eq!(member_of(defragmenter.plan(&well, seconds(12)).action), None, "another led meanwhile");
    assert_eq!(member_of(defragmenter.plan(&well, seconds(18)).action), Some(1));
    assert_eq!(defragmenter.plan(&well, seconds(60)).status.unwrap(), "e-1 is being defragmented");
}

#[test]
fn space_that_is_taken_again_at_once_is_given_back_less_and_less_often() {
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

/// Writes have stopped.
fn stopped(members: &[MemberSpace]) -> SpaceView {
    SpaceView { writes_stopped: true, ..view(0, members) }
}

#[test]
fn once_writes_have_stopped_only_full_files_are_rewritten_and_then_writes_are_let_in() {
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
                // The third has less than 90 % of its quota of 2048 MiB.
                assert_eq!(done, [(1, 11), (0, 22)], "the leader last");
                return;
            }
            DefragmentationAction::Nothing => {}
            DefragmentationAction::Compact => panic!("again at {at}"),
        }
    }
    panic!("never: {done:?}");
}

#[test]
fn without_a_policy_files_are_rewritten_only_once_writes_have_stopped() {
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
fn objects_that_fill_the_quota_and_a_disk_that_is_too_small_are_both_told() {
    let mut members = [member(0, 2048, 2000), member(1, 2048, 2000), member(2, 2048, 2000)];
    for member in &mut members {
        member.disk_free_bytes = Some(500 * MIB);
    }
    let (action, status) = after_calm(&stopped(&members));
    assert_eq!(action, None);
    assert_eq!(
        status,
        "the objects themselves fill the quota of 2048 MiB of e-0, e-1, e-2: delete some, or raise the quota; \
         e-0 needs it, but its disk has less than 2100 MiB free for the new file beside the old one: enlarge the volume"
    );
    members[2].disk_free_bytes = Some(10 * GIB);
    assert_eq!(after_calm(&stopped(&members)).0, Some(2), "a new file packs them closer");
}

#[test]
fn who_does_not_serve_holds_up_nobody_once_writes_have_stopped_but_who_is_rewritten_does() {
    let mut members = [member(0, 2000, 300), member(1, 2000, 300), member(2, 2000, 300)];
    members[1].serves = false;
    assert_eq!(after_calm(&stopped(&members)).0, Some(2));
    members[1].defragmenting = true;
    assert_eq!(
        after_calm(&stopped(&members)),
        (None, "next e-2, waits for e-1 to be defragmented".to_owned())
    );
    members[1].defragmenting = false;
    members[2].serves = false;
    assert_eq!(after_calm(&stopped(&members)), (None, "next e-0, waits for a quorum to serve".to_owned()));
}

#[test]
fn writes_are_not_let_in_before_all_that_serve_said_how_large_their_databases_are() {
    let mut members = [member(0, 300, 300), member(1, 300, 300), member(2, 300, 300)];
    members[1].database = None;
    let mut defragmenter = defragmenter();
    defragmenter.plan(&stopped(&members), seconds(0));
    defragmenter.compacted(Some(7), seconds(0));
    let look = defragmenter.plan(&stopped(&members), seconds(10));
    assert_eq!(look.action, DefragmentationAction::Nothing);
    assert_eq!(look.status.unwrap(), "waits for e-1 to say how large its database is");
    members[1].serves = false;
    assert_eq!(defragmenter.plan(&stopped(&members), seconds(12)).action, DefragmentationAction::Disarm);
}

#[test]
fn one_that_cannot_be_rewritten_holds_up_no_other_and_is_tried_again_after_a_minute() {
    let members = [member(0, 2000, 300), member(1, 2000, 300), member(2, 2000, 1900)];
    let mut defragmenter = defragmenter();
    let mut tried = Vec::new();
    for at in 0..90 {
        let look = defragmenter.plan(&stopped(&members), seconds(at));
        match look.action {
            DefragmentationAction::Compact => defragmenter.compacted(Some(7), seconds(at)),
            DefragmentationAction::Defragment(id) => {
                tried.push((id.0, at));
                // It failed.
                defragmenter.finished(seconds(at));
            }
            DefragmentationAction::Nothing => {}
            DefragmentationAction::Disarm => panic!("all are full"),
        }
    }
    // The third, full of what is in use, only after ten.
    assert_eq!(tried, [(1, 11), (2, 22), (0, 33), (1, 81)]);
}

#[test]
fn a_member_that_goes_or_comes_begins_the_calm_anew() {
    let mut members = [member(0, 2000, 300), member(1, 2000, 300), member(2, 2000, 300)];
    let mut defragmenter = defragmenter();
    defragmenter.plan(&stopped(&members), seconds(0));
    defragmenter.compacted(Some(7), seconds(0));
    defragmenter.plan(&stopped(&members), seconds(0));
    members[2].serves = false;
    assert_eq!(member_of(defragmenter.plan(&stopped(&members), seconds(10)).action), None);
    assert_eq!(member_of(defragmenter.plan(&stopped(&members), seconds(20)).action), Some(1));
}

#[derive(Debug, Clone)]
enum Event {
    Grow(usize, u64),
    Compact(u64),
    Sick(usize),
    Well,
    Lead(usize),
    Other(bool),
    Stop,
    Pass(u64),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        2 => (0_usize..5, 1_u64..600).prop_map(|(member, mib)| Event::Grow(member, mib)),
        2 => (1_u64..50).prop_map(Event::Compact),
        1 => (0_usize..5).prop_map(Event::Sick),
        3 => Just(Event::Well),
        4 => (0_usize..5).prop_map(Event::Lead),
        1 => any::<bool>().prop_map(Event::Other),
        1 => Just(Event::Stop),
        8 => (1_u64..20).prop_map(Event::Pass),
        1 => (1800_u64..90000).prop_map(Event::Pass),
    ]
}

/// Given by a supervisor: whom it is for, when the member begins, when it is done.
#[derive(Debug, Clone, Copy)]
struct Given {
    victim: usize,
    begins: u64,
    ends: u64,
}

struct Model {
    now: u64,
    leader: usize,
    members: Vec<MemberSpace>,
    revision: i64,
    sick: Vec<bool>,
    other: bool,
    writes_stopped: bool,
    supervisors: Vec<(Defragmenter, Option<Given>)>,
    done: usize,
}

impl Model {
    fn new(size: usize) -> Self {
        Self {
            now: 0,
            leader: 0,
            members: (0..size as u64).map(|id| member(id, 900, 100)).collect(),
            revision: 1,
            sick: vec![false; size],
            other: false,
            writes_stopped: false,
            supervisors: (0..size).map(|_| (defragmenter(), None)).collect(),
            done: 0,
        }
    }

    fn rewritten(&self, member: usize) -> bool {
        let orders = self.supervisors.iter().filter_map(|(_, action)| *action);
        orders
            .filter(|action| action.victim == member)
            .any(|action| (action.begins..action.ends).contains(&self.now))
    }

    fn told_to_be_rewritten(&self, member: usize) -> bool {
        let mut orders = self.supervisors.iter().filter_map(|(_, action)| *action);
        orders.any(|action| action.victim == member && action.begins + TOLD_AFTER <= self.now)
    }

    fn view(&self) -> SpaceView {
        let mut view = view(self.leader as u64, &self.members);
        for (ordinal, member) in view.members.iter_mut().enumerate() {
            member.serves = !self.sick[ordinal] && !self.rewritten(ordinal);
            member.defragmenting = self.rewritten(ordinal) && self.told_to_be_rewritten(ordinal);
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
            let database = self.members[action.victim].database.as_mut().unwrap();
            database.file_bytes = database.used_bytes;
            self.supervisors[supervisor].1 = None;
            self.supervisors[supervisor].0.finished(seconds(self.now));
            self.done += 1;
        }
        let busy = (0..self.members.len()).filter(|member| self.rewritten(*member)).count();
        assert!(busy <= 1, "two at once");
        let view = self.view();
        for (ordinal, (defragmenter, _)) in self.supervisors.iter_mut().enumerate() {
            if ordinal != self.leader {
                defragmenter.reset();
            }
        }
        let (defragmenter, action) = &mut self.supervisors[self.leader];
        let victim = match defragmenter.plan(&view, seconds(self.now)).action {
            DefragmentationAction::Nothing => return,
            DefragmentationAction::Defragment(victim) => victim,
            DefragmentationAction::Compact => return defragmenter.compacted(Some(view.revision), seconds(self.now)),
            DefragmentationAction::Disarm => {
                let full = |member: &MemberSpace| {
                    member.serves && member.database.is_some_and(|it| for_writes(it).is_some())
                };
                assert!(!view.members.iter().any(full), "writes would stop again at once");
                self.writes_stopped = false;
                return;
            }
        };
        assert!(action.is_none(), "a second order");
        let well = view.members.iter().filter(|member| member.serves && member.votes).count();
        if view.writes_stopped {
            assert!(has_quorum(well, view.members.len()), "{view:?}");
        } else {
            assert!(view.waiting_for.is_none() && well == view.members.len(), "{view:?}");
        }
        let victim = view.members.iter().position(|member| member.id == victim).unwrap();
        if victim == self.leader {
            let followers = defragmenter.needy(&view).into_iter().filter(|needy| needy.member.id != view.me);
            for follower in followers {
                assert!(!defragmenter.is_due(&follower, seconds(self.now)), "the leader before a follower");
            }
        }
        let begins = self.now + delay;
        *action = Some(Given { victim, begins, ends: begins + duration });
    }

    fn grow(&mut self, member: usize, mib: u64) {
        let database = self.members[member].database.as_mut().unwrap();
        database.used_bytes += mib * MIB;
        database.file_bytes = database.file_bytes.max(database.used_bytes);
    }
}

proptest! {
    #![proptest_config(histories(256))]

    #[test]
    fn one_at_a_time_never_beside_trouble_and_in_the_end_nobody_is_left(
        size in 1_usize..=5,
        delays in proptest::collection::vec((0..=LATEST, 1_u64..60), 1..40),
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
                Event::Sick(member) if member < size => model.sick[member] = true,
                Event::Well => model.sick.iter_mut().for_each(|sick| *sick = false),
                Event::Lead(member) if member < size => model.leader = member,
                Event::Other(other) => model.other = other,
                Event::Stop => model.writes_stopped = true,
                // Nobody looks for so long: all that was under way is over.
                Event::Pass(time) if time >= 1800 => model.now += time,
                Event::Pass(time) => for _ in 0..time {
                    let (delay, duration) = delays.next().unwrap();
                    model.second(delay, duration);
                },
                _ => {}
            }
        }
        model.sick.iter_mut().for_each(|sick| *sick = false);
        model.other = false;
        // Somebody deletes objects.
        for database in model.members.iter_mut().filter_map(|member| member.database.as_mut()) {
            database.used_bytes = database.used_bytes.min(GIB);
        }
        model.now += 3 * 24 * 3600;
        let before = model.done;
        for _ in 0..(size as u64 + 2) * (WRITES_CALM.as_secs() + LATEST + 62) {
            let (delay, duration) = delays.next().unwrap();
            model.second(delay, duration);
        }
        prop_assert!(model.done - before <= size + 1, "one each is enough, but for one that was under way");
        let left = model.members.iter().filter(|member| {
            by_need(policy(), member.database.unwrap()).is_some_and(|need| size > 1 || need == DefragmentationReason::Quota)
        });
        prop_assert_eq!(left.count(), 0);
        prop_assert!(!model.writes_stopped);
    }
}
