//! Property tests of the checker: it accepts linearizable histories, finds injected violations,
//! and agrees with an exhaustive search.

use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

const DONE: WriteResult = WriteResult::Acknowledged(None);

fn millis(number: u64) -> Moment {
    Duration::from_millis(number)
}

/// A write, with the time at which it takes effect, if it does.
#[derive(Debug, Clone, Copy)]
struct GeneratedWrite {
    step: Step,
    begun: u64,
    ended: u64,
    result: WriteResult,
    effect: Option<u64>,
}

/// A read, with the time at which it samples the object.
#[derive(Debug, Clone, Copy)]
struct GeneratedRead {
    object: u64,
    begun: u64,
    sampled_at: u64,
    ended: u64,
    found: Option<u32>,
}

/// One call to the checker.
type Event<'a> = Box<dyn Fn(&mut History) + 'a>;

/// The operations on objects 1, 2, and so on.
#[derive(Debug, Clone)]
struct Scenario {
    objects: Vec<Vec<GeneratedWrite>>,
    reads: Vec<GeneratedRead>,
}

const END: u64 = 10_000;

impl Scenario {
    /// Sets the result of every read to the object's state at its sampling time.
    fn sample_reads(&mut self) {
        for read in &mut self.reads {
            read.found = state(&self.objects[read.object as usize - 1], read.sampled_at);
        }
    }

    fn left(&self) -> BTreeMap<u64, u32> {
        let state =
            |(index, writes): (usize, &Vec<GeneratedWrite>)| Some((index as u64 + 1, state(writes, END)?));
        self.objects.iter().enumerate().filter_map(state).collect()
    }

    fn check(&self) -> History {
        self.check_with(&self.left())
    }

    fn check_with(&self, left: &BTreeMap<u64, u32>) -> History {
        let mut history = self.history();
        history.read_begun(millis(END));
        history.read_back(left, millis(END), millis(END + 1));
        history
    }

