//! Properties of planning, folding and retention, and the handling of damaged objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use bytes::Bytes;
use pki_age::Identity;
use proptest::prelude::*;
use sha2::{Digest as _, Sha256};
use supervisor_runtime::config::{AcceptedChanges, Loss};
use time::{Duration, OffsetDateTime};

use crate::store::layout::ObjectName;
use crate::store::*;

static KEY: LazyLock<DataKey> = LazyLock::new(|| Identity::generate_text().parse().unwrap());

/// The histories of these tests have one revision per second.
fn at(revision: i64) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(1_800_000_000 + revision).unwrap()
}

fn point(revision: i64) -> Point {
    Point { revision, time: at(revision) }
}

fn info(cluster: &str, created: i64) -> TimelineInfo {
    let (cluster, created) = (cluster.into(), at(created));
    KEY.tag_timeline(TimelineInfo {
        cluster,
        created,
        etcd_cluster_id: 7,
        owner: u64::MAX,
        tag: String::new(),
    })
}

/// A key bundle whose content is `id`.
fn bundle(revision: i64, id: &str) -> BundleName {
    BundleName {
        revision,
        time: at(revision),
        id: id.into(),
        sha256: BundleName::checksum(id.as_bytes()),
        admin_kubeconfig: 1,
    }
}

/// A timeline with bases as (start, revision of the manifest) and segments as (first, last).
fn timeline(bases: &[(i64, i64)], segments: &[(i64, i64)]) -> Timeline {
    let mut timeline = Timeline::new(info("demo", 0));
    timeline.add_bundle(bundle(0, "0a"));

    for &(start, revision) in bases {
        let (etcd_version, sha256) = Default::default();
        let context = BaseContext { not_after: at(revision), current_at: at(start), key_bundle: None };
        let manifest = BaseManifest {
            format: 1,
            point: point(revision),
            etcd_version,
            size: 0,
            stored_size: 0,
            sha256,
            stored_sha256: None,
            context,
        };
        timeline.add_base(Base { name: BaseName { start, began: at(start) }, manifest });
    }

    for &(first, last) in segments {
        let name = SegmentName { first, last, from: at(first), until: at(last) };
        timeline.add_segment(Segment { name, size: 1 });
    }
    timeline
}

/// Bases one after the other, and segments with holes and overlaps, within 80 revisions.
fn any_timeline() -> impl Strategy<Value = Timeline> {
    let bases = prop::collection::vec((1..12i64, 0..4i64), 0..5);
    (bases, prop::collection::vec((1..70i64, 0..8i64), 0..30)).prop_map(|(steps, segments)| {
        let mut revision = 0;
        let bases = steps.into_iter().map(|(pause, duration)| {
            revision += pause + duration;
            (revision - duration, revision)
        });
        let segments: Vec<_> = segments.into_iter().map(|(first, more)| (first, first + more)).collect();
        timeline(&bases.collect::<Vec<_>>(), &segments)
    })
}

/// Up to three timelines of one etcd cluster, each of which has its own 90 revisions.
fn any_history() -> impl Strategy<Value = Vec<Timeline>> {
    prop::collection::vec(any_timeline(), 1..4).prop_map(|timelines| {
        let shifted = |(timeline, start): (&Timeline, i64)| {
            let bases =
                timeline.bases.iter().map(|it| (it.name.start + start, it.manifest.point.revision + start));
            let segments = timeline.segments.iter().map(|it| (it.name.first + start, it.name.last + start));
            begun_at(start, &bases.collect::<Vec<_>>(), &segments.collect::<Vec<_>>())
        };
        timelines.iter().zip([0, 90, 180]).map(shifted).collect()
    })
}

/// Like [`timeline`], with its own name and the time of its last write.
fn begun_at(created: i64, bases: &[(i64, i64)], segments: &[(i64, i64)]) -> Timeline {
    let (info, content) = (info("demo", created), timeline(bases, segments));
    Timeline { id: info.to_string(), info, last_written: content.last_active(), ..content }
}

