//! Expands etcd's claims and replaces its outdated Pods while etcd has no leader to do that
//! (`docs/design/etcd.md#rollback`). It uses the management API only while a member is not ready.

use std::time::Duration;

use base_names::{Component, ReleaseObjects, labels, ports};
use base_status::{Problem, Reason, SLOW_INTERVAL, State, StatusDocument, StatusRegistry};
use base_wait::next_tick;
use etcd_planner::stranded::{Activity, MemberPod, Planner, View};
use etcd_storage::{Template, expand_claims};
use futures_util::future::join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, ContainerStatus, Pod, PodSpec, PodStatus};
use kube::ResourceExt as _;
use net::health::{HealthClient, HealthClientError};
use net::management_api::{ManagementApi, ManagementError, delete_pod, find, is_claim_terminating, list};

use crate::denial::denial;
use crate::observe::health_url;

/// The pause while no Pod is outdated. As a multiple of the other idle timers, it adds no wakeup.
const IDLE_INTERVAL: Duration = SLOW_INTERVAL.saturating_mul(3);
/// The pause between the planner's observations.
const OBSERVATION_INTERVAL: Duration = Duration::from_secs(5);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const CLAIM_CHECK: &str = "deletedClaim";
const ACCESS_CHECK: &str = "etcdPodAccess";

/// Monitors the etcd Pods of one release.
#[derive(Debug)]
pub struct StrandedPods {
    api: ManagementApi,
    objects: ReleaseObjects,
    stateful_set: String,
    client: HealthClient,
    registry: StatusRegistry,
}

impl StrandedPods {
    /// Creates a monitor for the Pods of `stateful_set`, without sending a request.
    pub fn new(
        api: ManagementApi,
        objects: ReleaseObjects,
        stateful_set: String,
        registry: StatusRegistry,
    ) -> Result<Self, HealthClientError> {
        Ok(Self { api, objects, stateful_set, client: HealthClient::new(STATUS_TIMEOUT)?, registry })
    }

    /// Runs until it is dropped.
    pub async fn run(&self) -> ! {
        loop {
            next_tick(IDLE_INTERVAL).await;
            let error = Box::pin(self.replace()).await.err();
            let denied = error.as_ref().and_then(|it| denial("replace outdated etcd Pods", it));
            self.registry.failure(ACCESS_CHECK, denied);
            if let Some(error) = error {
                tracing::warn!(
                    error = error.summary(),
                    "cannot check for outdated etcd Pods, or replace them"
                );
            }
        }
    }

    /// Deletes the Pods that the planner chooses, until etcd serves or no Pod is outdated.
    async fn replace(&self) -> Result<(), ManagementError> {
        let mut planner = Planner::default();
        while let Some(view) = self.observe().await? {
            for pod in planner.plan(&view) {
                // Without a ready member, the disruption budget would deny an eviction.
                delete_pod(&self.api, &pod.name, &pod.uid).await?;
                tracing::warn!(pod = pod.name, "deleted an outdated etcd Pod, because no member serves");
            }
            tokio::time::sleep(OBSERVATION_INTERVAL).await;
        }
        self.registry.problem(CLAIM_CHECK, None);
        Ok(())
    }

