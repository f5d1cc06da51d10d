//! Tests the verdict while new Pods start next to the old ones.

use base_names::Component;
use base_status::{OnWait, Problem, Reason, State, StatusDocument};
use serde_json::json;

use super::cluster::{Cluster, NOW, container, document};
use crate::verdict::{Health, Verdict};

const NEW: [&str; 2] = ["demo-kube-apiserver-new-a", "demo-kube-apiserver-new-b"];
const WHY: &str = "network.serviceSubnets cannot change";

/// The API servers' template has new arguments, and two Pods with them have just started.
fn upgrading() -> Cluster {
    let mut cluster = Cluster::with_etcd_leader();
    cluster.deployments[0]["spec"]["template"]["spec"]["containers"][1]["args"] = json!(["new"]);

    for name in NEW {
        cluster.add(name, Component::KubeApiserver);
        cluster.pods.get_mut(name).unwrap()["spec"]["containers"][1]["args"] = json!(["new"]);
        let ready = document(name, Component::KubeApiserver);
        let waiting = StatusDocument { state: State::Waiting, ready: false, since: NOW, ..ready };
        cluster.answers.insert(name.to_owned(), Ok(waiting));
    }
    cluster
}

fn reporting() -> Cluster {
    let mut cluster = upgrading();
    for name in NEW {
        cluster.answers.get_mut(name).unwrap().as_mut().unwrap().problems.push(Problem::rejected(WHY));
    }
    cluster
}

fn exiting(code: i32) -> Cluster {
    let mut cluster = upgrading();
    let mut main = container("kube-apiserver", &json!({"waiting": {"reason": "CrashLoopBackOff"}}));
    let message = format!("apiserver-supervisor: {WHY}\n");
    main["lastState"] = json!({"terminated": {"exitCode": code, "message": message}});
    for name in NEW {
        cluster.silence(name, json!({"phase": "Running", "containerStatuses": [main]}));
    }
    cluster
}

fn verdict(cluster: &Cluster) -> Verdict {
    Verdict::of(&cluster.status(), NOW)
}

#[test]
fn a_rollout_is_degraded_only_if_it_fails_or_is_stuck() {
    assert_eq!(verdict(&upgrading()).health, Health::Progressing);
    let later = NOW + time::Duration::minutes(5);
    for verdict in [Verdict::of(&upgrading().status(), later), verdict(&exiting(1))] {
        assert_eq!(verdict.health, Health::Degraded);
        assert_eq!(verdict.cause().unwrap().problem.reason, Reason::InstanceNotReady);
    }
}

#[test]
fn a_rejected_change_is_one_problem_of_an_available_control_plane() {
    for cluster in [reporting(), exiting(78)] {
        let Verdict { conditions: [available, degraded, _], problems, .. } = verdict(&cluster);
        assert_eq!((available.status, degraded.status), ("True", "True"));
        assert_eq!((degraded.reason.as_str(), degraded.message.as_str()), ("ChangeRejected", WHY));
        let [only] = problems.as_slice() else { panic!("{problems:?}") };
        assert_eq!(only.problem.on_wait, OnWait::Fail);
        assert_eq!(only.instances, NEW);
    }
}

#[test]
fn a_rejection_fails_a_wait_only_while_a_current_pod_has_it() {
    let on_wait = |cluster: &Cluster| verdict(cluster).cause().unwrap().problem.on_wait;
    // The controller has not seen the rollback yet.
    for mut cluster in [reporting(), exiting(78)] {
        cluster.deployments[0]["spec"]["template"]["spec"]["containers"][1]["args"] = json!(null);
        assert_eq!(on_wait(&cluster), OnWait::Wait);
    }

    let mut cluster = reporting();
    for (name, expected) in NEW.into_iter().zip([OnWait::Fail, OnWait::Wait]) {
        cluster.pods.get_mut(name).unwrap()["metadata"]["deletionTimestamp"] = json!("2026-11-23T02:00:30Z");
        assert_eq!(on_wait(&cluster), expected);
    }
}

#[test]
fn an_update_that_etcd_does_not_start_fails_a_wait_although_its_pod_is_outdated() {
    for reason in [Reason::UpdateBlocked, Reason::ChangeRejected] {
        let mut cluster = upgrading();
        cluster.stateful_sets[0]["spec"]["template"]["spec"]["containers"][1]["args"] = json!(["new"]);
        let problem = Problem::new(reason, "the update is not safe", "");
        cluster.answers.get_mut("demo-etcd-0").unwrap().as_mut().unwrap().problems.push(problem);
        let found = verdict(&cluster).problems.remove(0).problem;
        assert_eq!((found.reason, found.on_wait), (reason, OnWait::Fail));
    }
}

#[test]
fn a_scale_down_is_complete_once_the_removed_member_has_stopped() {
    const REMOVED: &str = "demo-etcd-3";
    let mut cluster = Cluster::with_etcd_leader();
    let is_complete = |cluster: &Cluster| verdict(cluster).is_complete_except_rotations();

    cluster.add(REMOVED, Component::Etcd);
    assert!(!is_complete(&cluster), "the Pod is ready");

    cluster.pods.get_mut(REMOVED).unwrap()["metadata"]["deletionTimestamp"] = json!("2026-11-23T02:00:30Z");
    assert!(!is_complete(&cluster), "the Pod is terminating");

    cluster.silence(REMOVED, json!({"phase": "Pending"}));
    assert!(!is_complete(&cluster), "the Pod is terminating, and has never run");

    cluster.silence(REMOVED, json!({"phase": "Succeeded"}));
    assert!(is_complete(&cluster), "{:?}", verdict(&cluster));
}
