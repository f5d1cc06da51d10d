//! The status of one instance, merged with its supervisor's status document. No I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use base_names::Component;
use base_status::{
    AuthorityInUse, BackupStatus, CertificateStatus, Effect, LAST_CRASH_DETAIL, NodeCount, Problem, Reason,
    RotationStatus, Signals, State, StatusDocument,
};
use pki_certificates::{DesiredKeys, PublishedGenerations};
use serde::Serialize;
use time::OffsetDateTime;

use crate::remedy::{Cause, Installation};

/// The status of all instances of a control plane.
#[derive(Debug, Default)]
pub struct ControlPlaneStatus {
    /// A row for each existing or missing instance, and for each workload that is rolling out.
    pub instances: Vec<InstanceStatus>,
    /// The desired replica counts. Entries of the same component add up.
    pub replicas: Vec<(Component, usize)>,
    /// The sequence numbers that `pilothouse rotate` has requested. A release requests its numbers
    /// in the Pod template, which the rollout covers.
    pub requested: DesiredKeys,
    /// How the control plane was installed, which decides the wording of remedies.
    pub installation: Installation,
    /// The problems that belong to no instance.
    pub problems: Vec<Problem>,
}

impl ControlPlaneStatus {
    /// Returns whether no instance is ready, and one of [`Self::problems`] already explains the
    /// outage.
    pub(crate) fn is_stopped(&self) -> bool {
        let is_explained = self.problems.iter().any(|problem| problem.effect == Effect::Unavailable);
        is_explained && !self.instances.iter().any(|instance| instance.ready)
    }

    /// Returns whether the value `paused` is set. Some Pods may still be stopping.
    pub fn is_paused(&self) -> bool {
        self.problems.iter().any(|problem| problem.reason == Reason::Paused)
    }

    /// Returns the rows of a component.
    pub fn of(&self, component: Component) -> impl Iterator<Item = &InstanceStatus> {
        self.instances.iter().filter(move |it| it.component == component)
    }

    /// Returns the desired number of instances of a component.
    pub fn desired(&self, component: Component) -> usize {
        self.replicas.iter().filter(|(it, _)| *it == component).map(|(_, count)| count).sum()
    }

    /// Returns the sequence number that the admin kubeconfig should have: the highest that was
    /// requested, or that a certificate authority reports.
    pub fn admin_number(&self) -> u64 {
        let authorities = self.of(Component::CertificateAuthority);
        authorities.filter_map(InstanceStatus::admin_number).fold(self.requested.admin_kubeconfig, u64::max)
    }

    /// Returns the number of nodes, and how many of them are ready and send heartbeats.
    pub fn nodes(&self) -> Option<NodeCount> {
        self.instances.iter().find_map(|it| it.reachable_nodes)
    }

    /// Returns whether the control plane has a workload for a component, even one without replicas.
    pub fn has(&self, component: Component) -> bool {
        self.replicas.iter().any(|(it, _)| *it == component)
    }

    /// Returns the number of ready instances of a component.
    pub(crate) fn ready(&self, component: Component) -> usize {
        self.of(component).filter(|it| it.ready).count()
    }

    pub(crate) fn is_asleep(&self) -> bool {
        let mut servers = self.of(Component::KubeApiserver).peekable();
        servers.peek().is_some() && servers.all(|it| it.is_in(State::Asleep))
    }

    /// Returns the number of connected konnectivity agents. Every agent connects to every server.
    pub(crate) fn agents(&self) -> Option<u32> {
        self.instances.iter().filter_map(|it| it.signals.agents).max()
    }
}

