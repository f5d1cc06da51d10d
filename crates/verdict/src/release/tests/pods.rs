//! Tests the rows of Pods that respond, that do not, and that disagree with Kubernetes.

use base_names::Component;
use base_status::State;
use proptest::prelude::*;
use serde_json::{Value, json};
use time::macros::datetime;

use super::cluster::{Cluster, NOW, container, document};
use crate::row::RowState;

const ETCD: &str = "demo-etcd-1";
const API_SERVER: &str = "demo-kube-apiserver-5c4b-aaaaa";

#[test]
fn a_healthy_control_plane_has_a_ready_row_per_pod_in_startup_order() {
    let mut cluster = Cluster::healthy();
    cluster.deployments.push(super::cluster::workload(Component::CertificateAuthority, 1));
    cluster.add("demo-certificate-authority-77-zzzzz", Component::CertificateAuthority);

    let rows = cluster.rows();
    assert!(rows.iter().all(|row| row.ready), "{rows:?}");

    let names: Vec<_> = rows.iter().map(|row| row.name.as_str()).collect();
    assert_eq!(
        names,
        [
            "demo-certificate-authority-77-zzzzz",
            "demo-etcd-0",
            "demo-etcd-1",
            "demo-etcd-2",
            "demo-kube-apiserver-5c4b-aaaaa",
            "demo-kube-apiserver-5c4b-bbbbb",
        ]
    );

    let etcd = &rows[1];
    assert_eq!(etcd.endpoint.as_deref(), Some("http://10.1.1.7:8686"));
    assert_eq!(etcd.node.as_deref(), Some("node-1"));
    assert_eq!(etcd.data_directory.as_deref(), Some(std::path::Path::new("/var/lib/etcd")));
    assert_eq!((etcd.pid, etcd.supervisor_pid), (Some(12), Some(1)));
}

#[test]
fn a_waiting_supervisor_provides_the_reason() {
    let mut cluster = Cluster::healthy();
    let mut waiting = document(API_SERVER, Component::KubeApiserver);
    (waiting.state, waiting.ready) = (State::Waiting, false);
    waiting.not_ready_reason = "waiting for a linearizable read".to_owned();
    waiting.last_observation = Some("connection refused".to_owned());
    cluster.answers.insert(API_SERVER.to_owned(), Ok(waiting));
    cluster.pods.get_mut(API_SERVER).unwrap()["status"]["containerStatuses"][1]["restartCount"] = json!(3);

    let row = cluster.row(API_SERVER);
    assert_eq!((row.state.clone(), row.ready), (RowState::Reported(State::Waiting), false));
    assert_eq!(row.reason, "waiting for a linearizable read");
    assert_eq!(row.last_observation.as_deref(), Some("connection refused"));
    assert_eq!(row.supervisor_restarts, 3);
}

#[test]
fn foreign_pods_with_the_same_labels_are_ignored() {
    let mut cluster = Cluster::healthy();
    let mut foreign = cluster.pods[ETCD].clone();
    foreign["metadata"]["name"] = json!("demo-others-etcd-0");
    foreign["spec"]["containers"][1]["ports"] = json!([{"containerPort": 2379}]);
    cluster.pods.insert("demo-others-etcd-0".to_owned(), foreign);

    let mut test = cluster.pods[API_SERVER].clone();
    test["metadata"]["name"] = json!("demo-test");
    test["metadata"]["labels"]["app.kubernetes.io/component"] = json!("test");
    cluster.pods.insert("demo-test".to_owned(), test);

    assert_eq!(cluster.rows().len(), 5);
}

/// Returns the state and reason of a Pod that has this Kubernetes status and does not respond.
fn state_and_reason(status: Value) -> (String, String) {
    let mut cluster = Cluster::healthy();
    cluster.silence(API_SERVER, status);
    let row = cluster.row(API_SERVER);
    assert!(!row.ready);
    (row.state.to_string(), row.reason)
}

fn with_container(state: &Value) -> Value {
    json!({"phase": "Pending", "containerStatuses": [container("kube-apiserver", state)]})
}

#[test]
fn an_unschedulable_pod_shows_the_schedulers_message() {
    let mut cluster = Cluster::healthy();
    cluster.silence(
        API_SERVER,
        json!({"phase": "Pending", "conditions": [{
            "type": "PodScheduled", "status": "False", "reason": "Unschedulable",
            "message": "0/3 nodes are available: 3 Insufficient cpu.",
            "lastTransitionTime": "2026-11-23T01:58:00Z",
        }]}),
    );
    cluster.pods.get_mut(API_SERVER).unwrap()["spec"]["nodeName"] = Value::Null;

    let row = cluster.row(API_SERVER);
    assert_eq!(row.state, RowState::Kubernetes("Unschedulable".into()));
    assert_eq!(row.reason, "0/3 nodes are available: 3 Insufficient cpu.");
    assert_eq!(row.since, Some(datetime!(2026-11-23 01:58:00 UTC)));
    assert_eq!((row.node, row.endpoint), (None, None));
}

