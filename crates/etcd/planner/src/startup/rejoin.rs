//! Rejoins a member that has lost its data: remove its old entry, add it as a learner, and start it
//! empty. This needs a quorum and the rejoin lock. The leader's supervisor promotes the learner.

use super::Step;
use super::step::wait;
use crate::observation::{Data, ListedMember, LiveView, Observation, PeerView, PeerVolume, Quorum, Record};
use crate::quorum::{has_quorum, quorum, removal_is_safe, tolerated_losses};

/// Returns the next step of the rejoin.
pub(super) fn rejoin(view: &Observation) -> Step {
    let Some(live) = &view.live else { return Step::QueryPeers };

    // An empty volume does not prove that the member has lost its data. This supervisor may be a copy.
    if view.has_duplicate {
        return release_or(view, Step::WaitForDuplicate);
    }

    let Some(quorum) = &live.quorum else {
        return release_or(view, wait("a quorum of the other members", describe_no_quorum(view, live)));
    };

    let mine = view.listed(quorum);
    let my_id = mine.map(|entry| entry.id);
    if let Some(learner) = quorum.members.iter().find(|member| member.learner && Some(member.id) != my_id) {
        let name = if learner.name.is_empty() { "not started yet" } else { &learner.name };
        let detail = "members join one at a time. A learner that makes no progress for 5 minutes is \
                      removed. If you have added it and it still runs, promote or remove it with etcdctl";
        return release_or(view, wait(format!("learner {} ({name}) to be promoted", learner.id), detail));
    }

    if mine.is_none() && !may_add(view, live, quorum) {
        let detail = format!(
            "too few of the {} voters are serving for etcd to add a member. Restart or replace the failed \
             voters first",
            quorum.voters()
        );
        return release_or(view, wait("more serving voters", detail));
    }

    if view.rejoin_lock != Some(quorum.cluster) {
        return Step::TakeRejoinLock;
    }
    if view.volume.data == Data::Leftovers {
        return Step::ClearLeftovers;
    }

    match mine {
        None => Step::AddSelfAsLearner,
        Some(entry) if is_own_new_entry(view, entry) => Step::StartJoining(initial_cluster(view, quorum)),
        Some(entry) if entry.learner || may_remove(entry, quorum) => Step::RemoveSelf(entry.id),
        Some(entry) => wait(
            "more started members",
            format!(
                "cannot remove this member's old entry {}: fewer than a majority of the other {} voters \
                 have ever started",
                entry.id,
                quorum.voters().saturating_sub(1)
            ),
        ),
    }
}

/// Releases the lock before waiting, because the members being waited for may need it.
fn release_or(view: &Observation, wait: Step) -> Step {
    if view.rejoin_lock.is_some() { Step::ReleaseRejoinLock } else { wait }
}

/// Whether the entry was added from this volume and has never started. Reusing any other entry
/// would make raft rely on a log that no longer exists.
fn is_own_new_entry(view: &Observation, entry: &ListedMember) -> bool {
    let admitted = view.volume.identity.as_ref().is_some_and(|identity| identity.member == entry.id);
    admitted && entry.learner && !entry.started
}

/// Whether the voters that have ever started are still a majority without this entry.
fn may_remove(entry: &ListedMember, quorum: &Quorum) -> bool {
    let started = quorum
        .members
        .iter()
        .filter(|member| !member.learner && member.started && member.id != entry.id)
        .count();
    removal_is_safe(started, quorum.voters())
}

/// Whether enough voters respond for etcd to add a member. etcd adds a member, even a learner, only
/// if the serving voters are a majority with the new member counted as down
/// (`isConnectedToQuorumAfterAddingNewMemberSince`). Otherwise a failed voter must be replaced
/// first, and that voter needs the lock.
fn may_add(view: &Observation, live: &LiveView, quorum: &Quorum) -> bool {
    let serving =
        quorum.members.iter().filter(|member| !member.learner && etcd_answers(view, live, member)).count();
    // A single voter could never pass that check, so etcd exempts it.
    quorum.voters() == 1 || has_quorum(serving, quorum.voters() + 1)
}

fn etcd_answers(view: &Observation, live: &LiveView, member: &ListedMember) -> bool {
    // A surplus member is not desired, but votes until it is removed. It has its listed name.
    let name = desired_name(view, member).unwrap_or(&member.name);
    live.peers.iter().any(|peer| peer.name == name && peer.etcd_answers)
}

/// The name of the desired member to which the entry `member` belongs.
fn desired_name<'a>(view: &'a Observation, member: &ListedMember) -> Option<&'a str> {
    view.desired.iter().find(|desired| member.matches(desired)).map(|desired| desired.name.as_str())
}

