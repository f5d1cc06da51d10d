//! Reads fields of Pods and workloads.

use base_names::{Component, labels, ports};
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodCondition, PodSpec, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use time::OffsetDateTime;

/// Returns the component of a Pod or workload. The label alone is not enough, because a parent
/// chart can have its own etcd with the same labels. A container must also have the health port.
pub(super) fn component_of(metadata: &ObjectMeta, spec: &PodSpec) -> Option<Component> {
    main_container(spec)?;
    let label = metadata.labels.as_ref()?.get(labels::COMPONENT)?;
    Component::from_name(label)
}

/// Returns the container of the Pilothouse process, identified by the health port.
pub fn main_container(spec: &PodSpec) -> Option<&Container> {
    spec.containers.iter().find(|container| health_port(container).is_some())
}

pub(super) fn health_port(container: &Container) -> Option<u16> {
    let has_port = container.ports.iter().flatten().any(|it| it.container_port == i32::from(ports::HEALTH));
    has_port.then_some(ports::HEALTH)
}

pub(super) fn name_of(metadata: &ObjectMeta) -> &str {
    metadata.name.as_deref().unwrap_or_default()
}

/// Converts a Kubernetes timestamp. Returns `None` if the year is out of range.
pub(super) fn timestamp(time: &Time) -> Option<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp_nanos(time.0.as_nanosecond()).ok()
}

pub(super) fn main_status(pod: &Pod) -> Option<&ContainerStatus> {
    let name = &main_container(pod.spec.as_ref()?)?.name;
    status(pod)?.container_statuses.iter().flatten().find(|container| &container.name == name)
}

pub(super) fn status(pod: &Pod) -> Option<&PodStatus> {
    pod.status.as_ref()
}

pub(super) fn since(condition: &PodCondition) -> Option<OffsetDateTime> {
    timestamp(condition.last_transition_time.as_ref()?)
}

/// Names the Pod's node for a message: "node NAME", or "the node" if it has none.
pub(super) fn node(pod: &Pod) -> String {
    let name = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
    name.map_or_else(|| "the node".to_owned(), |name| format!("node {name}"))
}
