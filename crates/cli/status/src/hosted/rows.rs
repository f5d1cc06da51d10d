//! Turns the Pods, workloads and status documents of a hosted control plane into rows. No I/O.

mod container;
mod pod;
mod workload;

use std::collections::BTreeMap;

use base_names::{Component, labels, ports};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use net_health::StatusDocument;
use time::OffsetDateTime;

use self::workload::Workload;
use crate::InstanceStatus;

/// A Pod's status document, or the text that its row shows instead.
pub(crate) type Answer = Result<Box<StatusDocument>, String>;

/// The objects that have the release's label, including those from other charts.
#[derive(Debug, Default)]
pub(crate) struct Observation {
    pub(crate) pods: Vec<Pod>,
    pub(crate) deployments: Vec<Deployment>,
    pub(crate) stateful_sets: Vec<StatefulSet>,
    /// The results of the status requests, by Pod name.
    pub(crate) answers: BTreeMap<String, Answer>,
}

/// Returns a row for each Pod, each missing Pod and each rollout, in the components' startup order.
pub(crate) fn rows(observation: Observation, now: OffsetDateTime) -> Vec<InstanceStatus> {
    let Observation { mut pods, deployments, stateful_sets, mut answers } = observation;
    flag_unresponsive_nodes(&pods, &mut answers);
    pods.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
    let workloads: Vec<Workload> = deployments
        .iter()
        .filter_map(Workload::of_deployment)
        .chain(stateful_sets.iter().filter_map(Workload::of_stateful_set))
        .collect();
    let mut rows = Vec::new();
    for component in Component::ALL {
        let pods: Vec<&Pod> = pods.iter().filter(|pod| component_of_pod(pod) == Some(component)).collect();
        let workloads: Vec<&Workload> =
            workloads.iter().filter(|workload| workload.is_of(component)).collect();
        let alive = pods.iter().filter(|pod| pod::is_alive(pod)).count();
        let desired: usize = workloads.iter().map(|workload| workload.desired()).sum();
        for pod in &pods {
            // An evicted Pod stays in the API, but is irrelevant once it has been replaced.
            if !pod::is_finished(pod) || alive < desired {
                let answer = answers.remove(name_of(&pod.metadata));
                rows.push(pod::row(pod, component, answer, now));
            }
        }
        // The supervisor that drives a rollout reports its progress.
        let mut of_component = rows.iter().filter(|row| row.component == component);
        let progress = of_component.find_map(|row| row.details.get("update").cloned());
        rows.extend(workloads.iter().flat_map(|workload| workload.rows(&pods, progress.as_deref())));
    }
    rows
}

/// Points out a node whose Pods are all unresponsive while other Pods respond. Kubernetes takes
/// almost a minute to mark such a node as lost.
fn flag_unresponsive_nodes(pods: &[Pod], answers: &mut BTreeMap<String, Answer>) {
    let mut by_node: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| answers.contains_key(name_of(&pod.metadata))) {
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
        by_node.entry(node).or_default().push(name_of(&pod.metadata));
    }
    if answers.values().all(Result::is_err) {
        return;
    }
    for (node, names) in by_node {
        if names.len() > 1 && names.iter().all(|name| answers[*name].is_err()) {
            for name in names {
                if let Some(Err(reason)) = answers.get_mut(name) {
                    *reason = format!("{reason}; no other Pod on {node} responds either");
                }
            }
        }
    }
}

/// Returns the health port of a Pod if its supervisor is running.
pub(crate) fn status_port(pod: &Pod) -> Option<u16> {
    component_of_pod(pod)?;
    pod::is_running(pod).then(|| health_port(main_container(pod.spec.as_ref()?)?)).flatten()
}

fn component_of_pod(pod: &Pod) -> Option<Component> {
    component_of(&pod.metadata, pod.spec.as_ref()?)
}

/// Requires the health port, because a parent chart can have its own etcd with the same labels.
fn component_of(metadata: &ObjectMeta, spec: &PodSpec) -> Option<Component> {
    main_container(spec)?;
    let label = metadata.labels.as_ref()?.get(labels::COMPONENT)?;
    Component::from_name(label)
}

/// Returns the container of the Pilothouse process, identified by the health port.
fn main_container(spec: &PodSpec) -> Option<&Container> {
    spec.containers.iter().find(|container| health_port(container).is_some())
}

fn health_port(container: &Container) -> Option<u16> {
    let ports = container.ports.iter().flatten();
    let mut numbers = ports.map(|port| port.container_port).filter(|port| *port == i32::from(ports::HEALTH));
    numbers.next().map(|_| ports::HEALTH)
}

fn name_of(metadata: &ObjectMeta) -> &str {
    metadata.name.as_deref().unwrap_or_default()
}

/// Converts a Kubernetes timestamp. Returns `None` if the year is out of range.
fn timestamp(time: &Time) -> Option<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp_nanos(time.0.as_nanosecond()).ok()
}

#[cfg(test)]
mod tests;
