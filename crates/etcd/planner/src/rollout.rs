//! Decides which Pod to evict next during a rollout of the etcd StatefulSet. No I/O.
//!
//! Pods are evicted one at a time: unhealthy members first, the leader last. An eviction must leave
//! a quorum that the API servers can use. The same Pod must remain the right choice for the settle time,
//! which reveals a new member that crashes. A Pod that holds the only copy of the data is never evicted.

use std::time::Duration;

use crate::quorum::{has_quorum, may_delete_copy, quorum};

/// The rollout state that the leader's supervisor observed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RolloutView {
    /// The name of the local member, which is the leader.
    pub me: String,
    /// The StatefulSet's update revision. `None` until its controller has observed the latest spec.
    pub revision: Option<String>,
    /// All desired members in ordinal order, including the local member.
    pub members: Vec<RolloutMember>,
    /// The number of voting members.
    pub voters: usize,
    /// A membership change that is in progress. The text completes "waiting for ...".
    pub membership_change: Option<String>,
}

/// A desired member and its Pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RolloutMember {
    /// The name of the member and of its Pod.
    pub name: String,
    /// The state of the member's Pod.
    pub pod: PodState,
    /// Whether the member is a started voter.
    pub votes: bool,
    /// Whether the member answers a linearizable read.
    pub serves: bool,
    /// An API server that serves clients, but cannot use this member.
    pub unused_by: Option<String>,
    /// Whether the member's data is deleted with its Pod, as with an emptyDir or a deleted claim.
    pub ephemeral: bool,
}

/// The state of a member's Pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodState {
    /// The Pod does not exist.
    Missing,
    /// The Pod is being deleted.
    Terminating,
    /// The Pod exists.
    Present {
        /// The Pod's UID.
        uid: String,
        /// The StatefulSet revision that the Pod was created from.
        revision: String,
        /// Whether the Pod is Ready. Disruption budgets count Ready Pods.
        ready: bool,
    },
}

/// The result of [`RolloutPlanner::plan`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RolloutPlan {
    /// A status line with the progress and the next Pod. It only changes when the state does.
    /// `None` if no rollout is in progress.
    pub status: Option<String>,
    /// The Pod to evict now.
    pub evict: Option<EvictionTarget>,
    /// An outdated Pod that stays, because it holds the only copy of the data.
    pub blocked: Option<String>,
    /// An API server that has not reached an updated member for too long, and that member.
    pub unreached: Option<(String, String)>,
}

/// How long an API server may take to reach a new member. Without address hints, it waits for a DNS cache.
const REACH_TIMEOUT: Duration = Duration::from_secs(120);

/// A Pod to evict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvictionTarget {
    /// The Pod's name.
    pub name: String,
    /// The Pod's UID. Use it as a precondition, so that a replacement Pod is not evicted.
    pub uid: String,
    /// Why this Pod is next.
    pub reason: EvictionReason,
}

/// Why a Pod is evicted next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionReason {
    /// The member is already unhealthy.
    Unhealthy,
    /// All other members are healthy.
    OthersHealthy,
    /// The member is the leader, and all other members are up to date.
    Leader,
    /// The member is the only one.
    OnlyMember,
}

/// Plans a rollout. Create a new planner whenever the local member becomes the leader.
#[derive(Debug)]
pub struct RolloutPlanner {
    settle: Duration,
    /// The target revision, the chosen Pod, and the time at which it was chosen.
    chosen: Option<(String, EvictionTarget, Duration)>,
}

