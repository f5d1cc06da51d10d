//! Members beyond the wanted number: who removes them from the cluster, and when they may stop. One at a time, the dead first, then
//! the highest; it stops before it is removed where the others decide without it, since a stop loses no request, and is removed
//! before it stops where they do not: that one is restarted first, to lose its clients. Pure. Refuses any step that could cost the quorum.

use std::collections::BTreeSet;
use std::time::Duration;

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
    /// Whether its etcd runs, or is being restarted.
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
        return Removal::Wait(format!("{name} to stop"));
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
    /// How far its own restart is.
    pub restart: LastRestart,
    /// For how long its stop has been held back.
    pub held_for: Duration,
    /// After so long it stops whatever it waits for.
    pub hold_limit: Duration,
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
    /// Whether its supervisor tells that its restart is [over](LastRestart::Over).
    pub has_restarted: bool,
}

/// The restart of the member that goes last on the way to one.
///
/// Of two voters neither can stop, so it is removed while it runs, and drops all that its clients write. Only a stop makes etcd send
/// its clients away in good order, so it stops and comes back while there are three. Nor do they return to it: they follow the
/// leader, and a leader that stops is followed by the member that it has been connected to for longest (etcd `etcdserver/server.go`,
/// `TryTransferLeadershipOnShutdown`), which is now the one that stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LastRestart {
    /// There was none.
    #[default]
    NotBegun,
    /// It began so long ago, and the new etcd has not served yet.
    UnderWay(Duration),
    /// The new etcd has served.
    Over,
}

/// What a surplus member that was asked to stop does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leaving {
    /// It stops.
    Stop,
    /// It stops and comes back: its [`LastRestart`].
    Restart,
    /// Nothing yet; it waits for this.
    Wait(String),
}

/// How long a [`LastRestart`] may take, and how late in the hold it may begin. The other member waits for twice as long; the second
/// half of the hold is left for both to go, since two that stop at its end take the quorum along.
#[must_use]
pub fn restart_limit(hold_limit: Duration) -> Duration {
    hold_limit / 4
}

/// Decides for a surplus member.
#[must_use]
pub fn leaving(view: &LeavingView) -> Leaving {
    let LeavingView { listed, restart, held_for, hold_limit, fellows, voters, others_serving } = view;
    if *listed != Some(Vote::Voter) {
        return Leaving::Stop;
    }
    let (may_stop, limit) = (may_stop(*others_serving, *voters), restart_limit(*hold_limit));
    let voting: Vec<_> = fellows.iter().filter(|fellow| fellow.vote == Vote::Voter).collect();
    if let ([other], 3, true) = (voting.as_slice(), voters, may_stop) {
        match (other.is_higher, restart) {
            (true, LastRestart::NotBegun) if *held_for < limit => return Leaving::Restart,
            // The other one cannot stop while this one runs and does not serve.
            (true, LastRestart::UnderWay(lasts)) if *lasts >= limit => return Leaving::Stop,
            (false, _) if !other.has_restarted && *held_for < 2 * limit => {
                return Leaving::Wait(format!(
                    "{} to be restarted, which sends its clients away",
                    other.name
                ));
            }
            _ => {}
        }
    }
    if let Some(Fellow { name, .. }) = fellows.iter().find(|fellow| fellow.is_higher) {
        return Leaving::Wait(format!("{name} to leave the cluster first"));
    }
    if may_stop {
        return Leaving::Stop;
    }
    Leaving::Wait(format!(
        "the leader's supervisor to remove it from the cluster: of {voters} voters {others_serving} others serve, so it is \
         needed until then"
    ))
}

/// Whether the others decide while this one is down and still counts.
fn may_stop(others_serving: usize, voters: usize) -> bool {
    decides(others_serving, voters)
}

#[cfg(test)]
mod tests;
