//! Moves the leadership away from a slow disk (`docs/design/etcd.md#slow-disks`), and from a member that
//! stops (`docs/design/etcd.md#planned-stops`).

use std::rc::Rc;

use base_status::State;
use etcd_api::EtcdError;
use etcd_planner::{HandoverView, ListedMember, MemberId, Successor, choose_successor};

use crate::child::Child;
use crate::cluster::{PeerStatus, count_voters};
use crate::member::Member;

/// Moves the leadership away from this member if its disk stays slow.
///
/// Runs until it is dropped. It acts on the status that the membership task reads, and sends no request
/// until a handover is due.
pub(crate) async fn leave_slow_disk(member: Rc<Member>, child: Rc<Child>) {
    loop {
        child.observed.notified().await;
        if !child.leads() || !member.disk.get().is_worth_leaving(member.started.elapsed()) {
            continue;
        }

        if let Some(successor) = Box::pin(plan(&member, &child)).await {
            let handover = hand_over(&member, &child, successor, "this member's disk is slow");
            if let Err(error) = Box::pin(handover).await {
                tracing::warn!(%error, "cannot transfer leadership");
            }
        }
    }
}

/// Asks the planner for a successor, unless an eviction, a defragmentation or a recovery is running.
async fn plan(member: &Member, child: &Child) -> Option<MemberId> {
    let listed = child.members.borrow().clone();
    let candidates = candidates(member, &listed).await;

    let maintenance = child.maintenance.borrow();
    if maintenance.evicting
        || maintenance.defragmenting.is_some()
        || member.status.document().signals.recovering
    {
        return None;
    }

    let view = HandoverView {
        disk: member.disk.get(),
        leads: child.leads(),
        voters: count_voters(&listed),
        candidates,
    };
    member.handover.borrow_mut().plan(&view, member.started.elapsed())
}

/// Makes `successor` the leader, and publishes that this member follows. `reason` is for the log.
pub(crate) async fn hand_over(
    member: &Member,
    child: &Child,
    successor: MemberId,
    reason: &str,
) -> Result<(), EtcdError> {
    tracing::info!(%successor, reason, "transferring leadership");
    member.etcd.grpc().await?.transfer_leadership(successor).await?;

    // The membership task cannot do this for an etcd that stops next.
    if let Some(status) = child.status.borrow_mut().as_mut() {
        status.leader = Some(successor);
    }
    member.status.signal(|it| {
        it.leader = Some(false);
        it.members = None;
        it.voters = None;
    });
    child.serving_changed.notify_waiters();
    Ok(())
}

/// Returns the best peer to take over now. etcd's own choice would ignore slow disks.
pub(crate) async fn best_successor(member: &Member, child: &Child) -> Option<MemberId> {
    let listed = child.members.borrow().clone();
    choose_successor(&candidates(member, &listed).await).map(|successor| successor.id)
}

/// Returns the peers that could take over.
async fn candidates(member: &Member, listed: &[ListedMember]) -> Vec<Successor> {
    let documents = member.peers.documents().await;

    let mut candidates = Vec::new();
    for voter in listed.iter().filter(|entry| !entry.learner) {
        if let Some(known) = member.desired.find(voter)
            && let Some(document) = documents.get(&known.name)
            && document.ready
            && document.state == State::Running
        {
            candidates.push(PeerStatus::from_document(document).successor(voter.id));
        }
    }
    candidates
}