#[test]
fn an_image_that_does_not_exist_is_named() {
    let message = "Back-off pulling image \"registry.k8s.io/kube-apiserver:v9\": not found";
    let (state, reason) = state_and_reason(with_container(&json!({
        "waiting": {"reason": "ImagePullBackOff", "message": message},
    })));
    assert_eq!(state, "ImagePullBackOff");
    assert_eq!(reason, format!("container kube-apiserver: {message}"));
}

#[test]
fn a_failed_init_container_is_reported_before_the_main_container() {
    let mut status = with_container(&json!({"waiting": {"reason": "PodInitializing"}}));
    status["initContainerStatuses"] = json!([container(
        "install",
        &json!({
            "waiting": {"reason": "ErrImagePull", "message": "not found"},
        })
    )]);
    assert_eq!(
        state_and_reason(status),
        ("ErrImagePull".to_owned(), "init container install: not found".to_owned())
    );
}

#[test]
fn a_crash_loop_shows_the_last_exit_instead_of_the_backoff() {
    let mut cluster = Cluster::healthy();
    let mut status = with_container(&json!({
        "waiting": {"reason": "CrashLoopBackOff", "message": "back-off 5m0s restarting failed container"},
    }));
    status["containerStatuses"][0]["restartCount"] = json!(7);
    status["containerStatuses"][0]["lastState"] = json!({"terminated": {
        "exitCode": 78, "reason": "Error", "finishedAt": "2026-11-23T01:59:00Z",
        "message": "first line\nthe flag --etcd-servers is the supervisor's\n",
    }});
    cluster.silence(API_SERVER, status);

    let row = cluster.row(API_SERVER);
    assert_eq!(row.state, RowState::Kubernetes("CrashLoopBackOff".into()));
    assert_eq!(
        row.reason,
        "container kube-apiserver exited with code 78: the flag --etcd-servers is the supervisor's"
    );
    assert_eq!(row.since, Some(datetime!(2026-11-23 01:59:00 UTC)));
    assert_eq!(row.supervisor_restarts, 7);
}

#[test]
fn an_oom_kill_is_reported() {
    let (state, reason) =
        state_and_reason(with_container(&json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}})));
    assert_eq!(state, "OOMKilled");
    assert_eq!(reason, "container kube-apiserver exited with code 137: OOMKilled");
}

#[test]
fn a_power_failure_is_not_explained_by_the_last_line_of_the_log() {
    let lost = json!({"exitCode": 255, "reason": "Unknown", "message": "an unrelated line"});
    let (_, reason) = state_and_reason(with_container(&json!({"terminated": lost})));
    assert_eq!(reason, "container kube-apiserver exited with code 255: Unknown");
}

#[test]
fn a_pending_pod_shows_its_current_step() {
    let creating = with_container(&json!({"waiting": {"reason": "ContainerCreating"}}));
    let (state, reason) = state_and_reason(creating);
    assert_eq!(state, "Pending");
    assert!(reason.starts_with("node node-1 is preparing volumes"), "{reason}");

    let mut installing = with_container(&json!({"waiting": {"reason": "PodInitializing"}}));
    installing["initContainerStatuses"] = json!([container("install", &json!({"running": {}}))]);
    assert_eq!(
        state_and_reason(installing),
        ("Pending".to_owned(), "init container install is running".to_owned())
    );

    let (state, reason) = state_and_reason(json!({"phase": "Pending"}));
    assert_eq!(
        (state.as_str(), reason.as_str()),
        ("Pending", "the kubelet on node node-1 has not started the Pod yet")
    );
}

#[test]
fn an_init_container_that_has_started_is_no_image_pull() {
    let mut cluster = Cluster::healthy();
    let mut restore = container("restore", &json!({"running": {}}));
    restore["started"] = json!(true);
    let status = &mut cluster.pods.get_mut(API_SERVER).unwrap()["status"];
    status["initContainerStatuses"] = json!([restore]);
    status["containerStatuses"][0]["state"] = json!({"waiting": {"reason": "PodInitializing"}});
    cluster.answers.remove(API_SERVER);

    let row = cluster.row(API_SERVER);
    assert_eq!(
        (row.cause, row.reason.as_str()),
        (crate::Cause::Restoring, "init container restore is running")
    );
}