/// The definition of a restorable revision, by exhaustive search.
fn restorable(timeline: &Timeline) -> BTreeSet<i64> {
    let logged =
        |revision| timeline.segments.iter().any(|it| (it.name.first..=it.name.last).contains(&revision));
    let restores = |base: &Base, target| {
        base.manifest.point.revision <= target && (base.name.start + 1..=target).all(logged)
    };
    let first = timeline.bases.first().map_or(0, |base| base.name.start);
    (first..first + 90).filter(|target| timeline.bases.iter().any(|base| restores(base, *target))).collect()
}

fn without(timeline: &Timeline, paths: &[String]) -> Timeline {
    let mut rest = timeline.clone();
    rest.remove(paths);
    rest
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

type State = BTreeMap<Bytes, (Bytes, Option<Lease>)>;

fn apply<'a>(mut state: State, changes: impl IntoIterator<Item = &'a Change>) -> State {
    for change in changes {
        match &change.value {
            Some(value) => state.insert(change.key.clone(), (value.clone(), change.lease)),
            None => state.remove(&change.key),
        };
    }
    state
}

fn any_change() -> impl Strategy<Value = Change> {
    (0..12u8, prop::option::of((prop::collection::vec(any::<u8>(), 0..4), any::<Option<i64>>()))).prop_map(
        |(key, put)| Change {
            key: vec![key].into(),
            lease: put.as_ref().and_then(|(_, id)| id.map(|id| Lease { id, ttl: 60 })),
            value: put.map(|(value, _)| value.into()),
        },
    )
}

async fn write_segment(store: &Store, name: SegmentName, history: &[Vec<Change>]) {
    let mut builder = SegmentBuilder::default();
    for number in name.first..=name.last {
        builder.push(&Revision {
            number,
            time: at(number),
            not_before: at(number - 1),
            not_after: at(number),
            changes: history[number as usize].clone(),
        });
    }

    let sealed = builder.seal(&KEY.identity().unwrap()).unwrap().unwrap();
    assert_eq!(sealed.name, name);
    store.write_segment(&info("demo", 0).to_string(), &sealed).await.unwrap();
}

