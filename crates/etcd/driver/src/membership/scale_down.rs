//! The leader's side of a scale-down: removing members that exceed the StatefulSet's replica count.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use etcd_api::{EtcdError, MemberClient};
use etcd_planner::{
    ListedMember, MemberId, Removal, SurplusMember, SurplusView, choose_successor, plan_removal,
};
use k8s_openapi::api::core::v1::Pod;
use net::management_api::find;

use crate::cluster::{KnownMember, StatefulSetMembers, count_voters};
use crate::member::Member;

/// Takes at most one step toward removing the surplus members. `me` is the local member, which
/// leads. Returns the status of the scale-down, or `None` if it is complete.
pub(crate) async fn remove_surplus(
    member: &Member,
    set: &StatefulSetMembers,
    etcd: &MemberClient,
    me: MemberId,
    listed: &[ListedMember],
) -> Result<Option<String>, EtcdError> {
    let mut candidates: Vec<(u32, KnownMember, &ListedMember)> = listed
        .iter()
        .filter(|listed| !member.desired.contains(listed))
        .filter_map(|listed| set.resolve(listed).map(|(ordinal, known)| (ordinal, known, listed)))
        .collect();
    if candidates.is_empty() {
        return Ok(None);
    }
    candidates.sort_by_key(|(ordinal, ..)| Reverse(*ordinal));
    let mut surplus = Vec::new();
    for (_, known, listed) in candidates {
        let pod = match find::<Pod>(&set.api, &known.name).await {
            Ok(pod) => pod,
            Err(error) => return Ok(Some(format!("paused: {}", error.summary()))),
        };

        let runs = listed.id == me || member.peers.is_running(&known).await;
        let runs_elsewhere = pod.is_none() && !runs && Box::pin(member.peers.entry_answers(listed)).await;
        surplus.push(SurplusMember {
            id: listed.id,
            learner: listed.learner,
            terminating: pod.is_none_or(|pod| pod.metadata.deletion_timestamp.is_some()),
            runs,
            runs_elsewhere,
            name: known.name,
        });
    }
    let (serving, supervisors) =
        tokio::join!(serving_voters(member, set, me, listed), member.peers.supervisor_statuses());
    let remaining = |listed: &ListedMember| {
        let supervisor = supervisors.get(&member.desired.find(listed)?.name).copied().unwrap_or_default();
        serving.contains(&listed.id).then(|| supervisor.successor(listed.id))
    };
    let remaining: Vec<_> = listed.iter().filter_map(remaining).collect();
    let successor = choose_successor(&remaining).map(|successor| successor.id);
    match plan_removal(&SurplusView { surplus, me, voters: count_voters(listed), serving, successor }) {
        Removal::Done => Ok(None),
        Removal::Wait(waiting_for) => Ok(Some(format!("waiting for {waiting_for}"))),
        Removal::Remove(id) => {
            etcd.remove(id).await?;
            let name = listed.iter().find(|listed| listed.id == id).map_or("", |listed| &listed.name);
            tracing::info!(%id, name, "removed member from the cluster because the StatefulSet was scaled down");
            Ok(Some(format!("removed {name}")))
        }
        Removal::TransferLeadership(successor) => {
            tracing::info!(%successor, "transferring leadership to a remaining member");
            etcd.transfer_leadership(successor).await?;
            Ok(Some("transferring the leadership".to_owned()))
        }
    }
}

/// The voters that serve a linearizable read. The caller has just made one on `me`.
async fn serving_voters(
    member: &Member,
    set: &StatefulSetMembers,
    me: MemberId,
    listed: &[ListedMember],
) -> BTreeSet<MemberId> {
    let others = listed.iter().filter(|listed| !listed.learner && listed.id != me);
    let others: Vec<(MemberId, KnownMember)> =
        others.filter_map(|listed| Some((listed.id, set.resolve(listed)?.1))).collect();
    let names = member.peers.serving_among(others.iter().map(|(_, known)| known.clone()).collect()).await;
    let serving = others.into_iter().filter(|(_, known)| names.contains(&known.name)).map(|(id, _)| id);
    serving.chain([me]).collect()
}
