//! Tests the table for local and hosted control planes.

use std::collections::BTreeMap;

use base_names::Component;
use net_health::{CertificateStatus, ReloadBehavior, Signals, StatusDocument};

use super::*;

fn leading_etcd() -> StatusDocument {
    StatusDocument {
        name: "etcd-0".into(),
        component: Component::Etcd,
        version: "0.1.0".into(),
        state: State::Running,
        reason: "serving".into(),
        since: OffsetDateTime::UNIX_EPOCH,
        last_observation: None,
        ready: true,
        not_ready_reason: String::new(),
        pid: Some(4711),
        supervisor_pid: 4710,
        backup: None,
        problems: Vec::new(),
        peer: None,
        restarts: 0,
        wake_timeouts: 0,
        rejected_files: BTreeMap::new(),
        signals: Signals { leader: Some(true), ..Signals::default() },
        certificates: vec![CertificateStatus {
            profile: "etcd-server".into(),
            not_before: OffsetDateTime::UNIX_EPOCH,
            not_after: OffsetDateTime::UNIX_EPOCH + time::Duration::hours(72),
            renew_at: OffsetDateTime::UNIX_EPOCH + time::Duration::hours(36),
            reload: ReloadBehavior::Reloads,
            last_failure: None,
        }],
        key_generations: BTreeMap::new(),
        authorities: BTreeMap::new(),
        rotations: Vec::new(),
        details: BTreeMap::new(),
    }
}

fn rows() -> [InstanceStatus; 3] {
    let waiting = StatusDocument {
        component: Component::KubeApiserver,
        state: State::Waiting,
        ready: false,
        not_ready_reason: "waiting for a linearizable read".into(),
        last_observation: Some("connection refused\nby all".into()),
        certificates: Vec::new(),
        signals: Signals::default(),
        ..leading_etcd()
    };
    let row = |name, component, reason| InstanceStatus::new(name, component, "Absent", reason);
    [
        row("etcd-0", Component::Etcd, "").reported_by(leading_etcd()),
        row("kube-apiserver-0", Component::KubeApiserver, "").reported_by(waiting),
        row(
            "kube-controller-manager-0",
            Component::KubeControllerManager,
            "the control plane is not running; start it with `pilothouse up`",
        ),
    ]
}

fn now() -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH + time::Duration::hours(3)
}

#[test]
fn the_table_is_aligned() {
    insta::assert_snapshot!(table(&rows(), now()));
}

#[test]
fn the_readme_shows_the_current_format() {
    let running = |component, leader| StatusDocument {
        component,
        reason: "ready".into(),
        signals: Signals { leader, ..Signals::default() },
        ..leading_etcd()
    };
    let restarted = StatusDocument {
        state: State::Starting,
        ready: false,
        not_ready_reason: "failed check: sched-handler-sync".into(),
        restarts: 1,
        since: now() - time::Duration::seconds(2),
        ..running(Component::KubeScheduler, None)
    };
    let rows = [
        ("etcd-0", running(Component::Etcd, Some(true))),
        ("etcd-1", running(Component::Etcd, Some(false))),
        ("etcd-2", running(Component::Etcd, Some(false))),
        ("kube-apiserver-0", running(Component::KubeApiserver, None)),
        ("kube-scheduler-0", restarted),
    ];
    let rows = rows.map(|(name, it)| InstanceStatus::new(name, it.component, "Absent", "").reported_by(it));
    let table = table(&rows, now());
    assert!(include_str!("../../../../../README.md").contains(&table), "put this into README.md:\n{table}");
}

#[test]
fn pods_have_nodes() {
    let mut rows = rows();
    rows[0].node = Some("node-1".into());
    rows[1].node = Some("a-longer-name".into());
    rows[1].supervisor_restarts = 2;
    insta::assert_snapshot!(table(&rows, now()));
}