proptest! {
    #[test]
    fn exactly_the_restorable_revisions_are_listed_and_planned(timeline in any_timeline()) {
        let expected = restorable(&timeline);
        let listed = timeline.ranges().into_iter().flat_map(|range| range.from.revision..=range.to.revision);
        prop_assert_eq!(listed.collect::<Vec<_>>(), expected.iter().copied().collect::<Vec<_>>());

        for revision in 0..90 {
            for target in [Target::Revision(revision), Target::Time(at(revision))] {
                let plan = timeline.plan(target);
                prop_assert_eq!(plan.is_ok(), expected.contains(&revision), "{:?}", plan);
                let Ok(plan) = plan else { continue };
                let alone = Timeline { bases: vec![plan.base], segments: plan.segments, ..plan.timeline };
                prop_assert!(restorable(&alone).contains(&revision));
                prop_assert!(alone.segments.iter().all(|segment| segment.name.first <= revision));
            }
        }

        let known = timeline.bases.iter().map(|it| it.name.start).fold(timeline.last_logged(), i64::max);
        let is_complete = expected.last().is_some_and(|last| *last >= known);
        prop_assert_eq!(timeline.plan(Target::Latest).is_ok(), is_complete);
    }

    #[test]
    fn retention_keeps_the_period_and_the_latest_state(mut timelines in any_history(), cutoff in 0..300i64) {
        let all = |timelines: &[Timeline]| timelines.iter().flat_map(restorable).collect::<BTreeSet<_>>();
        let before = all(&timelines);

        for expiry in History::new(&timelines.clone()).expiries(at(cutoff), i64::MAX) {
            for (id, paths) in &expiry.deletions {
                timelines.iter_mut().find(|it| it.id == *id).unwrap().remove(paths);
            }

            let kept = timelines.iter().find(|it| it.id == expiry.timeline).unwrap();
            let verified = Timeline { bases: vec![expiry.base], segments: expiry.segments, ..kept.clone() };
            prop_assert!(!verified.ranges().is_empty());
        }

        let after = all(&timelines);
        prop_assert!(before.range(cutoff + 1..).eq(after.range(cutoff + 1..)));
        prop_assert_eq!(before.range(..=cutoff).last(), after.range(..=cutoff).last());
        prop_assert_eq!(History::new(&timelines).expiries(at(cutoff), i64::MAX), []);

        let is_old = |timeline: &Timeline, base: &Base| {
            base.manifest.point.revision <= cutoff && timeline.reach(base).is_some()
        };
        let old: usize = timelines.iter().map(|it| it.bases.iter().filter(|base| is_old(it, base)).count()).sum();
        prop_assert!(old <= 1, "{old} bases outlive the retention");
    }

    #[test]
    fn the_listing_and_the_errors_have_exactly_the_gaps_of_the_history(timelines in any_history()) {
        let expected: BTreeSet<_> = timelines.iter().flat_map(restorable).collect();
        let holes = expected.iter().zip(expected.iter().skip(1)).filter(|(after, before)| **before > **after + 1);
        let holes: Vec<_> = holes.map(|(after, before)| Gap { after: point(*after), before: point(*before) }).collect();

        let listed = History::new(&timelines).parts.into_iter().flat_map(|part| part.gaps);
        prop_assert_eq!(&listed.collect::<Vec<_>>(), &holes);

        let catalog = Catalog { timelines };
        for gap in holes {
            for target in [Target::Revision(gap.after.revision + 1), Target::Time(at(gap.before.revision - 1))] {
                prop_assert_eq!(catalog.plan(None, target), Err(PlanError::InGap { target, gap }));
            }
        }
    }

    #[test]
    fn deleting_superseded_segments_loses_nothing(timeline in any_timeline()) {
        let covered = timeline.covers().flat_map(|(_, covered)| covered);
        let rest = without(&timeline, &covered.map(|segment| segment.name.path()).collect::<Vec<_>>());
        prop_assert_eq!(restorable(&rest), restorable(&timeline));
        prop_assert!(rest.segments.array_windows().all(|[one, next]| one.name.first < next.name.first && one.name.last < next.name.last));
    }

    #[test]
    fn names_round_trip(first in 0..1i64 << 60, more in 0..1000i64, second in 0..1_000_000i64) {
        let (base, time) = (BaseName { start: first, began: at(second) }, at(second));
        for name in [
            ObjectName::BaseData(base),
            ObjectName::BaseManifest(base),
            ObjectName::Segment(SegmentName { first, last: first + more, from: time, until: time }),
            ObjectName::Bundle(BundleName { revision: first, admin_kubeconfig: 1 + more as u64 % 3, ..bundle(second, "0a") }),
            ObjectName::Checkpoint(Checkpoint { revision: first, time }),
        ] {
            prop_assert_eq!(ObjectName::parse(&format!("{}.damaged", name.path())), None);
            prop_assert_eq!(ObjectName::parse(&name.path()), Some(name));
        }

        let info = info("tenant-a.demo", second);
        prop_assert_eq!(TimelineInfo::parse(&info.to_string()), Some(info));
    }
}

