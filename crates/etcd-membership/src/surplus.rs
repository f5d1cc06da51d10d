//! Members beyond the wanted number: who removes them from the cluster, and when they may stop. One at a time, the dead first, then
//! the highest; it stops before it is removed where the others decide without it, since a stop loses no request, and is removed
//! before it stops where they do not: that is left to one without clients. Pure. Refuses any step that could cost the quorum.

use std::collections::BTreeSet;

use crate::MemberId;
use crate::quorum::{decides, removal_is_safe};

/// A listed member that is not wanted any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Surplus {
    /// Its id.
    pub id: MemberId,
    /// Its name.
    pub name: String,
    /// Whether it has no vote.
    pub learner: bool,
    /// Whether its Pod is being deleted, or gone.
    pub going: bool,
    /// Whether its etcd runs.
    pub runs: bool,
}

/// What the leading member's supervisor sees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurplusView {
    /// All of them, the highest ordinal first.
    pub surplus: Vec<Surplus>,
    /// The member beside me, which leads.
    pub me: MemberId,
    /// How many members vote.
    pub voters: usize,
    /// The voters that answer a linearizable read.
    pub serving: BTreeSet<MemberId>,
    /// A wanted voter that serves.
    pub heir: Option<MemberId>,
}

/// What the leading member's supervisor does about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Removal {
    /// Remove it from the cluster.
    Remove(MemberId),
    /// Hand leadership to this one, which then removes me.
    HandOver(MemberId),
    /// Nothing yet; waits for this.
    Wait(String),
    /// Nobody is left to be removed.
    Nobody,
}

/// Decides for the leader.
#[must_use]
pub fn removal(view: &SurplusView) -> Removal {
    // Without a dead voter the others are more of a majority, whoever goes next.
    let dead = view.surplus.iter().find(|surplus| surplus.going && !surplus.runs);
    let Some(next) = dead.or_else(|| view.surplus.first()) else { return Removal::Nobody };
    let Surplus { id, name, learner, going, runs } = next;
    let others_serving = view.serving.iter().filter(|serving| *serving != id).count();
    if !going {
        return Removal::Wait(format!("{name} to be told to stop"));
    }
    if *learner {
        return Removal::Remove(*id);
    }
    if *runs && may_stop(others_serving, view.voters) {
        let voting = || view.surplus.iter().filter(|surplus| !surplus.learner);
        let i_go = voting().any(|surplus| surplus.id == view.me);
        return match view.heir {
            Some(heir) if i_go && is_last_stop(voting().count(), view.voters) => Removal::HandOver(heir),
            _ => Removal::Wait(format!("{name} to stop")),
        };
    }
    if !removal_is_safe(others_serving, view.voters) {
        return Removal::Wait(format!(
            "more members that serve: without {name} {others_serving} of {} would",
            view.voters.saturating_sub(1)
        ));
    }
    match (*id == view.me, view.heir) {
        (false, _) => Removal::Remove(*id),
        (true, Some(heir)) => Removal::HandOver(heir),
        (true, None) => Removal::Wait("a wanted member that serves, to lead".to_owned()),
    }
}

/// What a surplus member that was asked to stop sees.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeavingView {
    /// Whether it is listed, and if so whether it votes.
    pub listed: Option<Vote>,
    /// How it stands itself.
    pub own: Standing,
    /// The other listed members that are not wanted.
    pub fellows: Vec<Fellow>,
    /// How many members vote.
    pub voters: usize,
    /// How many voters but this one answer a linearizable read.
    pub others_serving: usize,
}

/// Whether a listed member votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vote {
    /// It does.
    Voter,
    /// It does not.
    Learner,
}

/// Another member that leaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fellow {
    /// Its name.
    pub name: String,
    /// Whether it votes.
    pub vote: Vote,
    /// Whether its ordinal is the higher one.
    pub is_higher: bool,
    /// As far as its supervisor tells.
    pub standing: Standing,
}

/// What decides who of two goes first. Of one that tells nothing, nothing of it is true.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Standing {
    /// Whether it leads.
    pub leads: bool,
    /// Whether its etcd has led since it was started. API servers connect to the leader, and stay when leadership moves.
    pub has_led: bool,
    /// Whether it has given its turn up ([`Leaving::GoLast`]).
    pub goes_last: bool,
}

impl Standing {
    fn has_clients(self) -> bool {
        self.leads || self.has_led
    }
}

/// What a surplus member that was asked to stop does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leaving {
    /// It stops.
    Stop,
    /// Nothing yet; it waits for this.
    Wait(String),
    /// It gives its turn up, tells so, and never takes that back: this one goes by it. Only who has the turn gives it away, so that
    /// no two have it, however old what they know of each other.
    GoLast(String),
}

/// Decides for a surplus member.
#[must_use]
pub fn leaving(view: &LeavingView) -> Leaving {
    let LeavingView { listed, own, fellows, voters, others_serving } = view;
    if *listed != Some(Vote::Voter) {
        return Leaving::Stop;
    }
    let goes_first = |fellow: &&Fellow| own.goes_last || (fellow.is_higher && !fellow.standing.goes_last);
    if let Some(Fellow { name, .. }) = fellows.iter().find(goes_first) {
        return Leaving::Wait(format!("{name} to leave the cluster first"));
    }
    if !may_stop(*others_serving, *voters) {
        return Leaving::Wait(format!(
            "the leader's supervisor to remove it from the cluster: of {voters} voters {others_serving} others serve, so it \
             is needed until then"
        ));
    }
    let mut voting = fellows.iter().filter(|fellow| fellow.vote == Vote::Voter);
    let is_last_stop = is_last_stop(voting.clone().count() + 1, *voters);
    match voting.next().filter(|_| is_last_stop) {
        Some(_) if own.leads => Leaving::Wait("leadership to be handed to the member that stays".to_owned()),
        Some(Fellow { name, standing, .. })
            if standing.has_clients() && !standing.goes_last && !own.has_clients() =>
        {
            Leaving::GoLast(name.clone())
        }
        _ => Leaving::Stop,
    }
}

/// Whether of two that are to go one can stop and the other cannot: that one is removed while it runs, and for a second drops all
/// that its clients write. So it must have none, and must not lead; and a leader that stops chooses its successor itself, the
/// member that it has been connected to for longest (etcd `etcdserver/server.go`, `TryTransferLeadershipOnShutdown`).
fn is_last_stop(surplus_voters: usize, voters: usize) -> bool {
    (surplus_voters, voters) == (2, 3)
}

/// Whether the others decide while this one is down and still counts.
fn may_stop(others_serving: usize, voters: usize) -> bool {
    decides(others_serving, voters)
}

#[cfg(test)]
mod tests;
