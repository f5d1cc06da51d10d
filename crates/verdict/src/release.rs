//! Turns the Pods, workloads and status documents of a hosted control plane into rows. No I/O.

mod container;
mod evictions;
mod fields;
mod node;
mod pod;
mod workload;

use std::collections::BTreeMap;

use base_names::objects::PAUSE_RECORD_KEY;
use base_names::{Component, labels};
use base_status::{Problem, Reason};
use etcd_storage::Template;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{ConfigMap, Event, PersistentVolumeClaim, Pod};
use net::management_api::PodExt as _;
use time::OffsetDateTime;

pub use self::fields::main_container;
use self::fields::{component_of, health_port, name_of};
pub use self::pod::{Answer, NoAnswer};
use self::workload::Workload;
use crate::remedy::Installation;
use crate::row::{ControlPlaneStatus, InstanceStatus};

/// The objects that have the release's label, including those from other charts.
#[derive(Debug, Default)]
pub struct Observation {
    /// List the Pods last. Ready Pods from before a rollout would hide that it has begun.
    pub pods: Vec<Pod>,
    /// The Deployments.
    pub deployments: Vec<Deployment>,
    /// The StatefulSets.
    pub stateful_sets: Vec<StatefulSet>,
    /// The volume claims. See [`Self::needs_claims`].
    pub claims: Vec<PersistentVolumeClaim>,
    /// The results of the status requests, by Pod name.
    pub answers: BTreeMap<String, Answer>,
    /// The Events with the reason `Evicted` in the namespace. See [`Self::needs_evictions`].
    pub evictions: Vec<Event>,
    /// The last result of etcd-backup. See [`Self::needs_pause_record`].
    pub pause_record: Option<ConfigMap>,
    /// The flags with which the reader has selected the management cluster, each with a leading space.
    pub cluster_flags: String,
}

impl Observation {
    /// Returns the status. It has no instances if the release does not exist or is paused.
    pub fn status(self, now: OffsetDateTime) -> ControlPlaneStatus {
        let replicas = self.workloads().map(|it| (it.component, it.desired())).collect();
        let installation = self.installation();

        let mut problems = Vec::new();
        if self.is_paused() {
            let message = "the API is unavailable, because the value `paused` is set";
            problems.push(Problem::new(Reason::Paused, message, "to resume, set `paused` to false"));
            problems.extend(self.incomplete_backup());
        } else {
            problems.extend(self.repeated_evictions(&installation, now));
            for template in self.stateful_sets.iter().filter_map(Template::of) {
                problems.extend(template.problems(&self.claims, now.unix_timestamp()));
            }
        }

        ControlPlaneStatus {
            instances: rows(self, now),
            replicas,
            installation,
            problems,
            ..ControlPlaneStatus::default()
        }
    }

    /// Returns whether the value `paused` has scaled all workloads to 0.
    pub fn is_paused(&self) -> bool {
        self.workloads().next().is_some() && self.workloads().all(|it| it.is_paused)
    }

    /// Returns whether [`Self::evictions`] can change the status, so that the caller has to list
    /// them. Only a new etcd Pod needs Events, because a StatefulSet deletes its evicted Pods.
    pub fn needs_evictions(&self, now: OffsetDateTime) -> bool {
        self.pods_of(Component::Etcd).any(|pod| evictions::is_new(pod, now))
    }

    /// Returns whether [`Self::claims`] can change the status, so that the caller has to list them.
    pub fn needs_claims(&self) -> bool {
        self.stateful_sets.iter().any(|set| Template::of(set).is_some())
    }

    /// Returns whether a pause has stopped etcd-backup, so that [`Self::pause_record`] is final.
    pub fn needs_pause_record(&self) -> bool {
        // If no spec has changed since its creation, the release was installed paused. It has then
        // made no write that the backup could lack.
        let has_run =
            self.deployments.iter().filter_map(|it| it.metadata.generation).any(|generation| generation > 1);
        self.is_paused()
            && has_run
            && self.workloads().any(|it| it.component == Component::EtcdBackup)
            && self.pods_of(Component::EtcdBackup).all(Pod::is_finished)
    }

    /// Returns a problem for each component whose Pods a kubelet keeps evicting.
    fn repeated_evictions(&self, installation: &Installation, now: OffsetDateTime) -> Vec<Problem> {
        let mut problems = Vec::new();
        for component in Component::ALL {
            let pods: Vec<&Pod> = self.pods_of(component).collect();
            if let Some(message) = evictions::describe(component, &pods, &self.evictions, now) {
                let remedy = installation.prevent_evictions(component);
                problems.push(Problem::new(Reason::PodsEvicted, message, remedy));
            }
        }
        problems
    }