proptest! {
    // Each case encrypts up to 30 segments.
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_base_and_the_folded_log_equal_the_history(
        timeline in any_timeline(),
        history in prop::collection::vec(prop::collection::vec(any_change(), 1..4), 80),
        picks in any::<[prop::sample::Index; 4]>(),
    ) {
        let targets: Vec<_> = restorable(&timeline).into_iter().collect();
        prop_assume!(!targets.is_empty());

        let state_at = |revision: i64| apply(State::new(), history[..=revision as usize].iter().flatten());
        run(async {
            let store = Store::in_memory(&KEY);
            for segment in &timeline.segments {
                write_segment(&store, segment.name, &history).await;
            }

            for (index, pick) in picks.iter().enumerate() {
                let revision = *pick.get(&targets);
                let target = [Target::Revision(revision), Target::Time(at(revision))][index % 2];
                let plan = timeline.plan(target).unwrap();
                assert_eq!(store.resolve(&plan, &KEY.identity().unwrap()).await.unwrap().point, point(revision));

                let (mut fold, mut changes) = (store.fold(&plan, &KEY.identity().unwrap()), Vec::new());
                while let Some(batch) = fold.next().await.unwrap() {
                    changes.extend(batch);
                }
                assert_eq!(changes.iter().map(|it| &it.key).collect::<BTreeSet<_>>().len(), changes.len());

                // The snapshot can have any revision between the two that bracket it.
                for snapshot in plan.base.name.start..=plan.base.manifest.point.revision {
                    assert_eq!(apply(state_at(snapshot), &changes), state_at(revision));
                }
            }
        });
    }
}

#[test]
fn targets_outside_the_ranges_are_rejected_with_the_nearest_states() {
    let timeline = timeline(&[(10, 12), (30, 30)], &[(11, 20), (31, 40), (45, 50)]);
    let error = |target| timeline.plan(target).unwrap_err().to_string();

    assert!(error(Target::Revision(11)).ends_with("restorable state is 2027-01-15T08:00:12Z (revision 12)"));
    assert!(error(Target::Time(at(20) + Duration::MILLISECOND)).contains("inside a gap"));
    assert!(error(Target::Time(at(1000))).contains("after the end of the backup"));
    assert!(error(Target::Latest).ends_with("to accept the loss, restore to revision 40"));

    let text = Listing::from(&Catalog { timelines: vec![timeline] }).to_string();
    assert!(text.contains("Gap:        revisions 21 to 29") && text.contains("up to revision 50"), "{text}");
}

#[test]
fn only_revisions_that_no_timeline_of_an_etcd_cluster_has_are_a_gap() {
    let first = begun_at(0, &[(10, 10)], &[(11, 20)]);
    let gaps = |later: &[Timeline]| History::new([&first].into_iter().chain(later)).gaps();
    let from = |revision| begun_at(revision, &[(revision, revision)], &[(revision + 1, revision + 2)]);

    assert_eq!([gaps(&[from(15)]), gaps(&[from(21)]), gaps(&[from(22)])], [0, 0, 1]);
    assert_eq!(gaps(&[from(12), from(21)]), 0, "a canceled rollout");
    assert_eq!(gaps(&[begun_at(15, &[], &[(16, 17)]), from(18)]), 0, "a writer that crashed before its base");
    assert_eq!(gaps(&[begun_at(21, &[], &[(22, 25)]), from(30)]), 1);

    let mut restored = from(1000);
    restored.info.etcd_cluster_id += 1;
    assert_eq!(gaps(&[restored]), 0, "a restore skips revisions on purpose");

    let text = Listing::from(&Catalog { timelines: vec![first, from(30)] }).to_string();
    assert!(text.contains("Gap:        revisions 21 to 29"), "{text}");
}

#[test]
fn a_base_beyond_the_end_of_the_log_is_reported_as_a_loss() {
    let planned = timeline(&[(10, 10), (30, 32)], &[(11, 20)]).plan(Target::Latest);
    assert_eq!(planned, Err(PlanError::Incomplete { latest: point(20), known: 30 }));
}

#[test]
fn a_time_must_be_inside_the_period_in_which_the_state_was_current() {
    let resolved = Resolved { point: point(20), not_after: at(22), current_at: at(400) };
    let check = |second| resolved.check(Target::Time(at(second)));
    assert_eq!([check(22), check(405), resolved.check(Target::Latest)], [Ok(()), Ok(()), Ok(())]);
    std::assert_matches!(check(21), Err(PlanError::WrongClock { .. }));
    std::assert_matches!(check(406), Err(PlanError::Behind { revision: 20, .. }));
}