#[test]
fn disabled_lease_release_is_shown() {
    let controller = |leader, details: &[(&str, &str)]| StatusDocument {
        component: Component::KubeScheduler,
        reason: "the child runs".into(),
        certificates: Vec::new(),
        signals: Signals { leader, ..Signals::default() },
        details: details.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        ..leading_etcd()
    };
    let row = |name: &str, leader, details: &[(&str, &str)]| {
        InstanceStatus::new(name, Component::KubeScheduler, "Absent", "")
            .reported_by(controller(leader, details))
    };
    let off = "off: the hostname is laptop, not kube-scheduler-0";
    insta::assert_snapshot!(table(
        &[
            row("kube-scheduler-0", None, &[("leaseRelease", off)]),
            row("kube-scheduler-1", Some(false), &[("leaseHolder", "laptop_1")]),
        ],
        now()
    ));
}

#[test]
fn a_pending_restart_is_shown() {
    let waits = "to load the trust bundle etcd: no other replica is ready";
    let mut etcd = leading_etcd();
    etcd.details.insert("restart".to_owned(), waits.to_owned());
    let row = InstanceStatus::new("etcd-0", Component::Etcd, "Absent", "").reported_by(etcd);
    let table = table(&[row], now());
    assert!(table.trim_end().ends_with(&format!("; restart pending {waits}")), "{table}");
}

#[test]
fn what_prevents_sleep_is_shown_only_while_the_api_server_runs() {
    let reason_in = |state, detail: &str| {
        let details = [(HIBERNATION_DETAIL.to_owned(), detail.to_owned())].into();
        let document = StatusDocument { state, details, ..leading_etcd() };
        reason(
            &InstanceStatus::new("api", Component::KubeApiserver, "Absent", "").reported_by(document),
            now(),
        )
    };
    assert_eq!(reason_in(State::Running, "a client"), "serving; awake: a client");
    assert_eq!(reason_in(State::Starting, "a client"), "serving");
}

#[test]
fn an_etcd_alarm_overrides_readiness() {
    let mut etcd = leading_etcd();
    etcd.signals.rejects_writes = true;
    etcd.details.insert("alarm".to_owned(), "NOSPACE; the history is being compacted".to_owned());
    etcd.last_observation = Some("an earlier observation".to_owned());
    let row = InstanceStatus::new("etcd-0", Component::Etcd, "Absent", "").reported_by(etcd);
    assert!(!row.ready && row.last_observation.is_none(), "{row:?}");
    assert_eq!(row.reason, "etcd rejects writes: NOSPACE; the history is being compacted");
}

#[test]
fn a_failed_renewal_is_shown_once_the_certificate_is_due() {
    let mut etcd = leading_etcd();
    etcd.certificates[0].last_failure = Some("the certificate-authority does not answer".to_owned());
    let due = etcd.certificates[0].renew_at;
    let row = InstanceStatus::new("etcd-0", Component::Etcd, "Absent", "").reported_by(etcd);
    let text = "; cannot renew certificate etcd-server: the certificate-authority does not answer";
    assert!(table(std::slice::from_ref(&row), due).trim_end().ends_with(text));
    assert!(!table(&[row], due - time::Duration::seconds(1)).contains("renew"));
}

#[test]
fn control_characters_are_removed() {
    let mut row = InstanceStatus::new("etcd-0", Component::Etcd, "Waiting", "waits");
    row.last_observation = Some("\x1b]0;title\x07 refused".into());
    let table = table(&[row], now());
    assert!(table.lines().count() == 2 && !table.contains(['\x1b', '\x07']), "{table:?}");
}

#[test]
fn the_objects_have_the_fields_that_programs_rely_on() {
    let json = serde_json::to_value(rows()).unwrap();
    for row in json.as_array().unwrap() {
        for field in [
            "name",
            "component",
            "state",
            "ready",
            "reason",
            "since",
            "lastObservation",
            "leader",
            "pid",
            "supervisorPid",
            "restarts",
            "supervisorRestarts",
            "endpoint",
            "certificates",
            "keyGenerations",
            "details",
        ] {
            assert!(row.as_object().unwrap().contains_key(field), "{field}");
        }
    }
    assert_eq!(json[0]["leader"], true);
    assert_eq!(json[1]["leader"], serde_json::Value::Null);
}

#[test]
fn durations_have_their_two_largest_units() {
    for (seconds, text) in
        [(-5, "0s"), (59, "59s"), (61, "1m1s"), (3_600, "1h0m"), (90_061, "1d1h"), (259_200, "3d0h")]
    {
        assert_eq!(rounded(time::Duration::seconds(seconds)), text);
    }
}
