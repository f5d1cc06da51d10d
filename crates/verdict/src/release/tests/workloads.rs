//! Tests the rows of missing Pods and unfinished rollouts.

use base_names::Component;
use serde_json::json;

use super::cluster::{Cluster, NOW, workload};
use crate::row::RowState;
use crate::verdict::{Health, Verdict};

#[test]
fn a_missing_member_has_a_row_with_its_name() {
    let mut cluster = Cluster::healthy();
    cluster.pods.remove("demo-etcd-1");
    let row = cluster.row("demo-etcd-1");
    assert_eq!((row.state.clone(), row.ready, row.component), (RowState::Absent, false, Component::Etcd));
    assert_eq!(row.reason, "the Pod does not exist yet");
    assert_eq!(cluster.rows().len(), 5);
}

#[test]
fn ordinals_need_not_begin_at_0() {
    let mut cluster = Cluster::empty();
    let mut set = workload(Component::Etcd, 2);
    set["spec"]["ordinals"] = json!({"start": 5});
    cluster.stateful_sets.push(set);
    let names: Vec<_> = cluster.rows().into_iter().map(|row| row.name).collect();
    assert_eq!(names, ["demo-etcd-5", "demo-etcd-6"]);
}

#[test]
fn a_terminating_member_is_neither_missing_nor_outdated() {
    let mut cluster = Cluster::healthy();
    cluster.stateful_sets[0]["status"]["updatedReplicas"] = json!(2);
    cluster.pods.get_mut("demo-etcd-1").unwrap()["metadata"]["deletionTimestamp"] =
        json!("2026-11-23T02:01:00Z");
    assert_eq!(cluster.rows().len(), 5);
}

#[test]
fn missing_pods_of_a_deployment_share_a_row_that_says_how_many_and_why() {
    let mut cluster = Cluster::healthy();
    cluster.pods.retain(|name, _| !name.starts_with("demo-kube-apiserver"));
    let row = cluster.row("demo-kube-apiserver");
    assert_eq!(row.state, RowState::Absent);
    assert_eq!(row.reason, "2 of 2 Pods are missing");

    cluster.deployments[0]["status"]["conditions"] = json!([{
        "type": "ReplicaFailure", "status": "True", "reason": "FailedCreate",
        "message": "pods \"demo-kube-apiserver-5c4b-\" is forbidden: exceeded quota: cpu",
    }]);
    let row = cluster.row("demo-kube-apiserver");
    assert!(row.reason.ends_with("forbidden: exceeded quota: cpu"), "{}", row.reason);
}

#[test]
fn a_terminating_pod_counts_as_missing_from_its_deployment() {
    let mut cluster = Cluster::healthy();
    let pod = cluster.pods.get_mut("demo-kube-apiserver-5c4b-aaaaa").unwrap();
    pod["metadata"]["deletionTimestamp"] = json!("2026-11-23T02:01:00Z");
    assert!(cluster.row("demo-kube-apiserver").reason.starts_with("1 of 2 Pods are missing"));
}

#[test]
fn a_rollout_is_unfinished_while_old_pods_exist() {
    let mut cluster = Cluster::healthy();
    cluster.stateful_sets[0]["status"]["updatedReplicas"] = json!(1);
    let row = cluster.row("demo-etcd");
    assert_eq!((row.state.clone(), row.ready), (RowState::Updating, false));
    assert_eq!(row.reason, "2 of 3 Pods are not updated yet");

    let leader = cluster.answers.get_mut("demo-etcd-2").unwrap().as_mut().unwrap();
    leader.details.insert("update".into(), "1 of 3 members at revision x; next demo-etcd-0".into());
    let row = cluster.row("demo-etcd");
    assert!(
        row.reason.ends_with("not updated yet; 1 of 3 members at revision x; next demo-etcd-0"),
        "{row:?}"
    );

    cluster.deployments[0]["status"]["updatedReplicas"] = json!(0);
    cluster.deployments[0]["spec"]["paused"] = json!(true);
    let row = cluster.row("demo-kube-apiserver");
    assert_eq!(row.reason, "2 of 2 Pods are not updated yet; the rollout is paused");
}

#[test]
fn a_rollout_is_unfinished_until_the_controller_observes_it() {
    let mut cluster = Cluster::healthy();
    cluster.deployments[0]["metadata"]["generation"] = json!(5);
    assert_eq!(
        cluster.row("demo-kube-apiserver").reason,
        "the controller has not observed the latest spec yet"
    );
}

#[test]
fn a_workload_scaled_to_zero_has_no_rows() {
    let mut cluster = Cluster::empty();
    cluster.deployments.push(workload(Component::KubeScheduler, 0));
    assert_eq!(cluster.rows(), []);
}

#[test]
fn a_pause_needs_the_label_and_is_complete_without_pods() {
    let judge = |cluster: &Cluster| {
        let verdict = Verdict::of(&cluster.status(), NOW);
        let outstanding = verdict.outstanding(true).count();
        (verdict.health, outstanding)
    };

    let mut cluster = Cluster::healthy();
    for workload in cluster.deployments.iter_mut().chain(&mut cluster.stateful_sets) {
        workload["spec"]["replicas"] = json!(0);
    }
    assert_ne!(judge(&cluster).0, Health::Paused);

    for workload in cluster.deployments.iter_mut().chain(&mut cluster.stateful_sets) {
        workload["metadata"]["labels"][base_names::labels::PAUSED] = json!("true");
    }
    assert_eq!(judge(&cluster), (Health::Paused, 1));

    cluster.pods.clear();
    assert_eq!(judge(&cluster), (Health::Paused, 0));
}
