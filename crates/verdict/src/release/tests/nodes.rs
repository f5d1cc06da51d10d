//! Tests the verdict in each stage of the failure of a management node.

use base_names::Component;
use base_status::Reason::{self, InstanceNotReady, ManagementNodeNotReady};
use serde_json::json;

use super::cluster::{Cluster, NOW, container};
use crate::{Verdict, problem_list};

const ETCD: &str = "demo-etcd-1";
const API_SERVER: &str = "demo-kube-apiserver-5c4b-aaaaa";

fn with_dead_node(pods: &[&str]) -> Cluster {
    let mut cluster = Cluster::with_etcd_leader();
    for name in pods {
        cluster.pods.get_mut(*name).unwrap()["spec"]["nodeName"] = json!("node-2");
        cluster.answers.insert((*name).to_owned(), Err("no response".to_owned()));
    }
    cluster
}

fn evict(cluster: &mut Cluster, seconds_ago: u32) {
    let metadata = &mut cluster.pods.get_mut(API_SERVER).unwrap()["metadata"];
    metadata["deletionTimestamp"] = json!("2026-11-23T02:01:00Z");
    metadata["deletionGracePeriodSeconds"] = json!(60 + seconds_ago);
    cluster.add("replacement", Component::KubeApiserver);
}

fn reasons(cluster: &Cluster) -> Vec<Reason> {
    Verdict::of(&cluster.status(), NOW).problems.iter().map(|it| it.problem.reason).collect()
}

#[test]
fn a_dead_node_is_one_problem_before_and_after_kubernetes_notices() {
    let mut cluster = with_dead_node(&[ETCD, API_SERVER]);
    assert_eq!(reasons(&cluster), [ManagementNodeNotReady]);

    evict(&mut cluster, 10);
    assert_eq!(reasons(&cluster), [ManagementNodeNotReady]);

    cluster.pods.get_mut(ETCD).unwrap()["status"]["conditions"][1]["status"] = json!("False");
    insta::assert_snapshot!(problem_list(&Verdict::of(&cluster.status(), NOW).problems), @r"
    Degraded (ManagementNodeNotReady): demo-etcd-1, demo-kube-apiserver-5c4b-aaaaa
      management node node-2 has stopped reporting
      Remedy: ask the management cluster's administrator to bring the node back, or else to provide
        another node, power this one off and run `kubectl delete node node-2`
    ");
}

#[test]
fn a_node_is_not_blamed_if_there_is_another_explanation() {
    assert_eq!(reasons(&with_dead_node(&[ETCD])), [InstanceNotReady]);
    let changes: [fn(&mut Cluster); 3] = [
        |it| evict(it, 1),
        |it| it.pods.get_mut("demo-etcd-0").unwrap()["spec"]["nodeName"] = json!("node-2"),
        |it| it.answers.values_mut().for_each(|answer| *answer = Err("no route".to_owned())),
    ];
    for change in changes {
        let mut cluster = with_dead_node(&[ETCD, API_SERVER]);
        change(&mut cluster);
        assert!(!reasons(&cluster).contains(&ManagementNodeNotReady));
    }
}

#[test]
fn a_replacement_follows_from_the_node_unless_it_crashes() {
    let mut cluster = with_dead_node(&[ETCD, API_SERVER]);
    evict(&mut cluster, 10);
    let crashed = container("kube-apiserver", &json!({"terminated": {"exitCode": 1}}));
    cluster.silence("replacement", json!({"containerStatuses": [crashed]}));
    assert_eq!(reasons(&cluster), [ManagementNodeNotReady, InstanceNotReady]);

    let unschedulable = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable"});
    cluster.silence("replacement", json!({"conditions": [unschedulable]}));
    cluster.pods.get_mut("replacement").unwrap()["spec"]["nodeName"] = json!(null);
    assert_eq!(reasons(&cluster), [ManagementNodeNotReady]);
}

#[test]
fn a_node_explains_an_outage_only_if_it_breaks_the_quorum() {
    for (other, expected) in [("demo-etcd-2", ManagementNodeNotReady), (API_SERVER, Reason::EtcdUnavailable)]
    {
        let mut cluster = with_dead_node(&[ETCD, other]);
        for document in cluster.answers.values_mut().flatten() {
            document.ready = false;
        }
        let [available, ..] = Verdict::of(&cluster.status(), NOW).conditions;
        assert_eq!((available.status, available.reason), ("False", expected.to_string()));
        assert_eq!(reasons(&cluster).len() == 1, expected == ManagementNodeNotReady);
    }
}
