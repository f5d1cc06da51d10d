//! Builds the rows for the missing Pods and the unfinished rollout of a Deployment or StatefulSet.

use base_names::{Component, labels};
use base_wait::LONG_WAIT;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentCondition, StatefulSet};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use net::management_api::PodExt as _;
use time::{Duration, OffsetDateTime};

use super::fields::{component_of, name_of, since, timestamp};
use super::pod;
use crate::remedy::Cause;
use crate::row::{InstanceStatus, RowState};

/// Limits the rows of a StatefulSet, whose owner can set any replica count.
const MAX_MISSING: usize = 100;

/// A Deployment or a StatefulSet.
#[derive(Debug)]
pub(super) struct Workload {
    pub(super) component: Component,
    /// Whether the value `paused` has scaled the workload to 0.
    pub(super) is_paused: bool,
    name: String,
    kind: Kind,
    template: PodTemplateSpec,
    desired: i32,
    /// The number of Pods that the controller counts.
    pod_count: i32,
    /// The number of those Pods that have the latest spec.
    updated: i32,
    /// Whether the controller has observed the latest spec.
    is_observed: bool,
    /// How long the controller waits after a Pod has become ready. `None` if it does not drive the
    /// rollout, or the operator has paused it.
    min_ready: Option<Duration>,
    /// The reason why the rollout is blocked or paused.
    blocked_by: Option<String>,
    /// Why the controller cannot create a Pod. A StatefulSet has only Events for that.
    rejection: Option<Cause>,
    /// When the spec or the status was last written.
    changed: Option<OffsetDateTime>,
}

#[derive(Debug)]
enum Kind {
    Deployment,
    /// `first` is the lowest Pod ordinal.
    StatefulSet {
        first: i32,
    },
}

impl Workload {
    /// Returns `None` if the Deployment is not a control plane component.
    pub(super) fn of_deployment(deployment: &Deployment) -> Option<Self> {
        let spec = deployment.spec.as_ref()?;
        let status = deployment.status.clone().unwrap_or_default();
        let failed = status
            .conditions
            .into_iter()
            .flatten()
            .find(|condition| condition.type_ == "ReplicaFailure" && condition.status == "True");

        let is_rollout_paused = spec.paused == Some(true);
        let min_ready = Duration::seconds(spec.min_ready_seconds.unwrap_or(0).into());
        let pause_notice = is_rollout_paused.then(|| "the rollout is paused".to_owned());

        Some(Self {
            component: component_of(&deployment.metadata, spec.template.spec.as_ref()?)?,
            is_paused: is_paused(&deployment.metadata, spec.replicas),
            name: name_of(&deployment.metadata).to_owned(),
            kind: Kind::Deployment,
            template: spec.template.clone(),
            desired: spec.replicas.unwrap_or(1),
            pod_count: status.replicas.unwrap_or(0),
            updated: status.updated_replicas.unwrap_or(0),
            is_observed: is_observed(&deployment.metadata, status.observed_generation),
            min_ready: if is_rollout_paused { None } else { Some(min_ready) },
            rejection: failed.as_ref().map(rejection),
            changed: last_change(&deployment.metadata),
            blocked_by: failed.and_then(|condition| condition.message).or(pause_notice),
        })
    }

