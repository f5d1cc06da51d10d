//! The leader's side of a scale-down: removing members that exceed the StatefulSet's replica count.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_api::{EtcdError, MemberClient};
use etcd_planner::{
    ListedMember, MemberId, Removal, SurplusMember, SurplusView, choose_successor, plan_removal,
};
use k8s_openapi::api::core::v1::Pod;
use net::management_api::{ManagementError, find};

use crate::cluster::{KnownMember, PeerStatus, StatefulSetMembers, count_voters};
use crate::member::Member;

/// Takes at most one step toward removing the surplus members. `me` is the local member, which
/// has led for `led_for`. Returns the status of the scale-down, or `None` if it is complete.
pub(crate) async fn remove_surplus(
    member: &Member,
    set: &StatefulSetMembers,
    etcd: &MemberClient,
    me: MemberId,
    led_for: Duration,
    listed: &[ListedMember],
) -> Result<Option<String>, EtcdError> {
    let surplus = match observe_surplus(member, set, me, listed).await {
        Ok(surplus) => surplus,
        Err(error) => return Ok(Some(format!("paused: {}", error.summary()))),
    };
    if surplus.is_empty() {
        return Ok(None);
    }

    let (serving, supervisors) =
        tokio::join!(serving_voters(member, set, me, listed), member.peers.supervisor_statuses());
    let successor = remaining_successor(member, listed, &serving, &supervisors);

    match plan_removal(&SurplusView {
        surplus,
        me,
        led_for,
        voters: count_voters(listed),
        serving,
        successor,
    }) {
        Removal::Done => Ok(None),
        Removal::Wait(waiting_for) => Ok(Some(format!("waiting for {waiting_for}"))),
        Removal::Remove(id) => {
            etcd.remove(id).await?;
            let name = listed.iter().find(|listed| listed.id == id).map_or("", |listed| &listed.name);
            tracing::info!(
                %id,
                name,
                "removed member from the cluster because the StatefulSet was scaled down"
            );
            Ok(Some(format!("removed {name}")))
        }
        Removal::TransferLeadership(successor) => {
            tracing::info!(%successor, "transferring leadership to a remaining member");
            etcd.transfer_leadership(successor).await?;
            Ok(Some("transferring the leadership".to_owned()))
        }
    }
}

/// An entry of etcd's member list that belongs to a Pod of the StatefulSet.
struct SetMember<'a> {
    entry: &'a ListedMember,
    ordinal: u32,
    known: KnownMember,
}

/// The entries of `listed` that belong to `set`, desired or not.
fn members_in<'a>(set: &StatefulSetMembers, listed: &'a [ListedMember]) -> Vec<SetMember<'a>> {
    let mut members = Vec::new();
    for entry in listed {
        if let Some((ordinal, known)) = set.resolve(entry) {
            members.push(SetMember { entry, ordinal, known });
        }
    }
    members
}

/// The members of `set` that are listed but not desired, highest ordinal first.
async fn observe_surplus(
    member: &Member,
    set: &StatefulSetMembers,
    me: MemberId,
    listed: &[ListedMember],
) -> Result<Vec<SurplusMember>, ManagementError> {
    let mut candidates = members_in(set, listed);
    candidates.retain(|candidate| !member.desired.contains(candidate.entry));
    candidates.sort_by_key(|candidate| Reverse(candidate.ordinal));

    let mut surplus = Vec::new();
    for SetMember { entry, known, .. } in candidates {
        let pod = find::<Pod>(&set.api, &known.name).await?;
        let runs = entry.id == me || member.peers.is_running(&known).await;
        let runs_elsewhere = pod.is_none() && !runs && Box::pin(member.peers.entry_answers(entry)).await;
        surplus.push(SurplusMember {
            id: entry.id,
            learner: entry.learner,
            terminating: pod.is_none_or(|pod| pod.metadata.deletion_timestamp.is_some()),
            runs,
            runs_elsewhere,
            name: known.name,
        });
    }
    Ok(surplus)
}

/// The best next leader among the `serving` voters that stay in the cluster.
fn remaining_successor(
    member: &Member,
    listed: &[ListedMember],
    serving: &BTreeSet<MemberId>,
    supervisors: &BTreeMap<String, PeerStatus>,
) -> Option<MemberId> {
    let mut candidates = Vec::new();
    for entry in listed.iter().filter(|entry| serving.contains(&entry.id)) {
        let Some(known) = member.desired.find(entry) else { continue };
        // A voter whose supervisor does not respond stays a candidate, with an unknown flush time.
        let supervisor = supervisors.get(&known.name).copied().unwrap_or_default();
        candidates.push(supervisor.successor(entry.id));
    }
    choose_successor(&candidates).map(|successor| successor.id)
}

/// The voters that serve a linearizable read. `me` always counts, because the caller has just read
/// from it.
async fn serving_voters(
    member: &Member,
    set: &StatefulSetMembers,
    me: MemberId,
    listed: &[ListedMember],
) -> BTreeSet<MemberId> {
    let mut others = members_in(set, listed);
    others.retain(|other| !other.entry.learner && other.entry.id != me);

    let names = member.peers.serving_among(others.iter().map(|other| other.known.clone()).collect()).await;
    let serving = others.iter().filter(|other| names.contains(&other.known.name)).map(|other| other.entry.id);
    serving.chain([me]).collect()
}