/// Lists all members with their peer URLs. etcd compares only URLs, so any name works for an entry
/// that has none.
fn initial_cluster(view: &Observation, quorum: &Quorum) -> Vec<(String, String)> {
    let mut entries = Vec::new();
    for member in &quorum.members {
        let name = match desired_name(view, member) {
            Some(name) => name.to_owned(),
            None if member.name.is_empty() => format!("member-{}", member.id),
            None => member.name.clone(),
        };
        entries.extend(member.peer_urls.iter().map(|url| (name.clone(), url.clone())));
    }
    entries
}

fn peer_names(live: &LiveView, is_selected: fn(&PeerView) -> bool) -> Vec<&str> {
    live.peers.iter().filter(|peer| is_selected(peer)).map(|peer| peer.name.as_str()).collect()
}

/// Explains why the member cannot rejoin. If too much data is missing, suggests a recovery.
fn describe_no_quorum(view: &Observation, live: &LiveView) -> String {
    let total = member_count(view, live);
    let responding = peer_names(live, |peer| peer.etcd_answers);
    let unresponsive = peer_names(live, |peer| peer.report == PeerVolume::Unresponsive);
    let empty = peer_names(live, |peer| peer.report == PeerVolume::Empty);

    let reason = match &view.record {
        Record::Present { mine: Some(mine), .. } if mine.started && mine.volume_id == view.volume.id => {
            "has lost its data"
        }
        Record::Present { mine: Some(_), .. } => "has a new volume",
        _ => "is a new member",
    };

    let mut text = format!(
        "{} {reason} and needs a quorum ({} of {total} members) to join. Responding: {}",
        view.me,
        quorum(total),
        if responding.is_empty() { "none".to_owned() } else { responding.join(", ") },
    );
    for (label, names) in [("Unresponsive", &unresponsive), ("Without data", &empty)] {
        if !names.is_empty() {
            text.extend([". ", label, ": ", &names.join(", ")]);
        }
    }

    // The local member has no data either.
    if empty.len() + 1 > tolerated_losses(total) {
        text.extend([". A majority of members has no data. ", &recovery_advice(view, live)]);
    }
    text
}

/// Returns the instructions for a recovery. Recovery is manual, because only an operator can know
/// that the volumes are permanently lost.
fn recovery_advice(view: &Observation, live: &LiveView) -> String {
    format!(
        "The cluster cannot recover automatically. If the data is permanently lost, run {}. The command \
         shows what may be lost, and changes nothing without --yes",
        recovery_command(view, live)
    )
}

/// A loss of data that only a recovery can repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostMajority {
    /// The members without data, sorted by name.
    pub members: Vec<String>,
    /// The command that recovers the cluster, and where to run it.
    pub command: String,
}

/// Returns the loss if this member has lost its data, and too few members with data remain for a quorum.
///
/// The caller must act only on a loss that lasts. A scale-up can look the same for a moment: former
/// members return without data while the remaining member restarts.
pub fn lost_majority(view: &Observation) -> Option<LostMajority> {
    let live = view.live.as_ref().filter(|live| live.quorum.is_none())?;
    let has_served = matches!(&view.record, Record::Present { mine: Some(mine), .. } if mine.started);
    if !has_served || view.volume.data == Data::Present {
        return None;
    }

    // Without a known copy, the command would discard the data of a member that may only be starting.
    if !live.peers.iter().any(has_data) {
        return None;
    }

    let empty = live.peers.iter().filter(|peer| peer.report == PeerVolume::Empty);
    let mut members: Vec<String> = empty.map(|peer| peer.name.clone()).collect();
    members.push(view.me.clone());
    members.sort();

    let is_majority = members.len() > tolerated_losses(member_count(view, live));
    is_majority.then(|| LostMajority { members, command: recovery_command(view, live) })
}

fn has_data(peer: &PeerView) -> bool {
    peer.report == PeerVolume::Data || peer.etcd_answers
}

/// The number of members, including the local one. Surplus members count until they are gone.
fn member_count(view: &Observation, live: &LiveView) -> usize {
    view.desired.len().max(live.peers.len() + 1)
}

/// Says which command recovers the cluster and where to run it. Every member that is not known to
/// have data is listed as lost.
fn recovery_command(view: &Observation, live: &LiveView) -> String {
    let mut holders = Vec::new();
    let mut lost = vec![view.me.as_str()];
    for peer in &live.peers {
        if has_data(peer) { holders.push(peer.name.as_str()) } else { lost.push(&peer.name) }
    }

    lost.sort_unstable();
    let lost: String = lost.iter().flat_map(|name| [" --lost ", *name]).collect();

    if holders.is_empty() {
        format!(
            "`pilothouse restore` if you have a continuous backup, or \
             `etcd-supervisor recover --snapshot FILE{lost}` on any member. Without a snapshot, first \
             scale up to check the volumes of removed members for older data. To discard all stored \
             objects, run `etcd-supervisor recover --force-new-empty-cluster{lost}`"
        )
    } else {
        format!("`etcd-supervisor recover{lost}` on {}", holders.join(" or "))
    }
}
