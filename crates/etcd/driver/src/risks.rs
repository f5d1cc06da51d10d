//! The leader's reports about a cluster that works, but would not survive a single event.

mod placement;

use std::time::Duration;

use base_names::{Component, ReleaseObjects, labels};
use base_status::{Problem, Reason};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use net::management_api::{ManagementError, find, is_claim_terminating, list};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::cluster::StatefulSetMembers;
use crate::member::Member;
use crate::status_line::ProblemGuard;

/// The pause between two checks, for each member. The request rate is thus the same for every size
/// (`docs/how-it-works.md#load-on-the-management-cluster`).
const INTERVAL_PER_MEMBER: Duration = Duration::from_secs(30);
/// Combines a burst of changes, and lets the leader read the new list of members first.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Reports members that share a node, and deleted volume claims, until it is dropped. It checks at an
/// interval, and when `sets` has a new state of the StatefulSet, as after the replacement of a Pod.
pub(crate) async fn report(
    member: &Member,
    set: &StatefulSetMembers,
    mut sets: watch::Receiver<Box<StatefulSet>>,
) -> ! {
    let claims = ProblemGuard::new(&member.status, "deletedClaim");
    let nodes = ProblemGuard::new(&member.status, "sharedNode");
    loop {
        let members = u32::try_from(member.desired.known().len()).unwrap_or(1).max(1);
        let _changed = timeout(INTERVAL_PER_MEMBER * members, sets.changed()).await;
        sleep(SETTLE_TIME).await;
        let object = sets.borrow_and_update().clone();

        // A failed check clears this problem. Its remedy deletes a volume, so it must not be outdated.
        nodes.set(shared_node(member, set, &object).await.unwrap_or_else(|error| {
            tracing::warn!(error = error.summary(), "cannot check whether members share a node");
            None
        }));

        match deleted_claim(member, set).await {
            Ok(problem) => claims.set(problem),
            Err(error) => tracing::warn!(error = error.summary(), "cannot check the members' volume claims"),
        }
    }
}

/// Returns a problem if the failure of one node would cost etcd its quorum.
async fn shared_node(
    member: &Member,
    set: &StatefulSetMembers,
    object: &StatefulSet,
) -> Result<Option<Problem>, ManagementError> {
    let members: Vec<_> = member.desired.known().iter().map(|known| known.name.clone()).collect();
    if members.len() <= 1 {
        return Ok(None);
    }

    let Some(release) = object.labels().get(labels::INSTANCE) else { return Ok(None) };
    let pods = list(&set.api, &labels::selector(&ReleaseObjects::of(release), &[Component::Etcd])).await?;
    Ok(placement::check(&members, &member.name, &pods))
}

/// Whether the Pod `name` is on its way out, while other members have the data. The rollout deletes a claim
/// right after its Pod.
async fn is_being_replaced(
    member: &Member,
    set: &StatefulSetMembers,
    name: &str,
) -> Result<bool, ManagementError> {
    let pod = find::<Pod>(&set.api, name).await?;
    Ok(member.desired.known().len() > 1 && pod.is_none_or(|pod| pod.metadata.deletion_timestamp.is_some()))
}

/// Returns a problem if a member's volume claim is being deleted. The remedy names only one Pod,
/// because deleting several at once could lose the quorum.
async fn deleted_claim(
    member: &Member,
    set: &StatefulSetMembers,
) -> Result<Option<Problem>, ManagementError> {
    let members = member.desired.known();
    let mut pods = Vec::new();
    for known in members.iter() {
        if is_claim_terminating(&set.api, &known.name).await?
            && !is_being_replaced(member, set, &known.name).await?
        {
            pods.push(known.name.as_str());
        }
    }
    let Some(first) = pods.first() else { return Ok(None) };

    let message = format!(
        "the volume claim of {} is being deleted, so the data is lost when the Pod is deleted, evicted or \
         paused",
        pods.join(" and of ")
    );
    // A single member has the only copy, so it must grow to three members before its Pod is
    // deleted.
    let copy_first =
        if members.len() == 1 { "keep the Pod, and set etcd.replicas=3 to copy the data; " } else { "" };
    let remedy = format!(
        "{copy_first}when all {} members are ready, run `kubectl -n {} delete pod/{first}`, which gives that \
         member a new volume",
        members.len().max(3),
        set.api.namespace()
    );
    Ok(Some(Problem::new(Reason::EtcdClaimDeleted, message, remedy)))
}
