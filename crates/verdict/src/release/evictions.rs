//! Finds the components whose Pods a kubelet keeps evicting. No I/O.
//!
//! Each replacement is ready and has no restarts, so the evidence comes from its predecessors.

use base_names::Component;
use k8s_openapi::api::core::v1::{Event, Pod};
use net::management_api::PodExt as _;
use time::{Duration, OffsetDateTime};

use super::fields::{name_of, since, timestamp};
use super::pod::is_alive;

/// How long an eviction stays a problem. A node keeps a pressure condition for 5 minutes.
const REPORTED_FOR: Duration = Duration::minutes(10);
/// The eviction of an older Pod counts as a single incident. Events expire after the same time.
const SHORT_LIFE: Duration = Duration::hours(1);
/// The reason of both the Pod's status and the kubelet's Event.
const EVICTED: &str = "Evicted";

/// The eviction of a short-lived Pod. Evictions are ordered by time, the latest last.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Eviction<'a> {
    at: OffsetDateTime,
    /// The kubelet's explanation.
    message: &'a str,
}

/// Describes the last recent eviction among a component's `pods`. Only short-lived Pods count,
/// because their replacements are likely to be evicted too.
pub(super) fn describe(
    component: Component,
    pods: &[&Pod],
    events: &[Event],
    now: OffsetDateTime,
) -> Option<String> {
    let evictions =
        pods.iter().filter_map(|pod| of_finished_pod(pod, pods).or_else(|| of_predecessor(pod, events)));
    let last = evictions.filter(|eviction| now - eviction.at < REPORTED_FOR).max()?;
    Some(format!("a kubelet evicts the Pods of {component}: {}", last.message.trim_end()))
}

/// Returns whether a Pod can have replaced one whose eviction is still a problem.
pub(super) fn is_new(pod: &Pod, now: OffsetDateTime) -> bool {
    created(pod).is_some_and(|at| now - at < REPORTED_FOR)
}

/// Returns the eviction of `pod` itself, if it was short-lived. A Deployment keeps its evicted
/// Pods. They stop counting when no live Pod has their template, because the new template may have
/// removed the cause.
fn of_finished_pod<'a>(pod: &'a Pod, all: &[&Pod]) -> Option<Eviction<'a>> {
    let status = pod.status.as_ref()?;
    if !pod.is_finished() || status.reason.as_deref() != Some(EVICTED) {
        return None;
    }

    // The last change of a condition stands for the time of the eviction. A Pod that the kubelet
    // did not admit has no conditions, and was evicted when it was created.
    let created_at = created(pod)?;
    let evicted_at = status.conditions.iter().flatten().filter_map(since).max().unwrap_or(created_at);
    if evicted_at - created_at >= SHORT_LIFE {
        return None;
    }

    // Each template has its own ReplicaSet.
    let owners = &pod.metadata.owner_references;
    if !all.iter().any(|other| is_alive(other) && other.metadata.owner_references == *owners) {
        return None;
    }
    Some(Eviction { at: evicted_at, message: status.message.as_deref().unwrap_or_default() })
}

/// Returns the eviction of a short-lived earlier Pod with this name. A StatefulSet deletes an
/// evicted Pod and reuses its name, so only Events remain. They lack the Pod's age, so it counts as
/// short-lived if another Pod of that name was evicted shortly before.
fn of_predecessor<'a>(pod: &Pod, events: &'a [Event]) -> Option<Eviction<'a>> {
    let evictions = events
        .iter()
        .filter(|event| is_eviction_of(event, name_of(&pod.metadata)))
        .filter_map(|event| Some((timestamp(event.last_timestamp.as_ref()?)?, event)));
    let (evicted_at, last) = evictions.clone().max_by_key(|(at, _)| *at)?;

    let mut earlier = evictions.filter(|(_, event)| event.involved_object.uid != last.involved_object.uid);
    if !earlier.any(|(before, _)| evicted_at - before < SHORT_LIFE) {
        return None;
    }
    Some(Eviction { at: evicted_at, message: last.message.as_deref().unwrap_or_default() })
}

fn is_eviction_of(event: &Event, pod_name: &str) -> bool {
    event.reason.as_deref() == Some(EVICTED) && event.involved_object.name.as_deref() == Some(pod_name)
}

fn created(pod: &Pod) -> Option<OffsetDateTime> {
    timestamp(pod.metadata.creation_timestamp.as_ref()?)
}
