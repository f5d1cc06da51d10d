//! Gathers what the rollout's planner needs to know about the Pods, the members and the API servers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use base_names::{Component, ports};
use base_status::StatusDocument;
use etcd_planner::{CRASH_PAUSE, ListedMember, PodState, RolloutMember, RolloutView};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use net::management_api::{ManagementError, PodExt as _, is_claim_terminating};

use super::volumes::Volumes;
use crate::child::Child;
use crate::cluster::objects::{is_ephemeral, last_container_crash, template_lacks_hosts_file};
use crate::cluster::{StatefulSetMembers, count_voters};
use crate::member::{Member, unix_time};

const REVISION_LABEL: &str = "controller-revision-hash";

/// Builds the [`RolloutView`]. It changes nothing.
pub(super) struct Observer<'a> {
    pub(super) member: &'a Member,
    pub(super) child: &'a Child,
    pub(super) set: &'a StatefulSetMembers,
    pub(super) volumes: &'a Volumes,
}

impl Observer<'_> {
    /// Reads the Pods, and queries the members and the API servers.
    pub(super) async fn observe(
        &self,
        object: &StatefulSet,
        listed: &[ListedMember],
    ) -> Result<RolloutView, ManagementError> {
        let member = self.member;
        let defragmenting = self.child.maintenance.borrow().defragmenting.clone();
        let membership_change = member
            .desired
            .pending_change(listed)
            .or(defragmenting.map(|name| format!("{name} to be defragmented")));

        let known = member.desired.known();
        let revision = update_revision(object);
        let is_up_to_date =
            revision.is_some() && all_updated(object, known.len()) && !self.volumes.has_replacements();
        let pods = if is_up_to_date { BTreeMap::new() } else { self.set.read_pods(&known).await? };
        let is_volume_deleted = self.is_only_volume_deleted(&pods).await?;

        // `pods` is empty if all are up to date. Nothing is evicted then, so nobody is queried.
        let others = if pods.is_empty() { Vec::new() } else { member.desired.others() };
        let api_service = if others.is_empty() {
            None
        } else {
            member.config.peer(Component::KubeApiserver).service_at(ports::HEALTH)
        };
        let (mut serving, api_servers, crashed) = tokio::join!(
            member.peers.serving_among(others),
            member.peers.api_servers(api_service.map(Into::into)),
            self.recently_crashed(&pods)
        );
        serving.insert(member.name.clone());

        let mut members = Vec::new();
        for desired in known.iter() {
            let pod = pods.get(&desired.name);
            members.push(RolloutMember {
                name: desired.name.clone(),
                pod: pod.map_or(PodState::Missing, pod_state),
                votes: listed.iter().any(|entry| desired.is(entry) && entry.started && !entry.learner),
                serves: serving.contains(&desired.name),
                unused_by: pod.and_then(|pod| unused_by(pod, &pods, &api_servers)),
                ephemeral: is_volume_deleted
                    || pod.is_some_and(|pod| is_ephemeral(pod, &member.volume.data())),
                needs_volume: self.volumes.replaced_claim(&desired.name).is_some(),
                crashed_recently: crashed.contains(&desired.name),
            });
        }

        Ok(RolloutView {
            me: member.name.clone(),
            revision,
            members,
            voters: count_voters(listed),
            membership_change,
            relies_on_dns: member.config.instance.hosts_file.is_none() || template_lacks_hosts_file(object),
        })
    }

    /// Returns the names of those `pods` in which etcd or its container has crashed within [`CRASH_PAUSE`].
    async fn recently_crashed(&self, pods: &BTreeMap<String, Pod>) -> BTreeSet<String> {
        if pods.is_empty() {
            return BTreeSet::new();
        }

        let member = self.member;
        let mut supervisors = member.peers.supervisor_statuses().await;
        supervisors.insert(member.name.clone(), member.peer_status.current());

        let mut crashed = BTreeSet::new();
        for (name, pod) in pods {
            let etcd_crash = supervisors.get(name).and_then(|status| status.last_crash);
            if is_recent(etcd_crash, unix_time()) || is_recent(last_container_crash(pod), unix_time()) {
                crashed.insert(name.clone());
            }
        }
        crashed
    }

    /// Returns whether this member is the only one, and its claim or data directory was deleted. With
    /// more members, every eviction leaves a quorum that has the data.
    async fn is_only_volume_deleted(&self, pods: &BTreeMap<String, Pod>) -> Result<bool, ManagementError> {
        let member = self.member;
        if pods.is_empty() || !member.desired.others().is_empty() {
            return Ok(false);
        }
        Ok(member.peer_status.current().data_deleted
            || is_claim_terminating(&self.set.api, &member.name).await?)
    }
}

/// Returns an API server that serves clients, and whose proxy cannot use the member in `pod`. One
/// that uses none of `pods` does not count, because it may reach them through Services.
fn unused_by(pod: &Pod, pods: &BTreeMap<String, Pod>, api_servers: &[StatusDocument]) -> Option<String> {
    for server in api_servers.iter().filter(|server| server.is_serving()) {
        let Some(usable) = &server.signals.usable_etcd_members else { continue };
        if !has_address_in(pod, usable) && pods.values().any(|other| has_address_in(other, usable)) {
            return Some(server.name.clone());
        }
    }
    None
}