/// The state of a row. The table and the JSON output show it as one word.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum RowState {
    /// The supervisor runs, but its health endpoints do not respond.
    Unresponsive,
    /// The process or Pod does not exist.
    Absent,
    /// Kubernetes has not started the Pod's main container yet.
    Pending,
    /// The Pod is being deleted.
    Terminating,
    /// The Pod's node has stopped reporting.
    NodeLost,
    /// The row stands for a workload whose rollout is incomplete.
    Updating,
    /// The supervisor responds, and reports this state.
    #[serde(untagged)]
    Reported(State),
    /// Kubernetes' reason why the Pod does not run, such as `CrashLoopBackOff`. The text is only for
    /// display. [`InstanceStatus::cause`] classifies it.
    #[serde(untagged)]
    Kubernetes(String),
}

impl fmt::Display for RowState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reported(state) => write!(formatter, "{state}"),
            Self::Kubernetes(reason) => formatter.write_str(reason),
            other => write!(formatter, "{other:?}"),
        }
    }
}

/// One instance, as printed by `pilothouse status -o json`.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceStatus {
    /// The instance's name, which is also its hostname.
    pub name: String,
    /// The component that the instance runs.
    pub component: Component,
    /// The supervisor's state, or why the supervisor reports none.
    pub state: RowState,
    /// Whether the instance is ready.
    pub ready: bool,
    /// The reason for the state, or for not being ready.
    pub reason: String,
    /// The kind of that reason. Meaningless while the instance is ready.
    #[serde(skip)]
    pub cause: Cause,
    /// When the instance entered the state, or stopped being ready in it.
    #[serde(with = "time::serde::rfc3339::option")]
    pub since: Option<OffsetDateTime>,
    /// The last result of the check that the supervisor is waiting for.
    pub last_observation: Option<String>,
    /// Whether the instance is the leader. Null for components without leader election.
    pub leader: Option<bool>,
    /// The child's process ID, in the Pod's PID namespace if there is one.
    pub pid: Option<u32>,
    /// The supervisor's process ID, in the same namespace.
    pub supervisor_pid: Option<u32>,
    /// The number of child restarts since the supervisor started.
    pub restarts: u32,
    /// The number of supervisor restarts since `up`, or the container's restart count.
    pub supervisor_restarts: u32,
    /// The base URL of the health endpoints. Null while a Pod has no address.
    pub endpoint: Option<String>,
    /// An etcd member's data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_directory: Option<PathBuf>,
    /// The node that the Pod is bound to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The instance's certificates.
    pub certificates: Vec<CertificateStatus>,
    /// What the instance reports. The verdict lists these.
    #[serde(skip)]
    pub problems: Vec<Problem>,
    /// Whether the Pod is terminating, or has other images or settings than its workload's template.
    #[serde(skip)]
    pub superseded: bool,
    /// The nodes of the hosted cluster. Only cluster-bootstrap reports them.
    #[serde(skip)]
    pub reachable_nodes: Option<NodeCount>,
    /// The generation in use of each shared key set.
    pub key_generations: BTreeMap<String, u64>,
    /// The versions in use of each CA.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub authorities: BTreeMap<String, AuthorityInUse>,
    /// The rotations of shared keys and CAs. Only the certificate authority reports them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rotations: Vec<RotationStatus>,
    /// The state of the backup. Only etcd-backup reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// The facts on which other processes act.
    pub signals: Signals,
    /// Component-specific text for people.
    pub details: BTreeMap<String, String>,
}

impl InstanceStatus {
    /// Creates a row that is not ready and has only a state and a reason.
    pub fn new(
        name: impl Into<String>,
        component: Component,
        state: RowState,
        reason: impl Into<String>,
    ) -> Self {
        Self {
            name: name.into(),
            component,
            state,
            ready: false,
            reason: reason.into(),
            cause: Cause::Exited,
            since: None,
            last_observation: None,
            leader: None,
            pid: None,
            supervisor_pid: None,
            restarts: 0,
            supervisor_restarts: 0,
            endpoint: None,
            data_directory: None,
            node: None,
            certificates: Vec::new(),
            problems: Vec::new(),
            superseded: false,
            reachable_nodes: None,
            key_generations: BTreeMap::new(),
            authorities: BTreeMap::new(),
            rotations: Vec::new(),
            backup: None,
            signals: Signals::default(),
            details: BTreeMap::new(),
        }
    }