#[test]
fn a_running_sidecar_does_not_count_as_a_pending_init_container() {
    let mut cluster = Cluster::healthy();
    let mut sidecar = container("proxy", &json!({"running": {}}));
    sidecar["started"] = json!(true);
    let pod = cluster.pods.get_mut(API_SERVER).unwrap();
    pod["spec"]["initContainers"] = json!([{"name": "proxy", "restartPolicy": "Always"}]);
    pod["status"]["initContainerStatuses"] = json!([sidecar]);
    cluster.answers.insert(API_SERVER.to_owned(), Err("connection refused".to_owned()));

    let row = cluster.row(API_SERVER);
    assert_eq!(row.state, RowState::Unresponsive);
    assert_eq!(row.reason, "its health endpoints do not respond: connection refused");
    assert_eq!(row.since, Some(datetime!(2026-11-23 01:30:00 UTC)));
}

/// Marks a Pod as the node controller does on a lost node: not ready, but otherwise unchanged.
fn lose_node(cluster: &mut Cluster, name: &str) {
    cluster.pods.get_mut(name).unwrap()["status"]["conditions"][1]["status"] = json!("False");
    cluster.answers.insert(name.to_owned(), Err("no response within 5s".to_owned()));
}

#[test]
fn a_lost_node_is_reported_with_its_consequence() {
    let mut cluster = Cluster::healthy();
    lose_node(&mut cluster, ETCD);
    lose_node(&mut cluster, API_SERVER);

    let etcd = cluster.row(ETCD);
    assert_eq!(etcd.state, RowState::NodeLost);
    assert!(
        etcd.reason.starts_with("node node-1 has stopped reporting; the Pod's volume"),
        "{}",
        etcd.reason
    );
    assert!(etcd.reason.contains("delete the Node object"), "{}", etcd.reason);
    assert_eq!(etcd.since, Some(datetime!(2026-11-23 01:00:00 UTC)));
    assert!(cluster.row(API_SERVER).reason.ends_with("another Pod will replace this one soon"));
}

#[test]
fn a_terminating_pod_on_a_lost_node_shows_both_facts() {
    let mut cluster = Cluster::healthy();
    lose_node(&mut cluster, API_SERVER);
    cluster.pods.get_mut(API_SERVER).unwrap()["metadata"]["deletionTimestamp"] =
        json!("2026-11-23T02:01:00Z");
    let row = cluster.row(API_SERVER);
    assert_eq!(row.state, RowState::Terminating);
    assert_eq!(row.reason, "the Pod is being deleted, and node node-1 has stopped reporting");
}

#[test]
fn a_node_that_answers_but_does_not_report_makes_its_pods_unready() {
    let mut cluster = Cluster::healthy();
    cluster.pods.get_mut(ETCD).unwrap()["status"]["conditions"][1]["status"] = json!("False");
    let row = cluster.row(ETCD);
    assert_eq!((row.state.clone(), row.ready), (RowState::Reported(State::Running), false));
    assert!(row.reason.contains("has stopped reporting"), "{}", row.reason);
}

#[test]
fn a_ready_supervisor_in_an_unready_pod_is_not_ready() {
    let mut cluster = Cluster::healthy();
    cluster.pods.get_mut(ETCD).unwrap()["status"]["conditions"] = json!([{
        "type": "Ready", "status": "False", "reason": "ContainersNotReady",
        "message": "containers with unready status: [etcd]",
    }]);
    let Some(Ok(document)) = cluster.answers.get_mut(ETCD) else { panic!("it answers") };
    document.last_observation = Some("an earlier observation".to_owned());

    let row = cluster.row(ETCD);
    assert!(!row.ready && row.last_observation.is_none());
    assert_eq!(
        row.reason,
        "the supervisor is ready, but the Pod is not: containers with unready status: [etcd]"
    );
}

#[test]
fn a_terminating_pod_is_never_ready() {
    let mut cluster = Cluster::healthy();
    let metadata = &mut cluster.pods.get_mut(ETCD).unwrap()["metadata"];
    metadata["deletionTimestamp"] = json!("2026-11-23T02:01:00Z");
    metadata["deletionGracePeriodSeconds"] = json!(120);
    let row = cluster.row(ETCD);
    assert_eq!((row.state.clone(), row.ready), (RowState::Reported(State::Running), false));
    assert_eq!(row.reason, "the Pod is being deleted");

    let mut draining = document(ETCD, Component::Etcd);
    (draining.state, draining.ready) = (State::Draining, false);
    draining.not_ready_reason = "delaying shutdown: etcd-2 is missing".to_owned();
    cluster.answers.insert(ETCD.to_owned(), Ok(draining));
    assert_eq!(cluster.row(ETCD).reason, "delaying shutdown: etcd-2 is missing");

    cluster.answers.remove(ETCD);
    let row = cluster.row(ETCD);
    assert_eq!((row.state.clone(), row.reason.as_str()), (RowState::Terminating, "the Pod is being deleted"));
    assert_eq!(row.since, Some(datetime!(2026-11-23 01:59:00 UTC)));
}