    /// Returns the planner's input, or `None` if no Pod may be replaced. Reports a deleted claim or an
    /// unfinished restore that keeps a Pod.
    async fn observe(&self) -> Result<Option<View>, ManagementError> {
        let any_member =
            format!("http://{}.{}.svc:{}", self.objects.etcd_peers(), self.api.namespace(), ports::HEALTH);
        if self.client.is_ready(&any_member).await {
            return Ok(None);
        }

        let Some(set) = find::<StatefulSet>(&self.api, &self.stateful_set).await? else { return Ok(None) };
        // A full volume can be what keeps etcd from starting. A failure must not hold up a rollback.
        if let Some(template) = Template::of(&set)
            && let Err(error) = Box::pin(expand_claims(&self.api, &template)).await
        {
            tracing::warn!(error = error.summary(), "cannot check or expand etcd's volume claims");
        }
        let Some(revision) = pending_revision(&set) else { return Ok(None) };

        let pods = list::<Pod>(&self.api, &labels::selector(&self.objects, &[Component::Etcd])).await?;
        let ends_restore = removes_restore(&set, &pods);
        let mut members =
            join_all(pods.iter().map(async |pod| member_pod(pod, self.status(pod).await.as_ref()))).await;

        self.mark_and_report_deleted_claims(&mut members).await?;

        // Read last, so that it is at least as recent as the state of the Pods.
        let is_bootstrapped = find::<ConfigMap>(&self.api, &self.objects.cluster_record()).await?.is_some();
        if ends_restore && !is_bootstrapped {
            // New Pods would start an empty cluster, and could back it up into the same store.
            tracing::warn!("keeping the etcd Pods of an unfinished restore; set the restore values again");
            return Ok(None);
        }

        Ok(Some(View {
            revision,
            // Kubernetes defaults to one replica.
            replicas: set.spec.and_then(|spec| spec.replicas?.try_into().ok()).unwrap_or(1),
            is_bootstrapped,
            pods: members,
        }))
    }

    /// Marks the members whose volume claim is terminating as ephemeral, because such a claim is
    /// deleted together with its Pod. The problem names the last of them.
    async fn mark_and_report_deleted_claims(&self, members: &mut [MemberPod]) -> Result<(), ManagementError> {
        let mut problem = None;
        for member in members {
            if is_claim_terminating(&self.api, &member.name).await? {
                member.ephemeral = true;
                problem = Some(deleted_claim(&member.name));
            }
        }
        self.registry.problem(CLAIM_CHECK, problem);
        Ok(())
    }

    /// Returns the status of the Pod's supervisor. `None` if the Pod has no address, does not
    /// respond, or another Pod responds at its address.
    async fn status(&self, pod: &Pod) -> Option<StatusDocument> {
        let address = pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?;
        self.client.status(&health_url(address)).await.ok().filter(|it| it.name == pod.name_any())
    }
}

fn deleted_claim(pod: &str) -> Problem {
    Problem::new(
        Reason::EtcdClaimDeleted,
        format!("Pod {pod} is not replaced, because its volume claim is being deleted and no member serves"),
        "keep the Pod until its PersistentVolume has the reclaim policy Retain; follow \"A volume claim is \
         being deleted\" in the troubleshooting guide",
    )
}

/// Returns the revision of the newest template, if a Pod lacks it and no Pod is Ready.
fn pending_revision(set: &StatefulSet) -> Option<String> {
    let status = set.status.as_ref()?;
    // The status still describes an older template, or none (`None` is less than any `Some`).
    if status.observed_generation < set.metadata.generation {
        return None;
    }

    let has_outdated_pod = status.updated_replicas.unwrap_or(0) < status.replicas;
    let has_ready_pod = status.ready_replicas.unwrap_or(0) != 0;
    if !has_outdated_pod || has_ready_pod {
        return None;
    }
    status.update_revision.clone()
}

/// Whether a Pod has the chart's init container for a restore, and the template does not.
fn removes_restore(set: &StatefulSet, pods: &[Pod]) -> bool {
    let restores = |spec: &PodSpec| spec.init_containers.iter().flatten().any(|it| it.name == "restore");
    let template = set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
    !template.is_some_and(restores) && pods.iter().filter_map(|pod| pod.spec.as_ref()).any(restores)
}

