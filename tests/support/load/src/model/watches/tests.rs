//! Property tests of the watch checker: it finds exactly the fault that was injected.

use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::model::Step;

fn millis(number: u64) -> Duration {
    Duration::from_millis(number)
}

/// Generates acknowledged changes with increasing, non-contiguous revisions. Deletes return none.
fn history() -> impl Strategy<Value = Vec<(u64, Attempt)>> {
    prop::collection::vec((0_u64..4, any::<bool>(), 1_u64..5), 2..60).prop_map(|steps| {
        let mut state: BTreeMap<u64, (u64, u32)> = BTreeMap::new();
        let (mut next_object, mut revision) = (100, 1);
        let mut history = Vec::new();
        for (writer, delete, distance) in steps {
            revision += distance;
            let (object, sequence) = *state.entry(writer).or_insert_with(|| {
                next_object += 1;
                (next_object, 0)
            });

            let step = if delete && sequence > 0 {
                state.remove(&writer);
                Step::Deleted
            } else {
                state.insert(writer, (object, sequence + 1));
                Step::Put(sequence + 1)
            };

            let reported = (step != Step::Deleted).then_some(revision);
            history.push((
                revision,
                Attempt {
                    change: Change { object, step },
                    begun: millis(revision * 10),
                    ended: millis(revision * 10 + 5),
                    result: WriteResult::Acknowledged(reported),
                },
            ));
        }
        history
    })
}

fn watch(history: &[(u64, Attempt)]) -> WatchLog {
    let entries = history
        .iter()
        .map(|(revision, attempt)| WatchEntry::Seen {
            at: attempt.ended + millis(20),
            revision: *revision,
            change: attempt.change,
        })
        .collect();
    WatchLog { entries, reached: last(history), group: None }
}

fn last(history: &[(u64, Attempt)]) -> u64 {
    history.last().map_or(0, |(revision, _)| *revision)
}

fn examine(logs: &[WatchLog], history: &[(u64, Attempt)]) -> WatchSummary {
    let attempts: Vec<_> = history.iter().map(|(_, attempt)| *attempt).collect();
    examine_watches(logs, &attempts, last(history), millis(100_000))
}

/// Counts violations: missed, duplicate, out of order, unexpected, behind.
fn faults(summary: &WatchSummary) -> [usize; 5] {
    [
        summary.missed.len(),
        summary.duplicate.len(),
        summary.out_of_order.len(),
        summary.unexpected.len(),
        summary.behind as usize,
    ]
}

proptest! {
    #[test]
    fn accepts_a_correct_watch(history in history(), cut in any::<prop::sample::Index>()) {
        let mut broken = watch(&history);
        // The stream breaks once and resumes at the same revision.
        let at = cut.index(history.len());
        broken.entries.insert(at, WatchEntry::Resumed { at: millis(900) });
        broken.entries.insert(at, WatchEntry::Broke { at: millis(400), kind: "ended".to_owned() });
        let summary = examine(&[watch(&history), broken], &history);
        prop_assert_eq!(faults(&summary), [0; 5]);
        prop_assert_eq!(Duration::from_secs_f64(summary.longest_break), millis(500));
        prop_assert_eq!(Duration::from_secs_f64(summary.slowest_event), millis(20));
        prop_assert_eq!(summary.events, 2 * history.len() as u64);
    }

    #[test]
    fn finds_a_missed_event(history in history(), victim in any::<prop::sample::Index>()) {
        let mut log = watch(&history);
        log.entries.remove(victim.index(history.len()));
        prop_assert_eq!(faults(&examine(&[log.clone()], &history)), [1, 0, 0, 0, 0]);
        prop_assert_eq!(faults(&examine(&[watch(&history), log], &history)), [1, 0, 0, 0, 0]);
    }

    #[test]
    fn finds_a_duplicate_event(
        history in history(),
        victim in any::<prop::sample::Index>(),
        later in any::<prop::sample::Index>(),
    ) {
        let mut log = watch(&history);
        let at = victim.index(history.len());
        let again = log.entries[at].clone();
        log.entries.insert(at + 1 + later.index(history.len() - at), again);
        prop_assert_eq!(faults(&examine(&[log], &history)), [0, 1, 0, 0, 0]);
    }

    #[test]
    fn accepts_a_rewrite_only_of_the_current_content(history in history(), victim in any::<prop::sample::Index>()) {
        let (mut log, at) = (watch(&history), victim.index(history.len()));
        let change = history[at].1.change;
        log.entries.push(WatchEntry::Seen { at: millis(0), revision: last(&history) + 1, change });
        let is_outdated = history[at + 1..].iter().any(|(_, later)| later.change.object == change.object);
        let duplicates = usize::from(is_outdated || change.step == Step::Deleted);
        prop_assert_eq!(faults(&examine(&[log], &history)), [0, duplicates, 0, 0, 0]);
    }

    #[test]
    fn finds_swapped_events(history in history(), victim in any::<prop::sample::Index>()) {
        let mut log = watch(&history);
        let at = victim.index(history.len() - 1);
        log.entries.swap(at, at + 1);
        prop_assert_eq!(faults(&examine(&[log], &history)), [0, 0, 1, 0, 0]);
    }

    #[test]
    fn finds_an_event_without_a_write(history in history()) {
        let mut log = watch(&history);
        let change = Change { object: 9, step: Step::Put(1) };
        let entry = WatchEntry::Seen { at: millis(1), revision: last(&history) + 1, change };
        log.entries.push(entry);
        prop_assert_eq!(faults(&examine(&[log], &history)), [0, 0, 0, 1, 0]);
    }

    #[test]
    fn events_skipped_by_a_relist_are_not_missed(
        history in history(),
        from in any::<prop::sample::Index>(),
        length in any::<prop::sample::Index>(),
    ) {
        let first = from.index(history.len());
        let end = first + 1 + length.index(history.len() - first);
        let mut log = watch(&history);
        let before = if first == 0 { 0 } else { history[first - 1].0 };
        let relisted = WatchEntry::Relisted { from: before, to: history[end - 1].0 };
        log.entries.splice(first..end, [relisted]);
        let summary = examine(&[watch(&history), log], &history);
        // The skipped events are not checked, so the relist itself must be reported.
        prop_assert_eq!((faults(&summary), summary.relists), ([0; 5], 1));
    }

    #[test]
    fn a_stuck_watch_is_behind_and_misses_nothing(
        history in history(),
        from in any::<prop::sample::Index>(),
    ) {
        let mut log = watch(&history);
        let first = 1 + from.index(history.len() - 1);
        log.entries.truncate(first);
        log.reached = history[first - 1].0;
        let other = watch(&history);
        prop_assert_eq!(faults(&examine(&[other, log], &history)), [0, 0, 0, 0, 1]);
    }
}

