//! Delays the shutdown of the local member for as long as the quorum or a pause depends on it.

use std::time::Duration;

use base_wait::{Backoff, Progress};
use etcd_planner::{
    Leaving, LeavingView, ListedMember, LocalState, MemberId, MemberRole, PeerState, ShutdownStep,
    plan_leave, plan_shutdown_step,
};
use supervisor_runtime::PauseOrder;
use supervisor_runtime::lifecycle::RestartCheck;
use tokio::time::{Instant, sleep, timeout};

use super::leadership::{best_successor, hand_over};
use crate::child::Child;
use crate::cluster::{Lookup, REQUEST_TIMEOUT, count_voters};
use crate::member::Member;

/// Timeout for the member list and the status. Both come from the local etcd and need no quorum.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_millis(700);
const NEW_LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a delayed shutdown checks for a scale-down or an uninstall.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Checks whether etcd can restart now without breaking the quorum.
pub(crate) async fn check_restart(member: &Member, child: &Child) -> RestartCheck {
    // The quorum of an abandoned cluster must not be protected.
    if child.abandoned.get() {
        return RestartCheck::Allowed;
    }
    let (local, peers) = tokio::join!(local_state(member, child), member.peers.states());
    match etcd_planner::check_restart(local, &peers) {
        Ok(()) => RestartCheck::Allowed,
        Err(risk) => RestartCheck::Wait(risk.to_string()),
    }
}

/// Returns when etcd may be sent SIGTERM. A leader has handed over by then, if it could.
pub(crate) async fn delay(member: &Member, child: &Child, progress: &dyn Progress) {
    // The quorum of an abandoned cluster must not be protected.
    if child.abandoned.get() {
        return;
    }

    let mut shutdown = Shutdown::new();
    Box::pin(until_safe(member, child, progress, &mut shutdown)).await;
    if shutdown.all_are_stopping || !child.serves() || !shutdown.leads {
        return;
    }

    // etcd would hand over only after its last client has left, and writes would wait until then.
    if let Some(successor) = Box::pin(best_successor(member, child)).await {
        let handover = hand_over(member, child, successor, "this member is stopping");
        match timeout(REQUEST_TIMEOUT, Box::pin(handover)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::info!(%error, "leaving the transfer of leadership to etcd"),
            Err(_elapsed) => tracing::info!("leaving the transfer of leadership to etcd, because it is slow"),
        }
    }

    // Nothing may delay SIGTERM after the last check of the quorum.
    Box::pin(until_safe(member, child, progress, &mut shutdown)).await;
}

/// What is known about a delayed shutdown.
#[derive(Clone, Copy)]
struct Shutdown {
    /// The origin of the planner's timeouts.
    started: Instant,
    /// When the desired members are read again.
    next_refresh: Instant,
    /// Whether the member led at the last check.
    leads: bool,
    /// Whether no member is desired any more, as in a pause or an uninstall.
    all_are_stopping: bool,
    /// Whether a scale-down excludes this member.
    is_surplus: bool,
}

impl Shutdown {
    fn new() -> Self {
        let started = Instant::now();
        Self { started, next_refresh: started, leads: false, all_are_stopping: false, is_surplus: false }
    }

    /// Records a read of the desired members, and logs a new reason for the shutdown.
    fn observe(&mut self, lookup: Lookup) {
        match lookup {
            Lookup::Excluded(reason) if !self.is_surplus => {
                tracing::info!(reason, "this member is leaving the cluster permanently");
                self.is_surplus = true;
            }
            Lookup::NoMembers(reason) if !self.all_are_stopping => {
                tracing::info!(reason, "all members are stopping and none is expected back");
                self.all_are_stopping = true;
            }
            Lookup::Included => {
                self.all_are_stopping = false;
                self.is_surplus = false;
            }
            Lookup::Excluded(_) | Lookup::NoMembers(_) | Lookup::Unknown(_) => {}
        }
    }
}

