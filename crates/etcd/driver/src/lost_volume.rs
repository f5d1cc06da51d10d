//! The background task that gives a member a new volume after its node was deleted
//! (`docs/design/management-cluster.md#lost-volumes`).
//!
//! Every member collects the evidence, so that it outlasts an election. Only the leader acts on it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use base_status::{Problem, Reason};
use etcd_planner::{PeerIntent, Placement, VolumeEvidence, VolumePolicy, VolumeVerdict};
use k8s_openapi::api::core::v1::Pod;
use net::management_api::{
    Followed, ManagementApi, ManagementError, PodExt as _, delete_claim, evict, find, follow,
};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::child::Child;
use crate::cluster::objects::requires_zones;
use crate::cluster::{KnownMember, REQUEST_TIMEOUT, count_voters};
use crate::member::Member;
use crate::remedy::replace_volume;
use crate::status_line::ProblemGuard;

/// The time between checks for a lost volume. Kubernetes deletes a Pod at least 40 s after its
/// Node, and the watch must have begun by then.
const INTERVAL: Duration = Duration::from_secs(15);
const NODE_OR_NEW_VOLUME: &str = "bring the node back, or let the member start with a new volume";

/// A member whose supervisor does not respond.
struct Absent {
    name: String,
    evidence: Rc<RefCell<VolumeEvidence>>,
    /// The origin of the times in `evidence`.
    since: Instant,
    /// Follows the member's Pod until it is dropped.
    watch: Option<JoinSet<()>>,
}

/// What the leader reports about an absent member.
struct Report {
    member: String,
    message: String,
    remedy: String,
}

/// Runs until it is dropped. Returns at once if the member list is fixed.
pub(crate) async fn run(member: Rc<Member>, child: Rc<Child>) {
    let Some(set) = member.desired.set() else { return };
    // A timeout of zero turns the replacement off.
    let replaces_volumes = !member.config.etcd.lost_volume_timeout.0.is_zero();
    let problem = ProblemGuard::new(&member.status, "lostVolume");
    let mut absent = BTreeMap::new();

    loop {
        base_wait::next_tick(INTERVAL).await;
        // A member that responds again is not carried over, which drops its evidence and its watch.
        let mut previously_absent = std::mem::take(&mut absent);

        // The leader alone reports. The evidence of the others is needed only to delete a claim.
        if !replaces_volumes && !child.leads() {
            problem.set(None);
            continue;
        }

        let mut reports = Vec::new();
        for peer in member.peers.states().await {
            let responds = peer.intent != PeerIntent::Unknown;
            if responds {
                continue;
            }

            let mut missing = previously_absent.remove(&peer.name).unwrap_or_else(|| Absent::new(&peer.name));
            if replaces_volumes {
                missing.watch(&set.api);
            }
            if child.leads() {
                let report = Box::pin(missing.reconcile(&member, &set.api)).await;
                reports.extend(report);
            }
            absent.insert(peer.name, missing);
        }
        problem.set(combine(&reports));
    }
}

/// Merges the reports into one problem.
fn combine(reports: &[Report]) -> Option<Problem> {
    if reports.is_empty() {
        return None;
    }

    let messages: Vec<_> = reports.iter().map(|report| report.message.as_str()).collect();
    let mut remedies: Vec<_> = reports.iter().map(|report| report.remedy.as_str()).collect();
    remedies.dedup();

    let members = reports.iter().map(|report| report.member.clone()).collect();
    Some(Problem::new(Reason::EtcdVolumeLost, messages.join("; "), remedies.join("; ")).about(members))
}

impl Absent {
    fn new(name: &str) -> Self {
        Self { name: name.to_owned(), evidence: Rc::default(), since: Instant::now(), watch: None }
    }

    /// Starts to follow the Pod, unless that has begun. A poll would miss the Pod's deletion with its Node.
    fn watch(&mut self, api: &ManagementApi) {
        if self.watch.is_some() {
            return;
        }

        let api = api.clone();
        let name = self.name.clone();
        let evidence = Rc::clone(&self.evidence);
        let since = self.since;
        let mut watch = JoinSet::new();
        watch.spawn_local(async move {
            let observe = |event: Followed<Pod>| {
                let current = match &event {
                    Followed::Present(pod) => placement(pod),
                    Followed::Absent | Followed::Unavailable(_) => Placement::Unknown,
                };
                evidence.borrow_mut().observe(current, since.elapsed());
            };
            Box::pin(follow::<Pod>(&api, &name, observe)).await;
        });
        self.watch = Some(watch);
    }

    /// If the member's volume keeps its Pod off the nodes, replaces it or reports why it stays.
    async fn reconcile(&self, member: &Member, api: &ManagementApi) -> Option<Report> {
        // There is no watch if the replacement is off. A poll is enough then, because no claim is deleted.
        let only_reports = self.watch.is_none();
        if only_reports {
            // A Pod that is missing or cannot be read says nothing about its volume.
            let Ok(Some(pod)) = find::<Pod>(api, &self.name).await else { return None };
            self.evidence.borrow_mut().observe(placement(&pod), self.since.elapsed());
        }
        if !self.evidence.borrow().has_conflict() {
            return None;
        }

        match Box::pin(self.resolve_conflict(member, api)).await {
            Ok(report) => report,
            Err(error) => Some(Report {
                member: self.name.clone(),
                message: format!("cannot replace the volume of {}: {}", self.name, error.summary()),
                remedy: NODE_OR_NEW_VOLUME.to_owned(),
            }),
        }
    }