/// Describes a Pod for the planner. `document` is its supervisor's status, if that has responded.
fn member_pod(pod: &Pod, document: Option<&StatusDocument>) -> MemberPod {
    let status = pod.status.clone().unwrap_or_default();
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let has_claim = volumes.any(|it| it.name == "data" && it.persistent_volume_claim.is_some());
    // After a deletion of the data directory, only the running etcd still has the data.
    let is_data_deleted =
        document.iter().flat_map(|it| &it.problems).any(|it| it.reason == Reason::EtcdDataDeleted);

    MemberPod {
        name: pod.name_any(),
        uid: pod.uid().unwrap_or_default(),
        revision: pod.labels().get("controller-revision-hash").cloned().unwrap_or_default(),
        terminating: pod.metadata.deletion_timestamp.is_some(),
        was_ready: was_ready(&status),
        ephemeral: !has_claim || is_data_deleted,
        activity: activity(&status, document),
    }
}

/// Whether the Pod has ever been Ready. The kubelet's first status has both the start time and a
/// false Ready condition. The time of that condition changes only if the Pod becomes Ready.
fn was_ready(status: &PodStatus) -> bool {
    let ready = status.conditions.iter().flatten().find(|it| it.type_ == "Ready");
    ready.is_some_and(|it| it.status == "True" || it.last_transition_time > status.start_time)
}

/// Derives what a member does from its supervisor's `document`, or else from the kubelet's
/// `status`.
fn activity(status: &PodStatus, document: Option<&StatusDocument>) -> Activity {
    let Some(document) = document else {
        let is_crashing = status.container_statuses.iter().flatten().any(is_in_restart_backoff);
        return if is_crashing { Activity::Crashed } else { Activity::Unresponsive };
    };

    let is_down_after_crash = document.signals.crashed && document.pid.is_none();
    if document.ready {
        Activity::Serving
    } else if document.signals.recovering {
        Activity::Recovering
    } else if document.state == State::Stopped || is_down_after_crash {
        Activity::Crashed
    } else {
        Activity::Waiting
    }
}

/// Whether the kubelet waits to restart a crashed container. It reports such a container as waiting
/// or as terminated.
fn is_in_restart_backoff(container: &ContainerStatus) -> bool {
    let Some(state) = &container.state else { return false };
    if state.waiting.as_ref().is_some_and(|it| it.reason.as_deref() == Some("CrashLoopBackOff")) {
        return true;
    }

    // The reason `Unknown` follows a reboot of the node, which is no crash.
    let has_crashed = state.terminated.as_ref().is_some_and(|it| it.reason.as_deref() != Some("Unknown"));
    let has_exited_before = container.last_state.as_ref().is_some_and(|it| it.terminated.is_some());
    has_crashed && has_exited_before
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_was_ready_if_its_condition_has_changed_since_the_start() {
        let unready_since = |time: &str| {
            let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": time});
            serde_json::from_value(json!({"startTime": "2026-01-01T00:00:00Z", "conditions": [ready]}))
                .unwrap()
        };

        assert!(!was_ready(&PodStatus::default()));
        assert!(!was_ready(&unready_since("2026-01-01T00:00:00Z")));
        assert!(was_ready(&unready_since("2026-01-01T00:00:09Z")));
    }

    #[test]
    fn a_corrected_restore_is_not_a_removed_one() {
        let pod = |name: &str| json!({"spec": {"initContainers": [{"name": name}]}});
        for (old, new, removed) in
            [("restore", "install", true), ("restore", "restore", false), ("install", "install", false)]
        {
            let set: StatefulSet = serde_json::from_value(json!({"spec": {"template": pod(new)}})).unwrap();
            assert_eq!(removes_restore(&set, &[serde_json::from_value(pod(old)).unwrap()]), removed);
        }
    }

    #[test]
    fn only_a_claim_keeps_the_data() {
        for (source, ephemeral) in [("persistentVolumeClaim", false), ("emptyDir", true), ("ephemeral", true)]
        {
            let pod = json!({"spec": {"volumes": [{"name": "data", source: {}}]}});
            assert_eq!(member_pod(&serde_json::from_value(pod).unwrap(), None).ephemeral, ephemeral);
        }
    }
}