#[test]
fn an_unconfirmed_deletion_names_the_remedy() {
    let mut cluster = Cluster::healthy();
    cluster.pods.get_mut(ETCD).unwrap()["metadata"]["deletionTimestamp"] = json!("2026-11-23T01:59:00Z");
    cluster.answers.remove(ETCD);
    let row = cluster.row(ETCD);
    assert_eq!(row.state, RowState::Terminating);
    assert!(row.reason.contains("node.kubernetes.io/out-of-service"), "{}", row.reason);
}

#[test]
fn an_evicted_pod_is_shown_until_it_is_replaced() {
    let mut cluster = Cluster::healthy();
    let evicted =
        json!({"phase": "Failed", "reason": "Evicted", "message": "The node was low on resource: memory."});
    cluster.silence(API_SERVER, evicted);
    let row = cluster.row(API_SERVER);
    assert_eq!(
        (row.state.clone(), row.reason.as_str()),
        (RowState::Kubernetes("Evicted".into()), "The node was low on resource: memory.")
    );
    cluster.add("demo-kube-apiserver-5c4b-ccccc", Component::KubeApiserver);
    assert!(cluster.rows().iter().all(|row| row.ready && row.name != API_SERVER));
}

#[test]
fn an_ipv6_address_is_bracketed() {
    let mut cluster = Cluster::healthy();
    cluster.pods.get_mut(ETCD).unwrap()["status"]["podIP"] = json!("fd00::7");
    assert_eq!(cluster.row(ETCD).endpoint.as_deref(), Some("http://[fd00::7]:8686"));
}

fn word() -> impl Strategy<Value = Option<String>> {
    prop::option::of(prop::sample::select(vec![
        "True".to_owned(),
        "False".to_owned(),
        "Unknown".to_owned(),
        "CrashLoopBackOff".to_owned(),
        "2026-11-23T01:00:00Z".to_owned(),
    ]))
}

fn state() -> impl Strategy<Value = Value> {
    let text = || prop::option::of("[a-z \n]{0,12}");
    prop_oneof![
        Just(json!({})),
        Just(json!({"running": {}})),
        (word(), text())
            .prop_map(|(reason, message)| json!({"waiting": {"reason": reason, "message": message}})),
        (any::<i32>(), word(), text()).prop_map(|(code, reason, message)| json!({
            "terminated": {"exitCode": code, "reason": reason, "message": message},
        })),
    ]
}

proptest! {
    /// Every Pod has a state and a reason, and is ready only if Kubernetes and the supervisor agree.
    #[test]
    fn every_pod_has_a_state_and_a_reason(
        phase in prop::sample::select(vec!["Pending", "Running", "Failed", "Succeeded", "Unknown"]),
        ready in word(),
        ready_reason in word(),
        containers_ready in word(),
        bound in any::<bool>(),
        terminating in any::<bool>(),
        init in state(),
        main in state(),
        last in state(),
        answer in prop::option::of(any::<bool>()),
    ) {
        let mut cluster = Cluster::healthy();
        let mut main = container("etcd", &main);
        main["lastState"] = last;
        cluster.silence(ETCD, json!({
            "phase": phase,
            "conditions": [
                {"type": "Ready", "status": ready.clone().unwrap_or_default(), "reason": ready_reason},
                {"type": "ContainersReady", "status": containers_ready.unwrap_or_default()},
            ],
            "initContainerStatuses": [container("install", &init)],
            "containerStatuses": [main],
        }));

        let pod = cluster.pods.get_mut(ETCD).unwrap();
        if !bound {
            pod["spec"]["nodeName"] = Value::Null;
        }
        if terminating {
            pod["metadata"]["deletionTimestamp"] = json!("2026-11-23T01:59:50Z");
        }
        if let Some(answers) = answer {
            let answer = if answers { Ok(document(ETCD, Component::Etcd)) } else { Err("refused".to_owned()) };
            cluster.answers.insert(ETCD.to_owned(), answer);
        }

        let row = cluster.row(ETCD);
        prop_assert!(!row.state.to_string().is_empty() && !row.reason.is_empty(), "{row:?}");
        let agreed = answer == Some(true) && ready.as_deref() == Some("True") && !terminating;
        prop_assert_eq!(row.ready, agreed);
        prop_assert!(row.since.is_none_or(|since| since <= NOW));
    }
}