    /// Replaces the member's volume if the planner says so. Returns a report if the member waits for
    /// its node or for a new volume, while the other members have a quorum.
    async fn resolve_conflict(
        &self,
        member: &Member,
        api: &ManagementApi,
    ) -> Result<Option<Report>, ManagementError> {
        let name = &self.name;
        let Some(Voters { serving, total }) = Box::pin(serving_voters(member, name)).await else {
            return Ok(None);
        };

        // The Pod is read again, because the watch may have stalled.
        let Some(pod) = find::<Pod>(api, name).await? else { return Ok(None) };
        let now = self.since.elapsed();
        self.evidence.borrow_mut().observe(placement(&pod), now);

        let timeout = member.config.etcd.lost_volume_timeout.0;
        let policy = VolumePolicy { timeout, requires_zones: requires_zones(&pod) };
        let verdict = self.evidence.borrow().verdict(serving.len(), total, policy, now);

        let command = replace_volume(api.namespace(), name, &serving);
        Ok(match verdict {
            // A drain is planned, and the Pod returns when its node is uncordoned.
            VolumeVerdict::Keep | VolumeVerdict::Cordoned => None,
            VolumeVerdict::Unproven => Some(Report {
                member: name.clone(),
                message: format!("{name} waits for the node with its volume"),
                remedy: format!(
                    "{NODE_OR_NEW_VOLUME}; if the node of {name} will not return, run `{command}`"
                ),
            }),
            VolumeVerdict::AwaitOperator => Some(Report {
                member: name.clone(),
                message: format!("{name} waits for a node that can reach its volume, and keeps its claim"),
                remedy: format!(
                    "if the volume is zonal, add a node in its zone; or give {name} a new volume, which may \
                     be in the zone of another member, with `{command}`"
                ),
            }),
            VolumeVerdict::Wait => Some(Report {
                member: name.clone(),
                message: format!(
                    "the node with the volume of {name} is gone; the member gets a new volume after {}s \
                     (etcd.lostVolumeTimeout)",
                    timeout.as_secs()
                ),
                remedy: NODE_OR_NEW_VOLUME.to_owned(),
            }),
            VolumeVerdict::Replace => {
                self.delete_claim_and_evict(api, pod).await?;
                None
            }
        })
    }

    async fn delete_claim_and_evict(&self, api: &ManagementApi, pod: Pod) -> Result<(), ManagementError> {
        let claim = base_names::objects::claim_of(&self.name);
        delete_claim(api, &claim).await?;
        // The evidence was about the old volume, and must not count against the new one.
        self.evidence.replace(VolumeEvidence::default());
        tracing::warn!(claim, "deleted the claim of a member whose node is gone");

        // The StatefulSet controller does not watch claims. It creates one with the next Pod.
        evict(api, &self.name, &pod.metadata.uid.unwrap_or_default()).await.map(drop)
    }
}

/// The voters of the cluster, as the leader sees them.
struct Voters {
    /// The names of the voters that serve a linearizable read, including the leader.
    serving: Vec<String>,
    total: usize,
}

/// Finds out which voters other than `absent` serve. Returns `None` unless this member is confirmed
/// to lead a quorum, so no volume is replaced in doubt.
async fn serving_voters(member: &Member, absent: &str) -> Option<Voters> {
    let etcd = member.etcd.grpc().await.ok()?;
    let listed = etcd.quorum(REQUEST_TIMEOUT).await.ok()?.members;

    let votes = |known: &KnownMember| listed.iter().any(|listed| known.is(listed) && !listed.learner);
    let mut others = member.desired.others();
    others.retain(|known| known.name != absent && votes(known));

    let mut serving = vec![member.name.clone()];
    serving.extend(member.peers.serving_among(others).await);

    if !etcd.confirm_leadership(REQUEST_TIMEOUT).await {
        return None;
    }
    Some(Voters { serving, total: count_voters(&listed) })
}

/// Reads from the Pod's conditions whether it has a node.
fn placement(pod: &Pod) -> Placement<'_> {
    let disruption = pod.condition("DisruptionTarget").filter(|it| it.status == "True");
    if disruption.is_some_and(|it| it.reason.as_deref() == Some("DeletionByPodGC")) {
        return Placement::NodeDeleted;
    }

    match pod.condition("PodScheduled") {
        Some(scheduled) if scheduled.status == "True" => Placement::Scheduled,
        Some(scheduled) if scheduled.reason.as_deref() == Some("Unschedulable") => {
            Placement::Unschedulable(scheduled.message.as_deref().unwrap_or_default())
        }
        _ => Placement::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_a_hard_rule_about_zones_requires_them() {
        let requires = |spec: Value| requires_zones(&serde_json::from_value(json!({"spec": spec})).unwrap());
        let spread = |key: &str, policy: &str| json!({"topologySpreadConstraints": [{"topologyKey": key, "whenUnsatisfiable": policy}]});
        let anti_affinity =
            |field: &str, term: Value| json!({"affinity": {"podAntiAffinity": {field: [term]}}});
        let zone = "topology.kubernetes.io/zone";
        let term = json!({"topologyKey": zone});

        assert!(requires(spread(zone, "DoNotSchedule")));
        assert!(requires(anti_affinity("requiredDuringSchedulingIgnoredDuringExecution", term.clone())));

        assert!(!requires(spread(zone, "ScheduleAnyway")));
        assert!(!requires(spread("kubernetes.io/hostname", "DoNotSchedule")));
        let preference = json!({"weight": 100, "podAffinityTerm": term});
        assert!(!requires(anti_affinity("preferredDuringSchedulingIgnoredDuringExecution", preference)));
    }
}