    /// Feeds all events to a checker in time order, starts before completions.
    fn history(&self) -> History {
        let mut history = History::default();
        let mut events: Vec<((u64, bool), Event<'_>)> = Vec::new();
        for (index, writes) in self.objects.iter().enumerate() {
            for write in writes {
                let change = Change { object: index as u64 + 1, step: write.step };
                let (begun, ended) = (millis(write.begun), millis(write.ended));
                events.push(((write.begun, false), Box::new(move |it| it.write_begun(change, begun))));
                events.push((
                    (write.ended, true),
                    Box::new(move |it| it.write_ended(change, write.result, ended)),
                ));
            }
        }

        for read in &self.reads {
            let (begun, ended) = (millis(read.begun), millis(read.ended));
            events.push(((read.begun, false), Box::new(move |it| it.read_begun(begun))));
            events.push((
                (read.ended, true),
                Box::new(move |it| it.read_ended(read.object, read.found, begun, ended)),
            ));
        }

        events.sort_by_key(|(order, _)| *order);
        for (_, event) in &events {
            event(&mut history);
        }
        history
    }

    /// Searches all orders of the operations on object 1 for one that respects real time and in
    /// which each read shows the preceding write.
    fn has_an_order(&self) -> bool {
        let writes =
            self.objects[0].iter().filter(|write| write.result != WriteResult::Rejected).map(|write| {
                let ended = (write.result != WriteResult::Ambiguous).then_some(write.ended);
                Ordered { begun: write.begun, ended, write: Some(write.step), found: None }
            });
        let reads = self.reads.iter().map(|read| Ordered {
            begun: read.begun,
            ended: Some(read.ended),
            write: None,
            found: read.found,
        });
        order_exists(&writes.chain(reads).collect::<Vec<_>>(), None)
    }
}

/// An operation in the search. An operation that never finishes may be left out.
#[derive(Clone, Copy)]
struct Ordered {
    begun: u64,
    ended: Option<u64>,
    write: Option<Step>,
    found: Option<u32>,
}

fn order_exists(left: &[Ordered], state: Option<u32>) -> bool {
    if left.iter().all(|it| it.ended.is_none()) {
        return true;
    }
    left.iter().enumerate().any(|(index, next)| {
        let after = match next.write {
            Some(step) => step.state(),
            None if next.found == state => state,
            None => return false,
        };
        if left.iter().any(|other| other.ended.is_some_and(|ended| ended < next.begun)) {
            return false;
        }
        let rest: Vec<Ordered> =
            left.iter().enumerate().filter(|(other, _)| *other != index).map(|(_, it)| *it).collect();
        order_exists(&rest, after)
    })
}

fn state(writes: &[GeneratedWrite], at: u64) -> Option<u32> {
    let last = writes.iter().rfind(|write| write.effect.is_some_and(|effect| effect <= at));
    last.and_then(|write| write.step.state())
}

/// Counts violations: lost, rejected but applied, stale, non-monotonic, never written.
fn faults(history: History) -> [usize; 5] {
    let (writes, reads) = history.into_summaries();
    [
        writes.lost.len(),
        writes.rejected_but_applied.len(),
        reads.stale.len(),
        reads.non_monotonic.len(),
        reads.never_written.len(),
    ]
}

/// Generates one object's writes with pauses, durations, effect times and results. Only the last
/// write may be ambiguous, because the writer then abandons the object.
fn writer() -> impl Strategy<Value = Vec<GeneratedWrite>> {
    let steps = prop::collection::vec((0_u64..40, 1_u64..60, 0_u64..=100, 0_u8..6), 1..8);
    (steps, any::<bool>(), 0_u8..4, 0_u64..300).prop_map(|(steps, deletes, end, late)| {
        let mut writes = Vec::new();
        let mut now = 1;
        let last = steps.len() - 1;
        for (index, (pause, takes, percent, luck)) in steps.into_iter().enumerate() {
            let (begun, ended) = (now + pause, now + pause + takes);
            let step = if deletes && index == last && index > 0 {
                Step::Deleted
            } else {
                Step::Put(index as u32 + 1)
            };
            let result = match (end, luck) {
                (0 | 1, _) if index == last => WriteResult::Ambiguous,
                (_, 0) if index > 0 => WriteResult::Rejected,
                _ => DONE,
            };
            let effect = match result {
                WriteResult::Acknowledged(_) => Some(begun + takes * percent / 100),
                // It takes effect never or at any time, even long after the client gave up.
                WriteResult::Ambiguous => (end == 0).then_some(begun + late),
                WriteResult::Rejected => None,
            };

            writes.push(GeneratedWrite { step, begun, ended, result, effect });
            now = ended + 1;
        }
        writes
    })
}

fn scenario() -> impl Strategy<Value = Scenario> {
    let reads = prop::collection::vec((any::<Index>(), 0_u64..700, 0_u64..80, 0_u64..=100), 1..60);
    (prop::collection::vec(writer(), 1..4), reads).prop_map(|(mut objects, reads)| {
        // Object numbers increase over time.
        objects.sort_by_key(|writes| writes[0].begun);
        let read = |(object, begun, takes, percent): (Index, u64, u64, u64)| GeneratedRead {
            object: object.index(objects.len()) as u64 + 1,
            begun,
            sampled_at: begun + takes * percent / 100,
            ended: begun + takes,
            found: None,
        };
        let reads = reads.into_iter().map(read).collect();
        let mut scenario = Scenario { objects, reads };
        scenario.sample_reads();
        scenario
    })
}

/// Returns the object's state before the write at `index`.
fn before(writes: &[GeneratedWrite], index: usize) -> Option<u32> {
    let earlier = writes[..index].iter().rfind(|write| write.effect.is_some());
    earlier.and_then(|write| write.step.state())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn accepts_a_linearizable_history(scenario in scenario()) {
        let done = scenario.objects.iter().flatten().filter(|it| it.result == WriteResult::Ambiguous && it.effect.is_some());
        let done = done.count() as u64;
        let history = scenario.check();
        prop_assert_eq!(history.writes.ambiguous_but_applied, done);
        prop_assert_eq!(faults(history), [0; 5]);
    }

    #[test]
    fn finds_a_stale_read(mut scenario in scenario(), victim in any::<Index>()) {
        let less = |read: &GeneratedRead| {
            let writes = &scenario.objects[read.object as usize - 1];
            let least = writes.iter().rposition(|write| write.result == DONE && write.ended < read.begun)?;
            let less = before(writes, least);
            // An in-flight delete also explains "not found".
            let gone = |write: &GeneratedWrite| write.step == Step::Deleted && write.begun <= read.ended;
            (less.is_some() || !writes[least + 1..].iter().any(gone)).then_some(less)
        };
        let can = scenario.reads.iter().enumerate().filter_map(|(number, read)| Some((number, less(read)?)));
        let can: Vec<(usize, Option<u32>)> = can.collect();
        prop_assume!(!can.is_empty());
        let (read, less) = can[victim.index(can.len())];
        scenario.reads[read].found = less;
        prop_assert_eq!(faults(scenario.check()), [0, 0, 1, 0, 0]);
    }

    #[test]
    fn finds_a_non_monotonic_read(mut scenario in scenario(), victim in any::<Index>()) {
        // Select reads of a write that is not acknowledged yet.
        let unanswered = |read: &GeneratedRead| {
            let writes = &scenario.objects[read.object as usize - 1];
            let shown = writes.iter().rposition(|write| write.effect.is_some_and(|effect| effect <= read.sampled_at))?;
            let answered = writes[shown].result == DONE && writes[shown].ended <= read.ended + 1;
            // "Not found" could also be the state before the creation.
            let is_clear = read.found.is_some() || writes[0].ended < read.begun;
            (!answered && is_clear).then(|| (*read, before(writes, shown)))
        };
        let can: Vec<(GeneratedRead, Option<u32>)> = scenario.reads.iter().filter_map(unanswered).collect();
        prop_assume!(!can.is_empty());
        let (first, found) = can[victim.index(can.len())];
        let at = first.ended + 1;
        scenario.reads.push(GeneratedRead { begun: at, sampled_at: at, ended: at, found, ..first });
        prop_assert_eq!(faults(scenario.check()), [0, 0, 0, 1, 0]);
    }

    #[test]
    fn finds_a_read_of_an_unwritten_value(
        mut scenario in scenario(),
        victim in any::<Index>(),
        ahead in 0_u32..3,
    ) {
        let read = victim.index(scenario.reads.len());
        let GeneratedRead { object, ended, .. } = scenario.reads[read];
        let begun = scenario.objects[object as usize - 1].iter().filter(|it| it.begun <= ended).count() as u32;
        scenario.reads[read].found = Some(begun + 1 + ahead);
        // The checker discards deleted objects. It reports any later value of one as a stale read.
        let deleted = scenario.objects[object as usize - 1].iter().any(|it| {
            it.step == Step::Deleted && it.result == DONE && it.ended < scenario.reads[read].begun
        });
        let found = faults(scenario.check());
        prop_assert!(found == [0, 0, 0, 0, 1] || (deleted && found == [0, 0, 1, 0, 0]), "{:?}", found);
    }

    #[test]
    fn finds_a_write_missing_from_the_read_back(scenario in scenario(), victim in any::<Index>()) {
        let mut left = scenario.left();
        let object = victim.index(scenario.objects.len());
        let writes = &scenario.objects[object];
        let Some(index) = writes.iter().rposition(|write| write.result == DONE) else { return Ok(()) };
        let less = before(writes, index);
        // An ambiguous delete also explains "not found".
        prop_assume!(less.is_some() || writes[index + 1..].iter().all(|write| write.step != Step::Deleted));
        match less {
            Some(sequence) => left.insert(object as u64 + 1, sequence),
            None => left.remove(&(object as u64 + 1)),
        };
        prop_assert_eq!(faults(scenario.check_with(&left)), [1, 0, 0, 0, 0]);
    }

    #[test]
    fn finds_an_acknowledged_write_that_was_never_applied(mut scenario in scenario(), victim in any::<Index>()) {
        let object = victim.index(scenario.objects.len());
        // Later writes could hide the loss.
        let writes = &mut scenario.objects[object];
        let Some(index) = writes.iter().rposition(|write| write.result == DONE) else { return Ok(()) };
        writes.truncate(index + 1);
        writes[index].effect = None;
        scenario.sample_reads();
        let [lost, refused, _, _, never_written] = faults(scenario.check());
        prop_assert_eq!([lost, refused, never_written], [1, 0, 0]);
    }

    #[test]
    fn finds_an_object_that_reappears_after_its_deletion(
        mut scenario in scenario(),
        later in 1_u64..900,
        reads_again in any::<bool>(),
    ) {
        let deleted = |writes: &Vec<GeneratedWrite>| writes.last().is_some_and(|it| it.step == Step::Deleted && it.result == DONE);
        let Some(object) = scenario.objects.iter().position(deleted) else { return Ok(()) };
        let writes = &scenario.objects[object];
        let (found, gone) = (before(writes, writes.len() - 1), writes.last().unwrap().ended);
        let object = object as u64 + 1;
        let mut left = scenario.left();
        if reads_again {
            let begun = gone + later;
            scenario.reads.push(GeneratedRead { object, begun, sampled_at: begun, ended: begun + 5, found });
            prop_assert_eq!(faults(scenario.check_with(&left)), [0, 0, 1, 0, 0]);
        } else {
            left.extend(found.map(|sequence| (object, sequence)));
            prop_assert_eq!(faults(scenario.check_with(&left)), [1, 0, 0, 0, 0]);
        }
    }

    #[test]
    fn finds_a_rejected_write_that_was_applied(mut scenario in scenario(), victim in any::<Index>(), percent in 0_u64..=100) {
        let object = victim.index(scenario.objects.len());
        let writes = &mut scenario.objects[object];
        let Some(index) = writes.iter().rposition(|write| write.result == WriteResult::Rejected) else { return Ok(()) };
        writes.truncate(index + 1);
        let GeneratedWrite { begun, ended, .. } = writes[index];
        writes[index].effect = Some(begun + (ended - begun) * percent / 100);
        scenario.sample_reads();
        let [lost, refused, _, _, never_written] = faults(scenario.check());
        prop_assert_eq!([lost, refused, never_written], [0, 1, 0]);
    }

    /// Some reads return arbitrary values, so only some histories are linearizable.
    #[test]
    fn agrees_with_an_exhaustive_search(
        writes in writer(),
        reads in prop::collection::vec((0_u64..300, 0_u64..80, 0_u64..=100, prop::option::weighted(0.3, 0_u32..5)), 1..5),
    ) {
        let read = |(begun, takes, percent, _): &(u64, u64, u64, _)| GeneratedRead {
            object: 1,
            begun: *begun,
            sampled_at: begun + takes * percent / 100,
            ended: begun + takes,
            found: None,
        };
        // The search would take too long with more writes.
        let writes = writes[..writes.len().min(5)].to_vec();
        let mut scenario = Scenario { objects: vec![writes], reads: reads.iter().map(read).collect() };
        scenario.sample_reads();
        for (read, (.., other)) in scenario.reads.iter_mut().zip(&reads) {
            if let Some(other) = other {
                read.found = Some(*other).filter(|sequence| *sequence > 0);
            }
        }
        let faults = faults(scenario.history());
        prop_assert_eq!(faults == [0; 5], scenario.has_an_order(), "{:?}", faults);
    }
}

#[test]
fn a_read_that_began_before_a_deletion_was_acknowledged_may_still_show_the_object() {
    let mut history = History::default();
    let put = Change { object: 1, step: Step::Put(1) };
    let deleted = Change { object: 1, step: Step::Deleted };
    history.write_begun(put, millis(1));
    history.write_ended(put, DONE, millis(2));
    history.read_begun(millis(3));
    history.write_begun(deleted, millis(4));
    history.write_ended(deleted, DONE, millis(5));
    history.write_begun(Change { object: 2, step: Step::Put(1) }, millis(6));
    history.read_ended(1, Some(1), millis(3), millis(7));
    // The next read starts too late to show the object.
    history.read_begun(millis(8));
    history.write_begun(Change { object: 3, step: Step::Put(1) }, millis(9));
    history.list_ended(&BTreeMap::from([(1, 1)]), millis(8), millis(10));
    let (_, reads) = history.into_summaries();
    assert_eq!(reads.stale, ["object 1 deleted: acknowledged, then sequence 1 read"]);
    assert_eq!(reads.compared, 4);
}

#[test]
fn describes_each_violation_once_per_object() {
    let mut history = History::default();
    let [first, second] = [1, 2].map(|sequence| Change { object: 7, step: Step::Put(sequence) });
    for (change, result, at) in [(first, DONE, 1), (second, WriteResult::Ambiguous, 3)] {
        history.write_begun(change, millis(at));
        history.write_ended(change, result, millis(at + 1));
    }
    for (found, begun) in [(Some(2), 10), (Some(1), 20), (Some(1), 30), (None, 40), (Some(3), 50)] {
        history.read_begun(millis(begun));
        history.read_ended(7, found, millis(begun), millis(begun + 1));
    }
    history.read_begun(millis(60));
    history.read_unexpected("unexpected object".to_owned(), millis(60));
    history.read_begun(millis(70));
    history.read_back(&BTreeMap::new(), millis(70), millis(71));
    let (writes, reads) = history.into_summaries();
    assert_eq!(reads.non_monotonic, ["object 7 sequence 2: read, then sequence 1"]);
    assert_eq!(reads.stale, ["object 7 sequence 1: acknowledged, then nothing read"]);
    assert_eq!(reads.never_written, ["object 7: sequence 3", "unexpected object"]);
    assert_eq!(writes.lost, ["object 7 sequence 1: found nothing"]);
    assert_eq!((writes.acknowledged, writes.ambiguous, writes.ambiguous_but_applied), (1, 1, 1));
}

/// Models one client in a run of several hours, which keeps 8 objects and deletes the oldest.
#[test]
fn memory_does_not_grow_with_the_number_of_requests() {
    let mut history = History::default();
    let mut now = 0;
    let mut tick = || {
        now += 1;
        millis(now)
    };

    let mut most = 0;
    for object in 8..20_000_u64 {
        for (object, step) in [
            (object, Step::Put(1)),
            (object, Step::Put(2)),
            (object - 7, Step::Put(3)),
            (object - 7, Step::Deleted),
        ] {
            if object < 8 {
                continue;
            }

            let change = Change { object, step };
            let begun = tick();
            history.read_begun(begun);
            history.write_begun(change, begun);
            history.write_ended(change, DONE, tick());
            history.read_ended(object, step.state(), begun, tick());
        }
        most = most.max(history.registers.values().map(Register::len).sum());
    }

    assert!(most <= 16 && history.reading.is_empty(), "{most} writes are kept");
    assert_eq!(faults(history), [0; 5]);
}