#[test]
fn a_later_timeline_must_be_ignored_by_name_each_time() {
    let timelines = [named("demo", 1, 10), named("demo", 30, 40), named("moved", 60, 70)];
    let allows = |selected: usize, current: &[usize], source: Option<usize>, ignored: Option<usize>| {
        let [source, ignored] = [source, ignored].map(|it| it.map(|it| timelines[it].id.as_str()));
        let accepted = AcceptedChanges(ignored.iter().map(|id| Loss::Timeline.entry(id)).collect());
        timelines[selected]
            .check_replaces(current.iter().map(|it| &timelines[*it]), source, Target::Latest, &accepted)
            .is_ok()
    };

    assert!(allows(1, &[1], None, None) && allows(0, &[1], None, Some(1)));
    assert!(
        !allows(0, &[1], None, None) && !allows(0, &[1], Some(0), None) && !allows(0, &[1, 2], None, Some(1))
    );
    assert!(!allows(2, &[1, 2], None, None), "the source of a clone has begun a new timeline");
    assert!(allows(2, &[1, 2], Some(2), None), "a move back");
}

#[test]
fn after_a_rollback_of_the_writer_the_older_timeline_has_the_latest_work() {
    let (continued, left) = (named("demo", 1, 50), named("demo", 20, 30));
    let catalog = Catalog { timelines: vec![continued.clone(), left.clone()] };
    let check = |selected: &Timeline| {
        selected.check_replaces(
            catalog.newest("demo"),
            Some(&selected.id),
            Target::Latest,
            &AcceptedChanges::default(),
        )
    };

    std::assert_matches!(catalog.plan(None, Target::Latest), Err(PlanError::AmbiguousTimeline { .. }));
    assert_eq!(check(&continued), Ok(()));
    assert_eq!(
        check(&left),
        Err(PlanError::DropsWork { selected: left.id.clone(), other: continued.id.clone() })
    );
}

#[test]
fn only_an_ancestor_that_has_ended_can_be_deleted() {
    let owned = |cluster, created, owner| TimelineInfo { owner, ..info(cluster, created) };
    let all = [
        owned("demo", 1, 1),
        owned("demo", 2, 1),
        owned("demo", 3, 1),
        owned("demo", 4, 2),
        owned("other", 5, 3),
        owned("demo", 6, 4),
        owned("demo", 7, 4),
        owned("demo", 8, 4),
    ];
    let ancestors = [all[1].to_string(), all[4].to_string()].into();
    assert_eq!(retention::predecessors(&all[6], &all, &ancestors), [0, 1, 5].map(|it| all[it].clone()));
    assert_eq!(retention::predecessors(&all[3], &all, &BTreeSet::new()), [], "a reinstallation");

    let mut old = named("demo", 1, 10);
    let has_source =
        |old: &Timeline, current| !retention::running_sources(std::slice::from_ref(old), &current).is_empty();
    assert!(!has_source(&old, owned("demo", 30, 1)));
    old.add_checkpoint(Checkpoint { revision: 19, time: at(31) });
    assert!(has_source(&old, owned("demo", 30, 1)), "the sleeping source of a clone");
    assert!(!has_source(&old, info("demo", 30)), "the old Pod of a rollout");
}

#[tokio::test]
async fn a_listing_holds_few_replaced_objects_and_all_needed_ones() {
    let (store, id) = (Store::in_memory(&KEY), info("demo", 0).to_string());
    let path = |first, last| SegmentName { first, last, from: at(first), until: at(last) }.path();
    let joined = (0..15).map(|it| path(it * 1000 + 1, it * 1000 + 1000));
    let small =
        (1..=15_000).flat_map(|it| [path(it, it), Checkpoint { revision: 15_000, time: at(it) }.path()]);
    for path in small.chain(joined).chain([path(1, 1000) + ".damaged"]) {
        store.put(&id, &path, Bytes::new()).await.unwrap();
    }

    let listed = store.timeline(info("demo", 0)).await.unwrap();
    assert_eq!((listed.chain(0).len(), listed.segments.len()), (1014, 1014 + scan::MAX_REPLACED));
    assert_eq!(
        (listed.checkpoint_at(15_000), listed.checkpoints.len()),
        (Some(at(15_000)), 1 + scan::MAX_REPLACED)
    );
}