/// The next action, before the settle time is applied.
enum Choice<'a> {
    /// No existing Pod is outdated. Missing Pods are created at the target revision.
    Nothing,
    /// `next` must wait.
    Wait { next: &'a RolloutMember, waiting_for: String },
    /// Evicting this member would delete the only copy of the data.
    Blocked(&'a RolloutMember),
    /// This Pod can be evicted.
    Evict(EvictionTarget),
}

impl RolloutPlanner {
    /// Creates a planner. A Pod is evicted once it has been the right choice for `settle`.
    pub fn new(settle: Duration) -> Self {
        Self { settle, chosen: None }
    }

    /// Returns the action to take now. `now` is the time on any monotonic clock.
    pub fn plan(&mut self, view: &RolloutView, now: Duration) -> RolloutPlan {
        let Some(revision) = &view.revision else {
            self.chosen = None;
            let status = "waiting for the StatefulSet controller to observe the latest spec".to_owned();
            return RolloutPlan { status: Some(status), ..RolloutPlan::default() };
        };
        let updated = view.members.iter().filter(|member| member.is_updated(revision)).count();
        let progress = format!("{updated} of {} members at revision {revision}", view.members.len());
        match choose(view, revision) {
            Choice::Nothing => {
                self.chosen = None;
                RolloutPlan::default()
            }
            Choice::Blocked(member) => {
                self.chosen = None;
                RolloutPlan { blocked: Some(member.name.clone()), ..RolloutPlan::default() }
            }
            Choice::Wait { next, waiting_for } => {
                self.chosen = None;
                let status = format!("{progress}; next: {}, waiting for {waiting_for}", next.name);
                RolloutPlan { status: Some(status), ..RolloutPlan::default() }
            }
            Choice::Evict(target) => {
                let same = self.chosen.as_ref().filter(|(its, known, _)| its == revision && *known == target);
                let is_healthy =
                    matches!(target.reason, EvictionReason::OthersHealthy | EvictionReason::Leader);
                let since = same.map_or(now, |(_, _, since)| *since);
                self.chosen = Some((revision.clone(), target.clone(), since));
                let settled =
                    target.reason == EvictionReason::OnlyMember || now.saturating_sub(since) >= self.settle;
                // This wait does not restart the settle time, because a busy API server misses single probes.
                let mut others = view.members.iter().filter(|it| is_healthy && it.name != target.name);
                if let Some((server, member)) = others.find_map(|it| Some((it.unused_by.as_ref()?, &it.name)))
                {
                    let status =
                        format!("{progress}; next: {}, waiting for {server} to reach {member}", target.name);
                    let is_late = now.saturating_sub(since) >= REACH_TIMEOUT;
                    let unreached = is_late.then(|| (server.clone(), member.clone()));
                    return RolloutPlan { status: Some(status), unreached, ..RolloutPlan::default() };
                }
                let status = format!("{progress}; next: {}", target.describe(self.settle));
                RolloutPlan {
                    status: Some(status),
                    evict: settled.then_some(target),
                    ..RolloutPlan::default()
                }
            }
        }
    }
}

fn choose<'a>(view: &'a RolloutView, revision: &str) -> Choice<'a> {
    let old = || view.members.iter().rev().filter(|member| member.is_outdated(revision));
    let unhealthy = old().find(|member| member.name != view.me && !member.is_healthy());
    // All other evictions would wait for a member that an API server cannot use.
    let followers = old().filter(|member| member.name != view.me);
    let follower = followers.min_by_key(|member| member.unused_by.is_none());
    let next = unhealthy.or(follower).or_else(|| old().next());
    let Some(next) = next else { return Choice::Nothing };
    match blocker(view, next, unhealthy.is_some()) {
        Some(waiting_for) => Choice::Wait { next, waiting_for },
        None if next.ephemeral && !may_delete_copy(others_serving(view, next), view.voters) => {
            Choice::Blocked(next)
        }
        None => evict(view, next, unhealthy.is_some()),
    }
}

fn others_serving(view: &RolloutView, next: &RolloutMember) -> usize {
    view.members.iter().filter(|member| member.name != next.name && member.is_healthy()).count()
}

fn evict<'a>(view: &RolloutView, next: &RolloutMember, unhealthy: bool) -> Choice<'a> {
    let PodState::Present { uid, .. } = &next.pod else { return Choice::Nothing };
    let reason = match (unhealthy, next.name == view.me, view.members.len()) {
        (_, _, 1) => EvictionReason::OnlyMember,
        (true, ..) => EvictionReason::Unhealthy,
        (_, true, _) => EvictionReason::Leader,
        _ => EvictionReason::OthersHealthy,
    };
    Choice::Evict(EvictionTarget { name: next.name.clone(), uid: uid.clone(), reason })
}

/// Returns what the eviction of `next` has to wait for.
///
/// An unhealthy member only waits for missing Pods and for a quorum. It does not wait for other
/// unhealthy members, because the rollout may be the fix for all of them.
fn blocker(view: &RolloutView, next: &RolloutMember, unhealthy: bool) -> Option<String> {
    let others = || view.members.iter().filter(|member| member.name != next.name);
    let away = others().find(|member| !matches!(member.pod, PodState::Present { .. }));
    if let Some(member) = away {
        return Some(match member.pod {
            PodState::Terminating => format!("{} to restart", member.name),
            _ => format!("Pod {} to be created", member.name),
        });
    }
    if !unhealthy {
        if let Some(membership_change) = &view.membership_change {
            return Some(membership_change.clone());
        }
        if let Some(member) = others().find(|member| !member.is_healthy()) {
            return Some(match (member.votes, member.serves) {
                (_, false) => format!("{} to serve", member.name),
                (false, true) => format!("{} to vote", member.name),
                (true, true) => format!("Pod {} to become Ready", member.name),
            });
        }
    }
    let serving = others_serving(view, next);
    let alone = view.members.len() == 1 && view.voters <= 1;
    (!alone && !has_quorum(serving, view.voters)).then(|| {
        let (needed, voters) = (quorum(view.voters), view.voters);
        format!("more serving members: quorum needs {needed} of {voters}, but only {serving} would remain")
    })
}

impl EvictionTarget {
    fn describe(&self, settle: Duration) -> String {
        let (name, seconds) = (&self.name, settle.as_secs());
        let others = format!("after the other members have been serving for {seconds}s");
        match self.reason {
            EvictionReason::Unhealthy => format!("{name}, after it has been unhealthy for {seconds}s"),
            EvictionReason::OthersHealthy => format!("{name}, {others}"),
            EvictionReason::Leader => format!("{name} (leader, last), {others}"),
            EvictionReason::OnlyMember => {
                format!("{name} (only member); etcd is unavailable until it restarts")
            }
        }
    }
}

impl RolloutMember {
    fn is_outdated(&self, desired: &str) -> bool {
        matches!(&self.pod, PodState::Present { revision, .. } if revision != desired)
    }

    fn is_updated(&self, desired: &str) -> bool {
        matches!(&self.pod, PodState::Present { revision, .. } if revision == desired)
    }

    fn is_healthy(&self) -> bool {
        self.votes && self.serves && matches!(self.pod, PodState::Present { ready: true, .. })
    }
}

#[cfg(test)]
mod tests;