fn has_address_in(pod: &Pod, addresses: &[IpAddr]) -> bool {
    pod.addresses().iter().any(|address| addresses.contains(address))
}

/// Whether `crash` is within [`CRASH_PAUSE`] of `now`, before or after. The times are in seconds, and
/// come from two nodes. A clock that is far ahead must not pause a rollout until this one catches up.
fn is_recent(crash: Option<i64>, now: i64) -> bool {
    crash.is_some_and(|at| at.abs_diff(now) < CRASH_PAUSE.as_secs())
}

/// The revision that Pods should have, once the StatefulSet controller has observed the latest
/// spec.
fn update_revision(set: &StatefulSet) -> Option<String> {
    let status = set.status.as_ref()?;
    if status.observed_generation? < set.metadata.generation? {
        return None;
    }
    status.update_revision.clone().filter(|revision| !revision.is_empty())
}

/// Whether exactly the `desired` number of Pods exist, and all are updated. It uses the StatefulSet
/// controller's counts, which saves reading the Pods.
fn all_updated(set: &StatefulSet, desired: usize) -> bool {
    let is_desired = |count: i32| usize::try_from(count) == Ok(desired);
    set.status
        .as_ref()
        .is_some_and(|it| is_desired(it.replicas) && it.updated_replicas.is_some_and(is_desired))
}

fn pod_state(pod: &Pod) -> PodState {
    let metadata = &pod.metadata;
    if metadata.deletion_timestamp.is_some() {
        return PodState::Terminating;
    }
    PodState::Present {
        uid: metadata.uid.clone().unwrap_or_default(),
        revision: pod.labels().get(REVISION_LABEL).cloned().unwrap_or_default(),
        ready: pod.is_ready(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn set(generation: i64, observed: i64, updated: i32) -> StatefulSet {
        serde_json::from_value(json!({
            "metadata": {"generation": generation},
            "status": {
                "observedGeneration": observed, "updateRevision": "demo-etcd-1", "replicas": 3,
                "updatedReplicas": updated,
            },
        }))
        .unwrap()
    }

    #[test]
    fn revision_counts_once_the_controller_has_observed_the_spec() {
        assert_eq!(update_revision(&set(2, 2, 3)).as_deref(), Some("demo-etcd-1"));
        assert_eq!(update_revision(&set(2, 1, 3)), None);
        assert_eq!(update_revision(&StatefulSet::default()), None);
        assert!(
            all_updated(&set(2, 2, 3), 3) && !all_updated(&set(2, 2, 2), 3) && !all_updated(&set(2, 2, 3), 5)
        );
    }

    #[test]
    fn only_a_recent_exit_of_the_supervisors_container_is_a_crash() {
        let exited = |name: &str, at: &str| {
            let state = json!({"terminated": {"exitCode": 137, "finishedAt": at}});
            json!({"name": name, "image": "", "imageID": "", "ready": true, "restartCount": 1, "lastState": state})
        };
        let pod: Pod = serde_json::from_value(json!({
            "spec": {"containers": [{"name": "sidecar"}, {"name": "etcd", "ports": [{"containerPort": 8686}]}]},
            "status": {"containerStatuses": [
                exited("sidecar", "1970-01-01T02:00:00Z"), exited("etcd", "1970-01-01T01:00:00Z"),
            ]},
        }))
        .unwrap();

        let crash = last_container_crash(&pod);
        assert_eq!(
            [0, 3599, 3719, 3720, 7200].map(|now| is_recent(crash, now)),
            [false, true, true, false, false]
        );
    }

    #[test]
    fn a_backoff_does_not_age_a_crash_and_a_reboot_is_none() {
        let crash_with = |reason: &str| {
            let pod = json!({
                "spec": {"containers": [{"name": "etcd", "ports": [{"containerPort": 8686}]}]},
                "status": {"containerStatuses": [{
                    "name": "etcd", "image": "", "imageID": "", "ready": true, "restartCount": 7,
                    "lastState": {"terminated": {"exitCode": 137, "reason": reason, "finishedAt": "1970-01-01T00:00:00Z"}},
                    "state": {"running": {"startedAt": "1970-01-01T00:05:00Z"}},
                }]},
            });
            last_container_crash(&serde_json::from_value(pod).unwrap())
        };

        assert!(is_recent(crash_with("OOMKilled"), 310));
        assert_eq!(crash_with("Unknown"), None);
    }

    #[test]
    fn pod_state_has_the_revision_and_readiness() {
        let mut pod: Pod = serde_json::from_value(json!({
            "metadata": {"uid": "u", "labels": {"controller-revision-hash": "demo-etcd-1"}},
            "status": {"conditions": [{"type": "PodScheduled", "status": "True"}, {"type": "Ready", "status": "False"}]},
        }))
        .unwrap();
        let present = |ready| PodState::Present { uid: "u".into(), revision: "demo-etcd-1".into(), ready };
        assert_eq!(pod_state(&pod), present(false));
        pod.status.as_mut().unwrap().conditions.as_mut().unwrap()[1].status = "True".into();
        assert_eq!(pod_state(&pod), present(true));
        pod.metadata.deletion_timestamp = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
            k8s_openapi::jiff::Timestamp::UNIX_EPOCH,
        ));
        assert_eq!(pod_state(&pod), PodState::Terminating);
    }
}
