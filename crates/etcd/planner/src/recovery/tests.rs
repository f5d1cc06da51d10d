//! Tests each rejection, and two concurrent recoveries that crash between any two steps.

use proptest::prelude::*;

use super::*;
use crate::observation::PeerVolume;
use crate::proptest_config::config;

fn position(revision: i64, applied: u64) -> Position {
    Position { cluster: ClusterId(1), revision, applied: Some(applied) }
}

fn gone(name: &str) -> OtherMember {
    OtherMember {
        name: name.into(),
        report: PeerVolume::Empty,
        etcd_answers: false,
        serves: false,
        position: None,
    }
}

/// etcd-2 has its data. The other two members have none.
fn lost_majority() -> RecoveryView {
    RecoveryView {
        me: "etcd-2".into(),
        data: Data::Present,
        serves: false,
        position: Some(position(100, 120)),
        others: vec![gone("etcd-0"), OtherMember { report: PeerVolume::Unresponsive, ..gone("etcd-1") }],
        record: RecordState::Present { recovery: None },
        etcdutl: Ok("3.7.3".into()),
        snapshot: None,
        version_mismatch: None,
        space_shortage: None,
    }
}

fn request_for(source: RecoverySource, lost: &[&str]) -> RecoveryRequest {
    let lost = lost.iter().map(|name| (*name).to_owned()).collect();
    RecoveryRequest { source, lost, discard_data: Vec::new() }
}

fn with_both_named() -> RecoveryRequest {
    request_for(RecoverySource::OwnData, &["etcd-0", "etcd-1"])
}

fn rejected(request: &RecoveryRequest, view: &RecoveryView) -> String {
    let rejections = validate(request, view);
    let lines: Vec<String> =
        rejections.iter().map(|rejection| format!("{}; {}\n", rejection.problem, rejection.remedy)).collect();
    lines.concat()
}

fn survivor(name: &str, revision: i64, applied: u64) -> OtherMember {
    OtherMember {
        report: PeerVolume::Data,
        etcd_answers: true,
        position: Some(position(revision, applied)),
        ..gone(name)
    }
}

#[test]
fn allowed_when_all_other_members_are_declared_lost() {
    assert_eq!(rejected(&with_both_named(), &lost_majority()), "");
}

#[test]
fn rejected_when_a_missing_member_is_not_declared_lost() {
    for lost in [&[][..], &["etcd-0"], &["etcd-1"]] {
        let text = rejected(&request_for(RecoverySource::OwnData, lost), &lost_majority());
        assert!(text.contains("may still come back") && text.contains("add --lost etcd-"), "{text}");
    }
}

#[test]
fn rejected_while_any_member_serves() {
    let mut view = lost_majority();
    view.serves = true;
    assert!(rejected(&with_both_named(), &view).contains("etcd-2 is serving with quorum"));
    let mut view = lost_majority();
    view.others[1].serves = true;
    assert!(rejected(&with_both_named(), &view).contains("etcd-1 is serving with quorum"));
}

#[test]
fn rejected_when_a_member_declared_lost_has_data() {
    let mut view = lost_majority();
    view.others[0] = OtherMember { report: PeerVolume::Data, ..gone("etcd-0") };
    assert!(rejected(&with_both_named(), &view).contains("is listed in --lost, but it responds"));
    view.others[0] = OtherMember { etcd_answers: true, ..gone("etcd-0") };
    assert!(rejected(&with_both_named(), &view).contains("is listed in --lost, but it responds"));
}

#[test]
fn rejected_when_another_survivor_has_newer_data() {
    let lost = ["etcd-0", "etcd-3", "etcd-4"];
    let mut request = request_for(RecoverySource::OwnData, &lost);
    let mut view = lost_majority();
    view.others = lost.map(gone).into();
    view.others.push(survivor("etcd-1", 100, 120));
    assert_eq!(rejected(&request, &view), "", "as new as this one");
    view.others[3] = survivor("etcd-1", 101, 121);
    let text = rejected(&request, &view);
    assert!(
        text.contains("run this command on etcd-1 instead") && text.contains("--discard-data etcd-1"),
        "{text}"
    );
    request.discard_data.push("etcd-1".into());
    assert_eq!(rejected(&request, &view), "");
    request.discard_data.clear();
    view.others[3] = survivor("etcd-1", 100, 120);
    view.position = Some(Position { applied: None, ..position(100, 0) });
    assert_eq!(rejected(&request, &view), "", "its own etcd does not answer, and its data is as new");
    view.position = Some(Position { applied: None, ..position(99, 0) });
    assert!(rejected(&request, &view).contains("etcd-1 has newer data: revision 100"));
    view.others[3].position = None;
    assert!(rejected(&request, &view).contains("has data that may be newer"));
}

#[test]
fn rejected_when_the_survivors_are_a_quorum() {
    let mut view = lost_majority();
    view.others[1] = survivor("etcd-1", 100, 120);
    let text = rejected(&request_for(RecoverySource::OwnData, &["etcd-0"]), &view);
    assert!(text.contains("2 of 3 members respond and have data"), "{text}");
}