#[test]
fn states_without_their_key_bundle_are_not_restorable_until_it_is_stored_again() {
    let mut timeline = timeline(&[(10, 10), (30, 30)], &[(11, 19), (20, 40)]);
    assert_eq!(Timeline { bundles: Vec::new(), ..timeline.clone() }.ranges(), []);

    let damaged = bundle(20, "0b").path();
    timeline.add_damaged(&damaged);
    assert_eq!(timeline.ranges(), [Range { from: point(10), to: point(19) }]);
    assert_eq!([timeline.bundle_at(20), timeline.newest_bundle()], [None; 2]);
    assert_eq!(timeline.plan(Target::Latest), Err(PlanError::Incomplete { latest: point(19), known: 40 }));

    assert_eq!(timeline.place_bundle(bundle(40, "0c")), bundle(40, "0c"));
    timeline.add_bundle(timeline.place_bundle(BundleName { time: at(0), ..bundle(40, "0b") }));
    assert_eq!(timeline.ranges(), [Range { from: point(10), to: point(40) }]);

    assert!(History::new([&timeline]).expiries(at(30), i64::MAX)[0].deletions[0].1.contains(&damaged));
}

/// A timeline with ten restorable revisions from `base` on.
fn named(cluster: &str, created: i64, base: i64) -> Timeline {
    let info = info(cluster, created);
    Timeline { id: info.to_string(), info, ..timeline(&[(base, base)], &[(base + 1, base + 9)]) }
}

#[test]
fn a_drill_or_a_reinstallation_under_the_same_name_is_not_restored_unasked() {
    let production = named("demo", 1, 10);
    let (mut drill, mut reinstallation) = (named("demo", 15, 40), named("demo", 30, 2));
    (drill.info.owner, reinstallation.info.owner) = (1, 2);
    for (newer, targets) in [
        (drill, [Target::Latest, Target::Time(at(45))]),
        (reinstallation, [Target::Latest, Target::Revision(11)]),
    ] {
        let catalog = Catalog { timelines: vec![production.clone(), newer.clone()] };
        for target in targets {
            let error = catalog.plan(Some("demo"), target).unwrap_err().to_string();
            assert!(error.contains(&production.id) && error.contains(&newer.id), "{error}");
            assert_eq!(catalog.plan(Some(&newer.id), target).unwrap().timeline, newer);
        }
        for target in [Target::Time(at(18)), Target::Revision(18)] {
            assert_eq!(catalog.plan(None, target).unwrap().timeline, production);
        }
    }
}

#[test]
fn a_restore_in_place_reads_no_other_installation_unasked() {
    let (predecessor, mut own, mut rehearsal) =
        (named("demo", 1, 10), named("demo", 30, 40), named("demo", 42, 45));
    (own.info.owner, rehearsal.info.owner) = (1, 2);
    let catalog = Catalog { timelines: vec![predecessor.clone(), own.clone(), rehearsal] };

    let selected = |target| catalog.plan_own("demo", 1, target).map(|plan| plan.timeline.id);
    for target in [Target::Latest, Target::Time(at(47)), Target::Revision(47)] {
        assert_eq!(selected(target).unwrap(), own.id);
    }
    for target in [Target::Time(at(52)), Target::Revision(52)] {
        std::assert_matches!(selected(target), Err(PlanError::AfterEnd { .. }));
    }

    assert_eq!(selected(Target::Revision(15)).unwrap(), predecessor.id);
    assert_eq!(
        selected(Target::Time(at(15))),
        Err(PlanError::OtherInstallation { timeline: predecessor.id })
    );
}

