//! A fixture with the API objects and status documents of a release.

use std::collections::BTreeMap;

use base_names::Component;
use base_status::{State, StatusDocument};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::macros::datetime;

use crate::release::{NoAnswer, Observation};
use crate::row::{ControlPlaneStatus, InstanceStatus};

pub(super) const NOW: OffsetDateTime = datetime!(2026-11-23 02:00:00 UTC);

/// The objects are JSON, so tests change them at the same paths as in the API.
pub(super) struct Cluster {
    pub(super) pods: BTreeMap<String, Value>,
    pub(super) deployments: Vec<Value>,
    pub(super) stateful_sets: Vec<Value>,
    pub(super) answers: BTreeMap<String, Result<StatusDocument, String>>,
}

impl Cluster {
    pub(super) fn empty() -> Self {
        Self {
            pods: BTreeMap::new(),
            deployments: Vec::new(),
            stateful_sets: Vec::new(),
            answers: BTreeMap::new(),
        }
    }

    /// Three etcd members and two API servers, all ready.
    pub(super) fn healthy() -> Self {
        let mut cluster = Self::empty();
        cluster.stateful_sets.push(workload(Component::Etcd, 3));
        cluster.deployments.push(workload(Component::KubeApiserver, 2));
        for name in ["demo-etcd-0", "demo-etcd-1", "demo-etcd-2"] {
            cluster.add(name, Component::Etcd);
        }
        for name in ["demo-kube-apiserver-5c4b-aaaaa", "demo-kube-apiserver-5c4b-bbbbb"] {
            cluster.add(name, Component::KubeApiserver);
        }
        cluster
    }

    /// Like [`Self::healthy`], with an etcd leader that reports three voters.
    pub(super) fn with_etcd_leader() -> Self {
        let mut cluster = Self::healthy();
        let signals = &mut cluster.answers.get_mut("demo-etcd-0").unwrap().as_mut().unwrap().signals;
        (signals.leader, signals.members, signals.voters) = (Some(true), Some(3), Some(3));
        cluster
    }

    /// Adds a ready Pod.
    pub(super) fn add(&mut self, name: &str, component: Component) {
        self.pods.insert(name.to_owned(), pod(name, component));
        self.answers.insert(name.to_owned(), Ok(document(name, component)));
    }

    /// Removes a Pod's status document and replaces its Kubernetes `status`.
    pub(super) fn silence(&mut self, name: &str, status: Value) {
        self.answers.remove(name);
        self.pods.get_mut(name).unwrap()["status"] = status;
    }

    pub(super) fn rows(&self) -> Vec<InstanceStatus> {
        self.status().instances
    }

    pub(super) fn status(&self) -> ControlPlaneStatus {
        self.observation().status(NOW)
    }

    pub(super) fn observation(&self) -> Observation {
        Observation {
            pods: self.pods.values().map(|pod| serde_json::from_value::<Pod>(pod.clone()).unwrap()).collect(),
            deployments: self
                .deployments
                .iter()
                .map(|one| serde_json::from_value::<Deployment>(one.clone()).unwrap())
                .collect(),
            stateful_sets: self
                .stateful_sets
                .iter()
                .map(|one| serde_json::from_value::<StatefulSet>(one.clone()).unwrap())
                .collect(),
            answers: self
                .answers
                .iter()
                .map(|(name, answer)| (name.clone(), answer.clone().map(Box::new).map_err(NoAnswer::new)))
                .collect(),
            ..Observation::default()
        }
    }

    /// Returns the only row with this name.
    pub(super) fn row(&self, name: &str) -> InstanceStatus {
        let mut rows: Vec<_> = self.rows().into_iter().filter(|row| row.name == name).collect();
        assert_eq!(rows.len(), 1, "{name}: {rows:?}");
        rows.remove(0)
    }
}

fn labels(component: Component) -> Value {
    json!({
        "app.kubernetes.io/name": "hosted-control-plane",
        "app.kubernetes.io/instance": "demo",
        "app.kubernetes.io/component": component.name(),
    })
}

fn specification(component: Component) -> Value {
    json!({
        "initContainers": [{"name": "install"}],
        "containers": [
            {"name": "sidecar", "ports": [{"containerPort": 9000}]},
            {
                "name": component.name(),
                "volumeMounts": [{"name": "data", "mountPath": "/var/lib/etcd"}],
                "ports": [{"name": "health", "containerPort": 8686}],
            },
        ],
    })
}

pub(super) fn workload(component: Component, replicas: i32) -> Value {
    json!({
        "metadata": {
            "name": format!("demo-{}", component.name()), "namespace": "tenant", "generation": 4,
            "labels": labels(component),
        },
        "spec": {
            "replicas": replicas,
            "selector": {},
            "template": {"spec": specification(component)},
        },
        "status": {"observedGeneration": 4, "replicas": replicas, "updatedReplicas": replicas},
    })
}

fn pod(name: &str, component: Component) -> Value {
    let mut specification = specification(component);
    specification["nodeName"] = json!("node-1");
    json!({
        "metadata": {"name": name, "labels": labels(component)},
        "spec": specification,
        "status": {
            "phase": "Running",
            "podIP": "10.1.1.7",
            "conditions": [
                {"type": "PodScheduled", "status": "True"},
                {"type": "Ready", "status": "True", "lastTransitionTime": "2026-11-23T01:00:00Z"},
                {"type": "ContainersReady", "status": "True"},
            ],
            "initContainerStatuses": [container("install", &json!({"terminated": {"exitCode": 0}}))],
            "containerStatuses": [
                container("sidecar", &json!({"running": {}})),
                container(component.name(), &json!({"running": {"startedAt": "2026-11-23T01:30:00Z"}})),
            ],
        },
    })
}

/// Builds a container status.
pub(super) fn container(name: &str, state: &Value) -> Value {
    json!({
        "name": name, "image": "", "imageID": "", "ready": state.get("running").is_some(), "restartCount": 0,
        "state": state,
    })
}

/// Builds the status document of a ready supervisor.
pub(super) fn document(name: &str, component: Component) -> StatusDocument {
    StatusDocument {
        name: name.to_owned(),
        component,
        version: "0.1.0".to_owned(),
        state: State::Running,
        reason: "serving".to_owned(),
        since: NOW - time::Duration::hours(1),
        last_observation: None,
        ready: true,
        not_ready_reason: String::new(),
        pid: Some(12),
        supervisor_pid: 1,
        backup: None,
        problems: Vec::new(),
        peer: None,
        restarts: 0,
        wake_timeouts: 0,
        rejected_files: BTreeMap::new(),
        signals: base_status::Signals::default(),
        certificates: Vec::new(),
        key_generations: BTreeMap::new(),
        authorities: BTreeMap::new(),
        rotations: Vec::new(),
        details: BTreeMap::new(),
    }
}