/// Waits until the cluster can do without this member.
async fn until_safe(member: &Member, child: &Child, progress: &dyn Progress, shutdown: &mut Shutdown) {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));

    loop {
        if Instant::now() >= shutdown.next_refresh {
            shutdown.next_refresh = Instant::now() + REFRESH_INTERVAL;
            let lookup = member.desired.refresh().await;

            let all_were_stopping = shutdown.all_are_stopping;
            shutdown.observe(lookup);
            if shutdown.all_are_stopping
                && !all_were_stopping
                && let Some(set) = member.desired.set()
            {
                // In a pause, the components that use etcd stop first.
                Box::pin(PauseOrder::Etcd.wait(&set.api, &member.config, progress)).await;
                // The planner's timeouts do not include that wait.
                shutdown.started = Instant::now();
            }
        }
        let Shutdown { started, all_are_stopping, is_surplus, .. } = *shutdown;
        child.leaving.set(is_surplus && !all_are_stopping);

        if child.leaving.get() {
            shutdown.leads = local_state(member, child).await.leads;
            let view = Box::pin(leaving_view(member, child, started)).await;
            let waiting_for = match view.as_ref().map(plan_leave) {
                Some(Leaving::Stop) => return,
                Some(Leaving::Wait(waiting_for)) => waiting_for,
                None => "a quorum, which is needed to remove this member".to_owned(),
            };
            progress.waiting(&waiting_for, Some("the StatefulSet no longer includes this member"));
        } else {
            let mut peers = member.peers.states().await;
            if all_are_stopping {
                peers.iter_mut().for_each(PeerState::assume_stopping);
            }

            let local = local_state(member, child).await;
            shutdown.leads = local.leads;
            match plan_shutdown_step(&member.name, local, &peers, started.elapsed()) {
                ShutdownStep::Stop => return,
                ShutdownStep::Recheck => {}
                ShutdownStep::WaitForFollowers => progress.waiting("the followers to stop first", None),
                // A restart that raises the quota of a full etcd may interrupt the quorum.
                ShutdownStep::WaitForQuorum(_) if child.interrupts_quorum.get() => return,
                ShutdownStep::WaitForQuorum(detail) => {
                    progress.waiting("enough other members to keep etcd's quorum", Some(&detail));
                }
            }
        }

        sleep(backoff.next_delay()).await;
    }
}

/// After etcd has stopped, waits briefly for the remaining members to report a leader other than
/// `me`.
pub(crate) async fn confirm_new_leader(member: &Member, me: Option<MemberId>) {
    let new_leader = async {
        loop {
            if !member.peers.states().await.iter().any(|peer| peer.intent.comes_back()) {
                return None;
            }
            if let Some(leader) = member.peers.leader_other_than(me).await {
                return Some(leader);
            }
            sleep(Duration::from_millis(100)).await;
        }
    };

    match timeout(NEW_LEADER_TIMEOUT, new_leader).await {
        Ok(Some(leader)) => tracing::info!(%leader, "the remaining members have a leader"),
        Ok(None) => tracing::info!("no other member remains"),
        Err(_elapsed) => {
            tracing::warn!(timeout = ?NEW_LEADER_TIMEOUT, "the remaining members reported no leader");
        }
    }
}

/// The local member as the shutdown planner sees it. If etcd does not respond, its last status and
/// the number of desired members stand in.
pub(crate) async fn local_state(member: &Member, child: &Child) -> LocalState {
    let listed = Box::pin(async { member.etcd.grpc().await?.member_list(MEMBER_LIST_TIMEOUT).await });
    let status = Box::pin(async { member.etcd.grpc().await?.status(MEMBER_LIST_TIMEOUT).await });
    let (listed, status) = tokio::join!(listed, status);

    let leads = status.map_or_else(|_| child.leads(), |status| status.is_leader());
    let voters = listed.map_or_else(|_| member.desired.known().len(), |listed| count_voters(&listed));
    LocalState { serves: child.may_be_voting(), leads, voters }
}

/// The cluster as a surplus member sees it, or `None` if no member has a quorum.
async fn leaving_view(member: &Member, child: &Child, shutdown_started: Instant) -> Option<LeavingView> {
    let set = member.desired.set()?;
    let my_id = child.member_id();
    let listed = match Box::pin(async { member.etcd.grpc().await?.quorum(REQUEST_TIMEOUT).await }).await {
        Ok(quorum) => quorum.members,
        // A learner cannot read the list. It does not vote, so its role is all that matters.
        Err(error) if error.is_from_learner() => {
            return Some(LeavingView { listed: Some(MemberRole::Learner), ..LeavingView::default() });
        }
        // This member may already have been removed.
        Err(_) => member.peers.serving_client().await?.quorum(REQUEST_TIMEOUT).await.ok()?.members,
    };

    let is_me = |entry: &ListedMember| my_id.map_or(member.desired.me().is(entry), |id| entry.id == id);
    let my_entry = listed.iter().find(|entry| is_me(entry));
    let my_role = my_entry.map(|me| if me.learner { MemberRole::Learner } else { MemberRole::Voter });
    let my_ordinal = set.ordinal(&member.name)?;

    // Surplus members leave in descending order of their ordinals.
    let mut higher = None;
    let mut other_voters = Vec::new();
    for other in listed.iter().filter(|entry| !is_me(entry)) {
        let Some((ordinal, known)) = set.resolve(other) else { continue };
        let is_surplus = !member.desired.contains(other);
        if higher.is_none() && is_surplus && ordinal > my_ordinal {
            higher = Some(known.name.clone());
        }
        if !other.learner {
            other_voters.push(known);
        }
    }

    // Queried last, because this must be the most recent observation.
    let others_serving = member.peers.serving_among(other_voters).await.len();
    Some(LeavingView {
        listed: my_role,
        higher,
        voters: count_voters(&listed),
        others_serving,
        unresponsive_for: child.unresponsive_for(shutdown_started),
    })
}