#[test]
fn an_ambiguous_write_delivered_by_one_watch_must_be_delivered_by_all() {
    let change = Change { object: 1, step: Step::Put(1) };
    let attempt = Attempt { change, begun: millis(0), ended: millis(10), result: WriteResult::Ambiguous };
    let seen = WatchLog {
        entries: vec![WatchEntry::Seen { at: millis(5), revision: 7, change }],
        reached: 8,
        group: None,
    };
    let unseen = WatchLog { entries: Vec::new(), reached: 8, group: None };
    let summary = examine_watches(&[seen, unseen.clone()], &[attempt], 8, millis(20));
    assert_eq!(summary.missed, ["watch 1: object 1 sequence 1"]);
    assert_eq!(faults(&examine_watches(&[unseen], &[attempt], 8, millis(20))), [0; 5]);
}

#[test]
fn an_event_for_a_rejected_write_is_unexpected() {
    let change = Change { object: 1, step: Step::Put(1) };
    let attempt = Attempt { change, begun: millis(0), ended: millis(10), result: WriteResult::Rejected };
    let log = WatchLog {
        entries: vec![WatchEntry::Seen { at: millis(5), revision: 7, change }],
        reached: 7,
        group: None,
    };
    assert_eq!(faults(&examine_watches(&[log], &[attempt], 7, millis(20))), [0, 0, 0, 1, 0]);
}

#[test]
fn breaks_are_counted_in_a_sliding_window() {
    let log = |at: &[u64]| WatchLog {
        entries: at
            .iter()
            .map(|at| WatchEntry::Broke { at: millis(*at), kind: "ended".to_owned() })
            .collect(),
        reached: 1,
        group: None,
    };
    let most = |logs: &[WatchLog]| examine_watches(logs, &[], 1, millis(9_000)).most_breaks_in_one_second;
    assert_eq!(most(&[log(&[]), log(&[])]), 0);
    // The windows from 0 s and from 1 s hold two breaks each. The window from 0.7 s holds three.
    assert_eq!(most(&[log(&[100, 1_500]), log(&[700, 1_690]), log(&[5_000])]), 3);
    assert_eq!(most(&[log(&[0, 1_000, 2_000])]), 1);
}

#[test]
fn a_selective_watch_must_deliver_exactly_its_group() {
    let change = |object| Change { object, step: Step::Put(1) };
    let objects = [3, 4, 3 + GROUPS];
    let attempt = |object| Attempt {
        change: change(object),
        result: WriteResult::Acknowledged(Some(object)),
        begun: millis(0),
        ended: millis(1),
    };
    let missed_and_unexpected = |shown: &[u64]| {
        let seen =
            |object: &u64| WatchEntry::Seen { at: millis(2), revision: *object, change: change(*object) };
        let log = WatchLog { entries: shown.iter().map(seen).collect(), reached: 99, group: Some(3) };
        let summary = examine_watches(&[log], &objects.map(attempt), 99, millis(3));
        (summary.missed.len(), summary.unexpected.len())
    };
    assert_eq!(missed_and_unexpected(&[3, 3 + GROUPS]), (0, 0));
    assert_eq!(missed_and_unexpected(&[3]), (1, 0));
    assert_eq!(missed_and_unexpected(&objects), (0, 1));
}