/// Two of three members have data, but their etcd crashes at every start.
fn damaged_majority() -> RecoveryView {
    let damaged = |name| OtherMember { report: PeerVolume::Data, ..gone(name) };
    RecoveryView { others: vec![damaged("etcd-0"), damaged("etcd-1")], ..lost_majority() }
}

#[test]
fn corrupt_majority_can_be_discarded_by_name() {
    let mut view = damaged_majority();
    let mut request = request_for(RecoverySource::OwnData, &[]);
    request.discard_data.push("etcd-0".into());
    assert!(rejected(&request, &view).contains("use --discard-data etcd-1"));
    request.discard_data.push("etcd-1".into());
    assert_eq!(rejected(&request, &view), "");
    assert!(report(&request, &view, &[]).contains("only slow to start"), "it may be good data");
    view.others[0].report = PeerVolume::Unresponsive;
    assert_eq!(rejected(&request, &view), "", "its supervisor exited and will restart");

    let from_snapshot = RecoveryRequest { source: RecoverySource::Snapshot, ..request };
    assert!(rejected(&from_snapshot, &view).contains("etcd-2 has its own data"));
    let all = RecoveryRequest { lost: vec!["etcd-2".into()], ..from_snapshot };
    assert_eq!(rejected(&all, &view), "");
    let nothing = RecoveryRequest { source: RecoverySource::Nothing, ..all };
    assert!(rejected(&nothing, &view).contains("etcd-1 has data; run this command on etcd-1"));
}

#[test]
fn data_cannot_be_discarded_while_a_quorum_has_it() {
    let mut request = request_for(RecoverySource::OwnData, &[]);
    request.discard_data = vec!["etcd-0".into(), "etcd-1".into()];
    let mut view = damaged_majority();
    view.others[0].serves = true;
    assert!(
        rejected(&request, &view).contains("etcd-0 is serving with quorum"),
        "it only took long to start"
    );
    // The member has had quorum since it started, so the problem is the network.
    view.others[0] = survivor("etcd-0", 100, 120);
    assert!(rejected(&request, &view).contains("2 of 3 members respond and have data"));
}

