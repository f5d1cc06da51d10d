//! Scale-down: decides when a surplus member may stop and when the leader's supervisor removes it.
//!
//! Members leave one at a time: stopped members first, then the highest ordinal. A member stops
//! before it is removed if the others keep quorum without it, because a graceful stop fails no
//! request. Otherwise it is removed while it runs, after its clients have left. No I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use base_names::timings::health::FAILOVER;

use crate::MemberId;
use crate::quorum::{has_quorum, removal_is_safe};

/// A leaving member that has not served for this long stops out of turn. This is longer than an
/// election, and leaves most of the shutdown delay for the removals.
const MAX_UNRESPONSIVE: Duration = Duration::from_secs(10);

/// A member that etcd still lists but that is beyond the desired replica count.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the member")]
pub struct SurplusMember {
    /// The member ID.
    pub id: MemberId,
    /// The member name.
    pub name: String,
    /// Whether the member is a learner.
    pub learner: bool,
    /// Whether the member's Pod is being deleted or no longer exists.
    pub terminating: bool,
    /// Whether the member's etcd is running, or its supervisor is restarting it after a crash.
    pub runs: bool,
    /// Whether the member responds although it has no Pod, as one of the same name in another namespace does.
    pub runs_elsewhere: bool,
}

/// The cluster state from which the leader's supervisor plans a removal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurplusView {
    /// All surplus members, highest ordinal first.
    pub surplus: Vec<SurplusMember>,
    /// The local member, which is the leader.
    pub me: MemberId,
    /// For how long it has led.
    pub led_for: Duration,
    /// The number of voting members.
    pub voters: usize,
    /// The voters that answer a linearizable read.
    pub serving: BTreeSet<MemberId>,
    /// A serving voter that stays in the cluster and can take over leadership.
    pub successor: Option<MemberId>,
}

/// The next scale-down action of the leader's supervisor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Removal {
    /// Remove this member from the cluster.
    Remove(MemberId),
    /// Transfer leadership to this member, whose supervisor then removes the local member.
    TransferLeadership(MemberId),
    /// Wait. The text completes "waiting for ...".
    Wait(String),
    /// No surplus member is left.
    Done,
}

/// Returns the next scale-down action of the leader's supervisor.
pub fn plan_removal(view: &SurplusView) -> Removal {
    let Some(first) = view.surplus.first() else { return Removal::Done };

    // A member that runs outside the StatefulSet has no Pod, but is alive. It is not removed.
    let removable = || view.surplus.iter().filter(|surplus| !surplus.runs_elsewhere);

    // Removing a stopped voter first gives the rest a larger margin for the next removal.
    let stopped = removable().find(|surplus| surplus.terminating && !surplus.runs);
    let Some(next) = stopped.or_else(|| removable().next()) else {
        return Removal::Wait(format!("{} to stop, which runs outside the StatefulSet", first.name));
    };

    let SurplusMember { id, name, learner, terminating, runs, .. } = next;
    if !terminating {
        return Removal::Wait(format!("Pod {name} to be deleted"));
    }
    if *learner {
        return Removal::Remove(*id);
    }

    // A graceful stop fails no request, so it comes first if the quorum allows it.
    let others_serving = view.serving.iter().filter(|serving| *serving != id).count();
    if *runs && has_quorum(others_serving, view.voters) {
        return Removal::Wait(format!("{name} to stop"));
    }
    if !removal_is_safe(others_serving, view.voters) {
        return Removal::Wait(format!(
            "more serving members: removing {name} would leave {others_serving} of {} serving",
            view.voters.saturating_sub(1)
        ));
    }

    match (*id == view.me, view.successor) {
        // The member may have led until just now, and a removal fails the writes that it forwards.
        (false, _) if *runs && view.led_for < FAILOVER => {
            Removal::Wait("the API servers to follow the new leader".to_owned())
        }
        (false, _) => Removal::Remove(*id),
        (true, Some(successor)) => Removal::TransferLeadership(successor),
        (true, None) => Removal::Wait("a remaining member that can take over leadership".to_owned()),
    }
}

/// The cluster state from which a terminating surplus member decides whether to stop.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeavingView {
    /// The local member's role, or `None` if etcd no longer lists it.
    pub listed: Option<MemberRole>,
    /// The name of a listed surplus member with a higher ordinal, if there is any.
    pub higher: Option<String>,
    /// The number of voting members.
    pub voters: usize,
    /// The number of other voters that answer a linearizable read.
    pub others_serving: usize,
    /// How long the local etcd has not served, counted from the start of the shutdown at most.
    pub unresponsive_for: Duration,
}

/// The raft role of a listed member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRole {
    /// The member votes and counts toward quorum.
    Voter,
    /// The member receives the log but does not vote.
    Learner,
}

/// Whether a terminating surplus member may stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leaving {
    /// Stop etcd now.
    Stop,
    /// Keep etcd running. The text completes "waiting for ...".
    Wait(String),
}

/// Decides whether a terminating surplus member may stop.
pub fn plan_leave(view: &LeavingView) -> Leaving {
    let LeavingView { listed, higher, voters, others_serving, unresponsive_for } = view;
    // The quorum needs neither a learner nor a member that was already removed.
    if *listed != Some(MemberRole::Voter) {
        return Leaving::Stop;
    }

    // Higher ordinals leave first, unless this member has stopped serving. The higher member may then
    // be waiting for this one to serve or to be removed. If both waited until the shutdown delay ran
    // out, they would stop together and the cluster would lose its quorum.
    if let Some(higher) = higher
        && *unresponsive_for < MAX_UNRESPONSIVE
    {
        return Leaving::Wait(format!("{higher} to leave the cluster first"));
    }

    // A stopped member still counts as a voter until it is removed.
    if has_quorum(*others_serving, *voters) {
        return Leaving::Stop;
    }
    Leaving::Wait(format!(
        "the leader's supervisor to remove this member: stopping now would break quorum ({others_serving} \
         of {voters} voters would be serving)"
    ))
}

#[cfg(test)]
mod tests;