    /// Returns whether the child has crashed, and the next child is waiting or starting.
    pub fn is_starting_after_crash(&self) -> bool {
        self.signals.crashed && (self.is_in(State::Waiting) || self.is_in(State::Starting))
    }

    /// Returns the child's last crash while the next child is starting. At that point,
    /// [`Self::reason`] describes the start and no longer mentions the crash.
    pub fn unexplained_crash(&self) -> Option<&str> {
        if !self.is_starting_after_crash() {
            return None;
        }
        self.details.get(LAST_CRASH_DETAIL).map(String::as_str)
    }

    /// Returns the reason with all that is known about its cause.
    pub(crate) fn explanation(&self) -> String {
        let seen = match &self.last_observation {
            Some(seen) if !self.ready && !self.reason.contains(seen) => format!(" (last seen: {seen})"),
            _ => String::new(),
        };
        let crash = self.unexplained_crash().map_or_default(|it| format!("; last crash: {it}"));
        format!("{}{seen}{crash}", self.reason)
    }

    /// Returns whether the instance works. The last API server stays ready while it is frozen.
    pub(crate) fn responds(&self) -> bool {
        self.ready && !self.signals.unresponsive
    }

    /// Returns whether the supervisor responds and reports `state`.
    pub fn is_in(&self, state: State) -> bool {
        self.state == RowState::Reported(state)
    }

    /// Returns the number of the admin kubeconfig that the instance reports, if any.
    pub(crate) fn admin_number(&self) -> Option<u64> {
        self.key_generations.get(PublishedGenerations::ADMIN_KUBECONFIG).copied()
    }

    /// Overwrites the row's fields with those from the supervisor's status document.
    #[must_use]
    pub fn reported_by(self, document: StatusDocument, now: OffsetDateTime) -> Self {
        let problems = document.all_problems(now);
        let reachable_nodes = document.reachable_nodes();
        // Its Pod is Ready, but no request succeeds.
        let holds_requests = document.holds_requests();
        let reason = if holds_requests {
            // Short enough for the narrowest column. The headline says what is wrong with etcd.
            "requests wait for etcd".to_owned()
        } else if document.ready || document.not_ready_reason.is_empty() {
            document.reason
        } else {
            document.not_ready_reason
        };
        let has_exited = document.signals.crashed
            || matches!(document.state, State::Restarting | State::Draining | State::Stopped);

        let reported = Self {
            cause: if has_exited { Cause::Exited } else { Cause::Waiting },
            state: RowState::Reported(document.state),
            ready: document.ready && !holds_requests,
            reason,
            since: Some(document.signals.unready_since.unwrap_or(document.since)),
            last_observation: document.last_observation,
            leader: document.signals.leader,
            pid: document.pid,
            supervisor_pid: Some(document.supervisor_pid),
            restarts: document.restarts,
            certificates: document.certificates,
            problems,
            reachable_nodes,
            key_generations: document.key_generations,
            authorities: document.authorities,
            rotations: document.rotations,
            backup: document.backup,
            signals: document.signals,
            details: document.details,
            ..self
        };

        // Readiness probes check only reads, so an instance that rejects writes still passes them.
        // `last_observation` is left from an earlier wait, and does not explain this reason.
        if reported.ready && reported.signals.rejects_writes {
            let reason = "etcd rejects writes".to_owned();
            return Self { ready: false, reason, last_observation: None, ..reported };
        }
        reported
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_the_same_word_in_the_table_and_in_json() {
        for (state, word) in [
            (RowState::NodeLost, "NodeLost"),
            (RowState::Reported(State::Asleep), "Asleep"),
            (RowState::Kubernetes("Evicted".to_owned()), "Evicted"),
        ] {
            assert_eq!(state.to_string(), word);
            assert_eq!(serde_json::json!(state), word);
        }
    }
}