#[test]
fn a_target_selects_among_the_timelines_of_one_cluster() {
    let mut catalog = Catalog { timelines: vec![named("demo", 1, 10), named("demo", 30, 40)] };
    let start = |catalog: &Catalog, source, target| catalog.plan(source, target).map(|it| it.base.name.start);

    assert_eq!(start(&catalog, None, Target::Latest), Ok(40));
    assert_eq!(start(&catalog, None, Target::Time(at(15))), Ok(10));
    assert_eq!(start(&catalog, Some(&catalog.timelines[0].id), Target::Latest), Ok(10));
    std::assert_matches!(start(&catalog, None, Target::Revision(30)), Err(PlanError::InGap { .. }));

    let mut with_clone = catalog.clone();
    with_clone.timelines.push(named("clone", 3, 70));
    std::assert_matches!(with_clone.plan(None, Target::Latest), Err(PlanError::Ambiguous { .. }));
    assert_eq!(with_clone.plan(Some("demo"), Target::Latest).unwrap().base.name.start, 40);
    assert_eq!(with_clone.highest_revision(&catalog.timelines[0]), 79);

    catalog.timelines[1].bases.clear();
    std::assert_matches!(catalog.plan(None, Target::Latest), Err(PlanError::NoBase { .. }));
    assert_eq!(Catalog::default().plan(None, Target::Latest), Err(PlanError::Empty));
}

async fn write_base(store: &Store, start: i64, snapshot: &[u8]) -> Result<Base, StoreError> {
    let name = BaseName { start, began: at(start) };
    let mut writer = store.write_base(&info("demo", 0).to_string(), name, &KEY.identity().unwrap()).await?;
    for chunk in snapshot.chunks(20_001) {
        writer.write(chunk).await?;
    }
    let context = BaseContext { not_after: at(start), current_at: at(start), key_bundle: None };
    writer.finish(point(start), "3.7.3", context).await
}