    /// Returns a problem unless etcd-backup has confirmed that it stored the last writes before the
    /// pause. Without a pause record, nothing is known, and nothing is reported.
    fn incomplete_backup(&self) -> Option<Problem> {
        if !self.needs_pause_record() {
            return None;
        }

        let record = self.pause_record.as_ref()?;
        let why = match record.data.as_ref().and_then(|data| data.get(PAUSE_RECORD_KEY)) {
            None => "etcd-backup has not confirmed them",
            // etcd-backup confirms the writes with an empty text.
            Some(failure) if failure.is_empty() => return None,
            Some(failure) => failure.as_str(),
        };
        Some(Problem::new(
            Reason::BackupIncomplete,
            format!("the backup may lack the last changes before the pause: {why}"),
            "keep etcd's volumes; set `paused` to false, wait until the backup works, and pause again",
        ))
    }

    /// Returns the labels of each Deployment and StatefulSet.
    pub(crate) fn labels_of_workloads(&self) -> impl Iterator<Item = &BTreeMap<String, String>> {
        let sets = self.stateful_sets.iter().map(|it| &it.metadata);
        self.deployments.iter().map(|it| &it.metadata).chain(sets).filter_map(|it| it.labels.as_ref())
    }

    fn pods_of(&self, component: Component) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(move |pod| component_of_pod(pod) == Some(component))
    }

    /// Reads the namespace, the release and the chart from the objects. Without any object, the
    /// names are empty.
    fn installation(&self) -> Installation {
        let deployments = self.deployments.iter().map(|it| &it.metadata);
        let sets = self.stateful_sets.iter().map(|it| &it.metadata);
        let objects = deployments.chain(sets).chain(self.pods.iter().map(|it| &it.metadata));

        let values_of =
            |key: &'static str| objects.clone().filter_map(move |it| it.labels.as_ref()?.get(key));
        Installation::Release {
            namespace: objects.clone().find_map(|it| it.namespace.clone()).unwrap_or_default(),
            name: values_of(labels::INSTANCE).next().cloned().unwrap_or_default(),
            is_custom: !values_of(labels::NAME).any(|name| name == labels::CHART),
            cluster_flags: self.cluster_flags.clone(),
        }
    }

    fn workloads(&self) -> impl Iterator<Item = Workload> {
        let sets = self.stateful_sets.iter().filter_map(Workload::of_stateful_set);
        self.deployments.iter().filter_map(Workload::of_deployment).chain(sets)
    }
}

/// Returns a row for each Pod, each missing Pod and each rollout, in the components' startup order.
fn rows(observation: Observation, now: OffsetDateTime) -> Vec<InstanceStatus> {
    let all_workloads: Vec<Workload> = observation.workloads().collect();
    let installation = observation.installation();
    let Observation { pods: mut all_pods, mut answers, .. } = observation;
    let failed_nodes = node::failures(&all_pods, &answers, now);
    all_pods.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));

    let mut rows = Vec::new();
    for component in Component::ALL {
        let pods: Vec<&Pod> =
            all_pods.iter().filter(|pod| component_of_pod(pod) == Some(component)).collect();
        let workloads: Vec<&Workload> = all_workloads.iter().filter(|it| it.component == component).collect();

        // The supervisor that drives a rollout reports its progress.
        let mut progress = None;
        for pod in relevant_pods(&pods, &workloads) {
            let answer = answers.remove(name_of(&pod.metadata));
            let mut row = pod::row(pod, component, answer, now);
            row.superseded = !is_current(pod, &workloads);

            row.problems.extend(container::out_of_memory(pod, component, &installation, now));
            if !row.ready
                && let Some(node) = &row.node
            {
                row.problems.extend(failed_nodes.get(node).cloned());
            }

            if progress.is_none() {
                progress = row.details.get("update").cloned();
            }
            rows.push(row);
        }

        for workload in workloads {
            rows.extend(workload.rows(&pods, progress.as_deref(), now));
        }
    }
    rows
}

/// Returns the Pods of a component that get a row. An evicted Pod stays in the API, but is irrelevant
/// once it has been replaced.
fn relevant_pods<'a>(pods: &[&'a Pod], workloads: &[&Workload]) -> Vec<&'a Pod> {
    let alive = pods.iter().filter(|pod| pod::is_alive(pod)).count();
    let desired: usize = workloads.iter().map(|workload| workload.desired()).sum();
    pods.iter().copied().filter(|pod| !pod.is_finished() || alive < desired).collect()
}

/// Returns whether a Pod is alive and has the template of one of its component's workloads.
fn is_current(pod: &Pod, workloads: &[&Workload]) -> bool {
    pod::is_alive(pod) && workloads.iter().any(|workload| workload.has_template_of(pod))
}

/// Returns the health port of a Pod if its supervisor is running.
pub fn status_port(pod: &Pod) -> Option<u16> {
    if component_of_pod(pod).is_none() || !pod::is_running(pod) {
        return None;
    }
    health_port(main_container(pod.spec.as_ref()?)?)
}

/// Returns the component that a Pod runs, if it runs one.
pub fn component_of_pod(pod: &Pod) -> Option<Component> {
    component_of(&pod.metadata, pod.spec.as_ref()?)
}

#[cfg(test)]
mod tests;