    /// Returns `None` if the StatefulSet is not a control plane component.
    pub(super) fn of_stateful_set(set: &StatefulSet) -> Option<Self> {
        let spec = set.spec.as_ref()?;
        let status = set.status.clone().unwrap_or_default();

        Some(Self {
            component: component_of(&set.metadata, spec.template.spec.as_ref()?)?,
            is_paused: is_paused(&set.metadata, spec.replicas),
            name: name_of(&set.metadata).to_owned(),
            template: spec.template.clone(),
            kind: Kind::StatefulSet {
                first: spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0),
            },
            desired: spec.replicas.unwrap_or(1),
            pod_count: status.replicas,
            updated: status.updated_replicas.unwrap_or(0),
            is_observed: is_observed(&set.metadata, status.observed_generation),
            // etcd's leader drives this rollout, and itself reports why it waits.
            min_ready: None,
            rejection: None,
            changed: last_change(&set.metadata),
            blocked_by: None,
        })
    }

    /// The desired number of Pods.
    pub(super) fn desired(&self) -> usize {
        usize::try_from(self.desired).unwrap_or(0)
    }

    /// Returns whether a Pod has the template's images and settings. A comparison of revisions would
    /// need permission to list `ReplicaSets`, and would lag behind the controller.
    pub(super) fn has_template_of(&self, pod: &Pod) -> bool {
        let has_containers = containers(self.template.spec.as_ref()).all(|wanted| has_container(pod, wanted));

        let mut annotations = self.template.metadata.iter().flat_map(|it| it.annotations.iter().flatten());
        let value_in_pod = |key| pod.metadata.annotations.as_ref()?.get(key);
        has_containers && annotations.all(|(key, value)| value_in_pod(key) == Some(value))
    }

    /// Returns the rows for missing Pods and for a rollout. `progress` comes from the supervisor that
    /// drives the rollout, if there is one.
    pub(super) fn rows(
        &self,
        pods: &[&Pod],
        progress: Option<&str>,
        now: OffsetDateTime,
    ) -> Vec<InstanceStatus> {
        let mut rows = match self.kind {
            Kind::Deployment => self.missing_of_deployment(pods),
            Kind::StatefulSet { first } => self.missing_of_stateful_set(first, pods),
        };
        rows.extend(self.rollout(pods, progress, now));
        rows
    }

    fn missing_of_stateful_set(&self, first: i32, pods: &[&Pod]) -> Vec<InstanceStatus> {
        let exists = |name: &str| pods.iter().any(|pod| name_of(&pod.metadata) == name);
        let names =
            (first..first.saturating_add(self.desired)).map(|ordinal| format!("{}-{ordinal}", self.name));
        let reason = self.explained("the Pod does not exist yet");
        names
            .filter(|name| !exists(name))
            .take(MAX_MISSING)
            .map(|name| self.row(&name, Cause::Missing, RowState::Absent, &reason))
            .collect()
    }

    /// Returns at most one row, because the missing Pods of a Deployment have no names.
    fn missing_of_deployment(&self, pods: &[&Pod]) -> Vec<InstanceStatus> {
        let alive = pods.iter().filter(|pod| pod::is_alive(pod)).count();
        let missing = self.desired().saturating_sub(alive);
        if missing == 0 {
            return Vec::new();
        }
        let reason = self.explained(&format!("{missing} of {} Pods are missing", self.desired));
        vec![self.row(&self.name, Cause::Missing, RowState::Absent, &reason)]
    }

    /// Returns a row if some Pods are outdated or the controller has not observed the latest spec.
    fn rollout(&self, pods: &[&Pod], progress: Option<&str>, now: OffsetDateTime) -> Option<InstanceStatus> {
        let terminating = match self.kind {
            Kind::Deployment => 0,
            // The StatefulSet controller counts terminating Pods, but never as updated.
            Kind::StatefulSet { .. } => {
                pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_some()).count()
            }
        };
        let old = usize::try_from(self.pod_count - self.updated).unwrap_or(0).saturating_sub(terminating);

        let reason = if !self.is_observed {
            "the controller has not observed the latest spec yet".to_owned()
        } else if old > 0 {
            let count = format!("{old} of {} Pods are not updated yet", self.pod_count);
            match progress {
                Some(progress) => format!("{count}; {progress}"),
                None => count,
            }
        } else {
            return None;
        };

        let cause = if self.is_stalled(pods, now) { Cause::StalledRollout } else { Cause::Rollout };
        Some(self.row(&self.name, cause, RowState::Updating, &self.explained(&reason)))
    }

    /// Returns whether the controller should have taken its next step long ago. An unready or
    /// stopping Pod has its own row and its own limit.
    fn is_stalled(&self, pods: &[&Pod], now: OffsetDateTime) -> bool {
        // A controller should observe a new spec at once, even if it does not drive the rollout.
        let planned_wait = if self.is_observed { self.min_ready } else { Some(Duration::ZERO) };
        let Some(planned_wait) = planned_wait else { return false };
        let Some(changed) = self.changed else { return false };

        let all_serve = pods.iter().all(|pod| pod.is_finished() || pod.is_in_service());

        // The controller updates its status a moment after a Pod has become ready.
        let ready_times = pods.iter().filter_map(|pod| since(pod.condition("Ready")?));
        let last_step = ready_times.fold(changed, OffsetDateTime::max);
        all_serve && now - last_step >= planned_wait + LONG_WAIT
    }

    fn row(&self, name: &str, cause: Cause, state: RowState, reason: &str) -> InstanceStatus {
        // The controller's rejection is the better cause, unless it is about an earlier spec.
        let cause = if self.is_observed { self.rejection.unwrap_or(cause) } else { cause };
        InstanceStatus {
            cause,
            since: self.changed,
            ..InstanceStatus::new(name, self.component, state, reason)
        }
    }

    /// Appends why the rollout is blocked or paused, if it is.
    fn explained(&self, reason: &str) -> String {
        self.blocked_by.as_ref().map_or_else(|| reason.to_owned(), |why| format!("{reason}; {why}"))
    }
}

/// Classifies a `ReplicaFailure` by the wording of the quota admission plugin.
fn rejection(failure: &DeploymentCondition) -> Cause {
    let is_quota = failure.message.as_ref().is_some_and(|message| message.contains("exceeded quota"));
    if is_quota { Cause::QuotaExceeded } else { Cause::PodRejected }
}

/// Returns when the spec or the status was last written. The status changes with every Pod.
fn last_change(metadata: &ObjectMeta) -> Option<OffsetDateTime> {
    let writes = metadata.managed_fields.iter().flatten().filter_map(|it| it.time.as_ref());
    writes.chain(&metadata.creation_timestamp).filter_map(timestamp).max()
}

fn containers(spec: Option<&PodSpec>) -> impl Iterator<Item = &Container> {
    spec.into_iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers))
}

/// Returns whether the Pod has a container with the name, the image and the arguments of `wanted`.
fn has_container(pod: &Pod, wanted: &Container) -> bool {
    containers(pod.spec.as_ref())
        .any(|it| it.name == wanted.name && it.image == wanted.image && it.args == wanted.args)
}

fn is_paused(metadata: &ObjectMeta, replicas: Option<i32>) -> bool {
    replicas == Some(0) && metadata.labels.as_ref().is_some_and(|it| it.contains_key(labels::PAUSED))
}

fn is_observed(metadata: &ObjectMeta, observed: Option<i64>) -> bool {
    observed.unwrap_or(0) >= metadata.generation.unwrap_or(0)
}