#[tokio::test]
async fn damaged_objects_are_found_and_named() {
    let directory = tempfile::tempdir().unwrap();
    let url = directory.path().to_str().unwrap().parse().unwrap();
    let store =
        Store::open(&StoreConfig { url, credentials: None, ca_file: None }).unwrap().with_key(KEY.clone());

    let mut snapshot: Vec<u8> = (0..10_000u32).flat_map(|seed| Sha256::digest(seed.to_be_bytes())).collect();
    std::assert_matches!(write_base(&store, 1, &snapshot).await, Err(StoreError::Encode { .. }), "no hash");
    snapshot.extend(Sha256::digest(&snapshot));
    let base = write_base(&store, 2, &snapshot).await.unwrap();

    let history = vec![vec![Change { key: "key".into(), value: Some("value".into()), lease: None }]; 9];
    let names: Vec<_> = timeline(&[], &[(3, 4), (5, 6)]).segments.iter().map(|it| it.name).collect();
    for name in &names {
        write_segment(&store, *name, &history).await;
    }

    let (id, keys) = (info("demo", 0).to_string(), bundle(1, "0a"));
    let truncated = store.write_bundle(&id, &bundle(2, "0b"), "0".into()).await;
    std::assert_matches!(truncated, Err(StoreError::Damaged { .. }));
    store.write_bundle(&id, &keys, "0a".into()).await.unwrap();

    let intact = store.catalog().await.unwrap().timelines.remove(0);
    assert_eq!(intact.ranges(), [Range { from: point(2), to: point(6) }]);

    let (mut reader, mut read) = (store.read_base(&intact.id, &base, &KEY.identity().unwrap()), Vec::new());
    while let Some(chunk) = reader.next().await.unwrap() {
        read.extend(chunk);
    }
    assert!(read == snapshot);

    store.delete(&id, &keys.copies()[1..]).await.unwrap();
    std::assert_matches!(
        store.verify_bundle(&id, &keys).await,
        Ok(BundleCopies::OneLost(StoreError::Missing { .. }))
    );

    let other = store.read(&intact.id, &names[1].path()).await.unwrap();
    for path in [base.name.data_path(), names[0].path(), keys.path()] {
        let original = store.read(&intact.id, &path).await.unwrap();
        let mut altered = original.clone();
        altered[original.len().saturating_sub(20)] ^= 1;
        let truncated = original[..original.len() - 1].to_vec();
        for content in [Some(altered), Some(truncated), Some(Vec::new()), Some(other.clone()), None] {
            match content {
                Some(content) => store.put(&intact.id, &path, content.into()).await.unwrap(),
                None => store.delete(&intact.id, std::slice::from_ref(&path)).await.unwrap(),
            }
            for identity in [KEY.identity(), None] {
                let verification = store.verify(&intact, identity.as_ref()).await.unwrap();
                std::assert_matches!(&verification.failures[..], [(_, it)] if it.to_string().contains(&path));
                assert!(verification.timeline.plan(Target::Latest).is_err());
            }
        }
        assert!(store.catalog().await.unwrap().plan(None, Target::Latest).is_err(), "{path} is missing");
        store.put(&intact.id, &path, original.into()).await.unwrap();
    }

    let mut merging = intact.clone();
    merging.add_segment(timeline(&[], &[(3, 3)]).segments[0]);
    assert!(
        VerifiedHistory(vec![store.verify(&merging, KEY.identity().as_ref()).await.unwrap()]).is_intact(),
        "a merged segment may disappear"
    );

    let stranger = Identity::generate_text().parse().unwrap();
    let (path, error) = store.verify(&intact, Some(&stranger)).await.unwrap().failures.pop().unwrap();
    assert!(error.to_string().contains("not encrypted to this age identity"), "{error}");

    store.mark_damaged(&intact.id, &path, &error).await.unwrap();
    let marked = store.catalog().await.unwrap().plan(None, Target::Latest);
    assert_eq!(marked, Err(PlanError::Incomplete { latest: point(4), known: 6 }));
}

#[test]
fn every_provider_opens_with_its_credentials_and_rejects_others() {
    net::tls::install_provider();
    for (url, name, value) in [
        ("s3://bucket/a?region=eu-west-1", "AWS_ACCESS_KEY_ID", "id"),
        ("gs://bucket/a", "GOOGLE_BEARER_TOKEN", "token"),
        ("az://container/a?account_name=demo", "AZURE_STORAGE_ACCOUNT_KEY", "a2V5\n"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let write =
            |name, value: &str| base_fs::write_private(&directory.path().join(name), value.as_bytes());
        let credentials = Some(directory.path().to_owned());
        let config = StoreConfig { url: url.parse().unwrap(), credentials, ca_file: None };

        write(name, value).unwrap();
        if url.starts_with("s3") {
            write("AWS_SECRET_ACCESS_KEY", "secret").unwrap();
        }
        Store::open(&config).unwrap();

        for content in ["hunter2", "[default]\npassword = hunter2"] {
            write("PASSWORD", content).unwrap();
            let error = Store::open(&config).unwrap_err().to_string();
            assert!(error.contains("PASSWORD is not a credential") && !error.contains("hunter2"), "{error}");
        }
    }
}

#[test]
fn a_key_in_the_place_of_its_path_is_not_quoted() {
    net::tls::install_provider();
    let directory = tempfile::tempdir().unwrap();
    let key = r#"{"type": "service_account", "private_key": "planted"}"#;
    base_fs::write_private(&directory.path().join("GOOGLE_SERVICE_ACCOUNT"), key.as_bytes()).unwrap();

    let credentials = Some(directory.path().to_owned());
    let config = StoreConfig { url: "gs://bucket".parse().unwrap(), credentials, ca_file: None };
    let message = Store::open(&config).unwrap_err().to_string();
    assert!(message.contains("GOOGLE_SERVICE_ACCOUNT") && !message.contains("planted"), "{message}");
}
