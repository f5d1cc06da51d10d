//! Keeps the leadership and the API servers away from a slow disk (`docs/design/etcd.md#slow-disks`).

use std::rc::Rc;
use std::time::Duration;

use etcd_planner::{Handover, HandoverView, ListedMember, MemberId, Successor, successor_at_shutdown};
use net::health::State;
use supervisor_runtime::RestartRequester;

use crate::child::Child;
use crate::cluster::{PeerStatus, count_voters};
use crate::member::Member;

/// Runs until it is dropped. It acts on the status that the membership task reads, and sends no request
/// until a handover is due.
pub(crate) async fn leave_slow_disk(member: Rc<Member>, child: Rc<Child>, restarts: RestartRequester) {
    let (mut last_led, mut leads) = (None, false);
    loop {
        child.observed.notified().await;
        let now = member.started.elapsed();
        // The member may have led until just before this status.
        let led = std::mem::replace(&mut leads, child.leads());
        last_led = (led || leads).then_some(now).or(last_led);
        if last_led.is_none() || !member.disk.get().is_worth_leaving(now) {
            continue;
        }
        match Box::pin(plan(&member, &child, last_led)).await {
            Some(Handover::Transfer(successor)) => {
                Box::pin(transfer(&member, successor, "this member's disk is slow")).await;
                child.serving_changed.notify_waiters();
            }
            Some(Handover::Restart) => {
                restarts
                    .request("moving the API servers to another member, because this member's disk is slow");
                // A postponed restart must be requested again.
                last_led = Some(member.started.elapsed());
            }
            None => {}
        }
    }
}

async fn plan(member: &Member, child: &Child, last_led: Option<Duration>) -> Option<Handover> {
    let listed = child.members.borrow().clone();
    let (candidates, _) = candidates(member, &listed).await;
    let maintenance = child.maintenance.borrow();
    if maintenance.evicting
        || maintenance.defragmenting.is_some()
        || member.status.document().signals.recovering
    {
        return None;
    }
    let (disk, voters) = (member.disk.get(), count_voters(&listed));
    let view = HandoverView { disk, leads: child.leads(), last_led, voters, candidates };
    member.handover.borrow_mut().plan(&view, member.started.elapsed())
}

/// Keeps a stopping leader from passing its leadership to a member with a slow disk.
pub(super) async fn avoid_slow_successor(member: &Member, child: &Child) {
    let listed = child.members.borrow().clone();
    let (candidates, any_disk_slow) = candidates(member, &listed).await;
    if let Some(successor) = successor_at_shutdown(&candidates, any_disk_slow) {
        transfer(member, successor, "this member is stopping, and another has a slow disk").await;
    }
}

/// Returns the peers that could take over, and whether any peer has a slow disk.
async fn candidates(member: &Member, listed: &[ListedMember]) -> (Vec<Successor>, bool) {
    let documents = member.peers.documents().await;
    let candidate = |listed: &ListedMember| {
        let document = documents.get(&member.desired.find(listed)?.name)?;
        let serves = !listed.learner && document.ready && document.state == State::Running;
        serves.then(|| PeerStatus::from_document(document).successor(listed.id))
    };
    let any_disk_slow = documents.values().any(|document| PeerStatus::from_document(document).disk_slow);
    (listed.iter().filter_map(candidate).collect(), any_disk_slow)
}

async fn transfer(member: &Member, successor: MemberId, reason: &str) {
    tracing::info!(%successor, reason, "transferring leadership");
    let transfer = async { member.etcd.grpc().await?.transfer_leadership(successor).await };
    if let Err(error) = transfer.await {
        tracing::warn!(%error, "cannot transfer leadership");
    }
}