#[test]
fn missing_prerequisites_and_unknown_names_are_reported() {
    let mut view = lost_majority();
    view.record = RecordState::Unreadable("cut off".into());
    view.etcdutl = Err("there is no etcdutl".into());
    view.space_shortage = Some("the disk is full".into());
    let mut request = with_both_named();
    request.lost.push("etcd-9".into());
    request.lost.push("etcd-2".into());
    let text = rejected(&request, &view);
    for expected in
        ["cut off", "no etcdutl", "disk is full", "etcd-9 is not a member", "etcd-2 is listed in --lost"]
    {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    let mut view = lost_majority();
    view.data = Data::Empty;
    assert!(rejected(&with_both_named(), &view).contains("etcd-2 has no data"));
}

#[test]
fn snapshot_requires_discarding_all_existing_data() {
    let mut view = lost_majority();
    let all = request_for(RecoverySource::Snapshot, &["etcd-0", "etcd-1", "etcd-2"]);
    assert_eq!(rejected(&all, &view), "");
    let others = request_for(RecoverySource::Snapshot, &["etcd-0", "etcd-1"]);
    assert!(rejected(&others, &view).contains("etcd-2 has its own data"));
    view.data = Data::Empty;
    assert_eq!(rejected(&others, &view), "");
    view.snapshot = Some(Err("cut off".into()));
    assert!(rejected(&others, &view).contains("cut off"));
    view.snapshot = None;
    view.others[0] = survivor("etcd-0", 1, 1);
    assert!(
        rejected(&request_for(RecoverySource::Snapshot, &["etcd-1"]), &view)
            .contains("run this command on etcd-0")
    );
}

#[test]
fn empty_cluster_is_rejected_while_any_member_has_data() {
    let mut view = lost_majority();
    let request = request_for(RecoverySource::Nothing, &["etcd-0", "etcd-1"]);
    assert!(rejected(&request, &view).contains("etcd-2 has data"));
    view.data = Data::Empty;
    view.etcdutl = Err("not needed".into());
    assert_eq!(rejected(&request, &view), "");
    view.record = RecordState::Absent;
    assert!(rejected(&request, &view).contains("bootstrap a cluster automatically"));
}

#[test]
fn report_shows_members_and_possible_loss() {
    let (request, view) = (with_both_named(), lost_majority());
    insta::assert_snapshot!(report(&request, &view, &validate(&request, &view)));
    let request = request_for(RecoverySource::OwnData, &["etcd-0"]);
    insta::assert_snapshot!(report(&request, &view, &validate(&request, &view)));
}

/// A survivor's volume and recovery marker.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts about the volume")]
struct Survivor {
    nonce: &'static str,
    mark: Option<(Phase, Option<String>)>,
    old_data: bool,
    new_data: bool,
    built: bool,
    replayed: bool,
    quarantined: bool,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Step { index: usize, crashes: bool, rejected: bool, readable: bool },
}

fn event() -> impl Strategy<Value = Event> {
    (0_usize..2, prop::bool::weighted(0.3), prop::bool::weighted(0.1), prop::bool::weighted(0.8))
        .prop_map(|(index, crashes, rejected, readable)| Event::Step { index, crashes, rejected, readable })
}

/// Runs one step. With `crashes`, the supervisor exits after the step but before it stores
/// progress.
fn take(record: &mut Option<String>, switches: &mut Vec<&'static str>, it: &mut Survivor, event: Event) {
    let Event::Step { crashes, rejected, readable, .. } = event;
    let Some((phase, previous)) = it.mark.clone() else { return };
    let mut now = RecoveryProgress {
        nonce: it.nonce.into(),
        source: RecoverySource::OwnData,
        phase,
        previous,
        record: if readable {
            RecordState::Present { recovery: record.clone() }
        } else {
            RecordState::Unreadable("now".into())
        },
        data: if it.old_data || it.new_data { Data::Present } else { Data::NoDirectory },
        built: it.built,
        replayed: it.replayed,
        verdict: Verdict::Unchecked,
    };

    let mut step = next_recovery_step(&now);
    if step == RecoveryStep::Validate {
        let is_rejected = rejected || !readable;
        now.verdict = if is_rejected { Verdict::Rejected("no".into()) } else { Verdict::Allowed };
        step = next_recovery_step(&now);
    }

    let note = |it: &mut Survivor, phase| it.mark = it.mark.take().map(|(_, previous)| (phase, previous));
    match step {
        RecoveryStep::LetEtcdReplay => {
            note(it, Phase::Requested);
            if !crashes {
                it.built = false;
                it.replayed = true;
            }
        }
        RecoveryStep::Build => {
            it.built = true;
            if !crashes {
                note(it, Phase::Built);
            }
        }
        // The other recovery may have updated the record since it was read.
        RecoveryStep::SwitchRecord if *record == now.previous => {
            *record = Some(it.nonce.to_owned());
            switches.push(it.nonce);
        }
        RecoveryStep::MarkSwitched if !crashes => note(it, Phase::Switched),
        RecoveryStep::QuarantineData => (it.old_data, it.quarantined) = (false, true),
        RecoveryStep::InstallData => (it.built, it.new_data) = (false, true),
        RecoveryStep::Abandon(_) => {
            it.mark = None;
            if !crashes {
                it.built = false;
            }
        }
        RecoveryStep::Finish if !crashes => it.mark = None,
        RecoveryStep::Validate => panic!("already validated"),
        _ => {}
    }

    if crashes {
        it.replayed = false;
    }
}

proptest! {
    #![proptest_config(config(256))]

    #[test]
    fn recovery_from_one_member_is_possible_whenever_no_etcd_responds(
        reports in prop::collection::vec(
            prop::sample::select(vec![PeerVolume::NoEndpoint, PeerVolume::Unresponsive, PeerVolume::Empty, PeerVolume::Data]),
            1..7,
        )
    ) {
        let other = |(number, report): (usize, &PeerVolume)| {
            OtherMember { report: *report, ..gone(&format!("other-{number}")) }
        };
        let others: Vec<OtherMember> = reports.iter().enumerate().map(other).collect();
        let names = |with_data: bool| -> Vec<String> {
            let named = others.iter().filter(|other| (other.report == PeerVolume::Data) == with_data);
            named.map(|other| other.name.clone()).collect()
        };
        let request =
            RecoveryRequest { source: RecoverySource::OwnData, lost: names(false), discard_data: names(true) };
        let view = RecoveryView { others, ..lost_majority() };
        prop_assert_eq!(rejected(&request, &view), "");
    }

    #[test]
    fn at_most_one_of_two_crashing_recoveries_commits_and_both_finish(
        events in prop::collection::vec(event(), 0..120)
    ) {
        let fresh = |nonce| Survivor {
            nonce,
            mark: Some((Phase::Requested, None)),
            old_data: true,
            new_data: false,
            built: false,
            replayed: false,
            quarantined: false,
        };
        let mut both = [fresh("one"), fresh("two")];
        let mut record = None;
        let mut switches = Vec::new();

        let fault_free = (0..24).map(|step| Event::Step { index: step % 2, crashes: false, rejected: false, readable: true });
        for event in events.into_iter().chain(fault_free) {
            let Event::Step { index, .. } = event;
            take(&mut record, &mut switches, &mut both[index], event);
            for it in &both {
                prop_assert!(!(it.old_data && it.new_data));
                prop_assert!(!it.new_data || record.as_deref() == Some(it.nonce), "a cluster that the record does not name");
                prop_assert!(it.old_data || record.as_deref() == Some(it.nonce), "data was touched without the record");
                prop_assert!(it.old_data || it.quarantined, "data was deleted");
            }
            prop_assert!(switches.len() <= 1, "{switches:?}");
        }

        for it in &both {
            prop_assert!(it.mark.is_none(), "{it:?} did not finish");
            let holds = record.as_deref() == Some(it.nonce);
            prop_assert_eq!(it.new_data, holds);
            prop_assert_eq!(it.old_data, !holds);
        }
    }
}
