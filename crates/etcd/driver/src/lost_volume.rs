//! The background task that gives a member a new volume after its node was deleted
//! (`docs/design/management-cluster.md#lost-volumes`).
//!
//! Every member collects the evidence, so that it outlasts an election. Only the leader acts on it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use etcd_planner::{PeerIntent, Placement, VolumeEvidence, VolumeVerdict};
use k8s_openapi::api::core::v1::Pod;
use net::health::{Problem, Reason};
use net::management_api::{
    Followed, ManagementApi, ManagementError, PodExt as _, delete_claim, evict, find, follow,
};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::child::Child;
use crate::cluster::{KnownMember, REQUEST_TIMEOUT, count_voters};
use crate::member::Member;
use crate::remedy::replace_volume;
use crate::status_line::ProblemGuard;

/// The time between checks for a lost volume. Kubernetes deletes a Pod at least 40 s after its
/// Node, and the watch must have begun by then.
const INTERVAL: Duration = Duration::from_secs(15);

/// A member whose supervisor does not respond.
struct Absent {
    evidence: Rc<RefCell<VolumeEvidence>>,
    since: Instant,
    /// Follows the member's Pod until it is dropped.
    _watch: JoinSet<()>,
}

/// Runs until it is dropped. Returns at once if the member list is fixed or the timeout is zero.
pub(crate) async fn run(member: Rc<Member>, child: Rc<Child>) {
    let is_enabled = !member.config.etcd.lost_volume_timeout.0.is_zero();
    let Some(set) = member.desired.set().filter(|_| is_enabled) else { return };
    let report = ProblemGuard::new(&member.status, "lostVolume");
    let mut absent = BTreeMap::new();
    loop {
        base_wait::next_tick(INTERVAL).await;
        let (mut before, mut lines) = (std::mem::take(&mut absent), Vec::new());
        let mut remedy = "bring the node back, or let the member start with a new volume".to_owned();
        for peer in member.peers.states().await {
            if peer.intent != PeerIntent::Unknown {
                continue;
            }
            let watched = before
                .remove(&peer.name)
                .unwrap_or_else(|| Absent::watch(set.api.clone(), peer.name.clone()));
            if child.leads() && watched.evidence.borrow().has_conflict() {
                let result = Box::pin(watched.reconcile(&member, &set.api, &peer.name, &mut remedy)).await;
                lines.extend(result.unwrap_or_else(|error| {
                    Some(format!("cannot replace the volume of {}: {}", peer.name, error.summary()))
                }));
            }
            absent.insert(peer.name, watched);
        }
        report
            .set((!lines.is_empty()).then(|| Problem::new(Reason::EtcdVolumeLost, lines.join("; "), remedy)));
    }
}

impl Absent {
    fn watch(api: ManagementApi, name: String) -> Self {
        let (evidence, since) = (Rc::<RefCell<VolumeEvidence>>::default(), Instant::now());
        let (shared, mut watch) = (Rc::clone(&evidence), JoinSet::new());
        watch.spawn_local(async move {
            let observe = |event| {
                let pod = if let Followed::Present(pod) = event { pod } else { Box::default() };
                shared.borrow_mut().observe(placement(&pod), since.elapsed());
            };
            Box::pin(follow::<Pod>(&api, &name, observe)).await;
        });
        Self { evidence, since, _watch: watch }
    }

    /// Replaces the volume of the member `name` if the planner says so. Returns a status, and adds
    /// the command to `remedy` if the operator must decide.
    async fn reconcile(
        &self,
        member: &Member,
        api: &ManagementApi,
        name: &str,
        remedy: &mut String,
    ) -> Result<Option<String>, ManagementError> {
        let Some((serving, voters)) = Box::pin(serving_voters(member, name)).await else { return Ok(None) };
        // The watch may have stalled.
        let Some(pod) = find::<Pod>(api, name).await? else { return Ok(None) };
        let (timeout, now) = (member.config.etcd.lost_volume_timeout.0, self.since.elapsed());
        self.evidence.borrow_mut().observe(placement(&pod), now);
        let verdict = self.evidence.borrow().verdict(serving.len(), voters, timeout, now);
        let claim = format!("data-{name}");
        Ok(match verdict {
            VolumeVerdict::Keep => None,
            VolumeVerdict::Unproven => {
                let command = replace_volume(api.namespace(), name, &serving);
                *remedy = format!("{remedy}; if the node of {name} will not return, run `{command}`");
                Some(format!("{name} waits for the node with its volume"))
            }
            VolumeVerdict::Wait => Some(format!(
                "the node with the volume of {name} is gone; the member gets a new volume after {}s \
                 (etcd.lostVolumeTimeout)",
                timeout.as_secs()
            )),
            VolumeVerdict::Replace => {
                delete_claim(api, &claim).await?;
                self.evidence.take();
                tracing::warn!(claim, "deleted the claim of a member whose node is gone");
                // The StatefulSet controller does not watch claims. It creates one with the next Pod.
                evict(api, name, &pod.metadata.uid.unwrap_or_default()).await?;
                None
            }
        })
    }
}

/// Lists the serving voters other than `absent`, and counts all voters. `None` unless this member leads.
async fn serving_voters(member: &Member, absent: &str) -> Option<(Vec<String>, usize)> {
    let etcd = member.etcd.grpc().await.ok()?;
    let listed = etcd.quorum(REQUEST_TIMEOUT).await.ok()?.members;
    let votes = |known: &KnownMember| listed.iter().any(|listed| known.is(listed) && !listed.learner);
    let mut others = member.desired.others();
    others.retain(|known| known.name != absent && votes(known));
    let mut serving = vec![member.name.clone()];
    serving.extend(member.peers.serving_among(others).await);
    etcd.confirm_leadership(REQUEST_TIMEOUT).await.then(|| (serving, count_voters(&listed)))
}

fn placement(pod: &Pod) -> Placement<'_> {
    let disruption = pod.condition("DisruptionTarget").filter(|it| it.status == "True");
    if disruption.is_some_and(|it| it.reason.as_deref() == Some("DeletionByPodGC")) {
        return Placement::NodeDeleted;
    }
    match pod.condition("PodScheduled") {
        Some(it) if it.status == "True" => Placement::Scheduled,
        Some(it) if it.reason.as_deref() == Some("Unschedulable") => {
            Placement::Unschedulable(it.message.as_deref().unwrap_or_default())
        }
        _ => Placement::Unknown,
    }
}
