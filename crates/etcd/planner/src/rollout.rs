//! Decides which Pod to evict next during a rollout of the etcd StatefulSet. No I/O.
//!
//! Pods are evicted one at a time: unhealthy members first, the leader last. An eviction must leave
//! a quorum that the API servers can use. The same Pod must remain the right choice for the settle time,
//! which reveals a new member that crashes at once. One that crashes later pauses the rollout. A Pod that
//! holds the only copy of the data is never evicted. A member that needs a new volume counts as outdated.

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
    /// Whether the old or the new Pods have no address hints, and find each other through DNS alone.
    pub relies_on_dns: bool,
}

/// A desired member and its Pod.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the member")]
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
    /// Whether the member gets a new volume together with its next Pod.
    pub needs_volume: bool,
    /// Whether etcd or its container has crashed in this Pod within the last [`CRASH_PAUSE`].
    pub crashed_recently: bool,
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
    /// Whether that Pod's volume claim is deleted too.
    pub replaces_volume: bool,
    /// An outdated Pod that stays, because it holds the only copy of the data.
    pub blocked: Option<String>,
    /// An updated member that an API server has not reached for too long.
    pub unreached: Option<UnreachedMember>,
    /// An updated member whose recent crash pauses the rollout.
    pub crashed: Option<String>,
}

/// A member that an API server cannot use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreachedMember {
    /// The name of the API server.
    pub server: String,
    /// The name of the member.
    pub member: String,
}

/// How long a crash of an updated member pauses the rollout. A member that crashes more often than this
/// stops it. This is longer than a rollout takes, so it outlasts the time that the member ran before its crash.
pub const CRASH_PAUSE: Duration = Duration::from_secs(120);

/// The shortest time between two evictions if the members find each other through DNS alone. It passes
/// twice before the quorum needs a connection between two new Pods, which covers the common DNS cache
/// of 30 s.
const DNS_WAIT: Duration = Duration::from_secs(15);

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
    chosen: Option<Chosen>,
    stable: Option<Stable>,
}

/// A period in which all members have been healthy, apart from outdated ones that crash.
#[derive(Debug)]
struct Stable {
    /// The target revision. A new one starts a new period.
    revision: String,
    since: Duration,
}

/// The Pod that has been the right choice for `revision` without interruption.
#[derive(Debug)]
struct Chosen {
    revision: String,
    target: EvictionTarget,
    since: Duration,
}

/// The next action, before the settle time is applied.
enum Choice<'a> {
    /// No existing Pod is outdated. Missing Pods are created at the target revision.
    Nothing,
    /// `next` must wait.
    Wait { next: &'a RolloutMember, waiting_for: String },
    /// `next` works, and stays because the updated member `crashed` may crash again.
    Paused { next: &'a RolloutMember, crashed: &'a RolloutMember },
    /// Evicting this member would delete the only copy of the data.
    Blocked(&'a RolloutMember),
    /// This Pod can be evicted.
    Evict(EvictionTarget),
}

impl RolloutPlanner {
    /// Creates a planner. A Pod is evicted once it has been the right choice for `settle`.
    pub fn new(settle: Duration) -> Self {
        Self { settle, chosen: None, stable: None }
    }

    /// Returns the action to take now. `now` is the time on any monotonic clock.
    pub fn plan(&mut self, view: &RolloutView, now: Duration) -> RolloutPlan {
        // A member whose volume must stay for now is still updated, because that may repair it.
        let mut safe = view.clone();
        for member in &mut safe.members {
            member.needs_volume = member.needs_volume && may_replace_volume(view, member);
        }

        let mut plan = self.plan_pods(&safe, now);
        if let Some(target) = &plan.evict {
            plan.replaces_volume = safe.members.iter().any(|it| it.name == target.name && it.needs_volume);
        }
        if plan == RolloutPlan::default() && view.members.iter().any(|member| member.needs_volume) {
            plan.status = Some("waiting for more members to serve, before one gets a new volume".to_owned());
        }
        plan
    }

    fn plan_pods(&mut self, view: &RolloutView, now: Duration) -> RolloutPlan {
        let Some(revision) = &view.revision else {
            *self = Self::new(self.settle);
            let status = "waiting for the StatefulSet controller to observe the latest spec".to_owned();
            return RolloutPlan { status: Some(status), ..RolloutPlan::default() };
        };

        self.observe_stability(view, revision, now);
        let choice = choose(view, revision);
        if !matches!(choice, Choice::Evict(_)) {
            self.chosen = None;
        }

        match choice {
            Choice::Nothing => RolloutPlan::default(),
            Choice::Blocked(member) => {
                RolloutPlan { blocked: Some(member.name.clone()), ..RolloutPlan::default() }
            }
            Choice::Wait { next, waiting_for } => waiting(view, revision, &next.name, &waiting_for),
            Choice::Paused { next, crashed } => {
                let waiting_for =
                    format!("{} to run for {}s without a crash", crashed.name, CRASH_PAUSE.as_secs());
                let plan = waiting(view, revision, &next.name, &waiting_for);
                RolloutPlan { crashed: Some(crashed.name.clone()), ..plan }
            }
            Choice::Evict(target) => self.plan_eviction(view, revision, target, now),
        }
    }

    /// Evicts `target` once the settle time has passed, and the API servers can use the other members.
    fn plan_eviction(
        &mut self,
        view: &RolloutView,
        revision: &str,
        target: EvictionTarget,
        now: Duration,
    ) -> RolloutPlan {
        let chosen_for = self.record_choice(revision, &target, now);

        // This wait does not restart the settle time, because a busy API server misses single probes.
        if let Some(unreached) = unreached_member(view, &target) {
            let UnreachedMember { server, member } = &unreached;
            let plan = waiting(view, revision, &target.name, &format!("{server} to reach {member}"));
            if chosen_for < REACH_TIMEOUT {
                return plan;
            }
            return RolloutPlan { unreached: Some(unreached), ..plan };
        }

        let wait = if view.relies_on_dns { self.settle.max(DNS_WAIT) } else { self.settle };

        // Each crash of an outdated member changes the choice and restarts `chosen_for`. That must not
        // hold up a revert, so for a crashing target it is enough that the cluster has been stable.
        let is_crashing = view.members.iter().any(|it| it.name == target.name && it.crashed_recently);
        let is_settled = target.reason == EvictionReason::OnlyMember
            || chosen_for >= wait
            || (is_crashing && self.stable_for(now).is_some_and(|stable| stable >= wait));

        let status = format!("{}; next: {}", progress(view, revision), target.describe(wait));
        RolloutPlan { status: Some(status), evict: is_settled.then_some(target), ..RolloutPlan::default() }
    }

    /// Records that `target` is the choice now. Returns how long it has been so without interruption.
    fn record_choice(&mut self, revision: &str, target: &EvictionTarget, now: Duration) -> Duration {
        let since = match &self.chosen {
            Some(chosen) if chosen.revision == revision && chosen.target == *target => chosen.since,
            _ => now,
        };
        self.chosen = Some(Chosen { revision: revision.to_owned(), target: target.clone(), since });
        now.saturating_sub(since)
    }

    fn observe_stability(&mut self, view: &RolloutView, revision: &str, now: Duration) {
        let is_stable =
            view.members.iter().all(|it| it.is_healthy() || it.is_outdated_and_crashing(revision));
        if !is_stable {
            self.stable = None;
        } else if self.stable.as_ref().is_none_or(|stable| stable.revision != revision) {
            self.stable = Some(Stable { revision: revision.to_owned(), since: now });
        }
    }

    fn stable_for(&self, now: Duration) -> Option<Duration> {
        self.stable.as_ref().map(|stable| now.saturating_sub(stable.since))
    }
}

fn progress(view: &RolloutView, revision: &str) -> String {
    let updated = view.members.iter().filter(|member| member.is_updated(revision)).count();
    format!("{updated} of {} members at revision {revision}", view.members.len())
}

fn waiting(view: &RolloutView, revision: &str, next: &str, waiting_for: &str) -> RolloutPlan {
    let status = format!("{}; next: {next}, waiting for {waiting_for}", progress(view, revision));
    RolloutPlan { status: Some(status), ..RolloutPlan::default() }
}

/// Returns an API server, and a member that it cannot use but needs once the healthy `target` is gone.
fn unreached_member(view: &RolloutView, target: &EvictionTarget) -> Option<UnreachedMember> {
    // An unhealthy member is no loss to the API servers, and an only member has no alternative.
    if !matches!(target.reason, EvictionReason::OthersHealthy | EvictionReason::Leader) {
        return None;
    }

    let mut others = view.members.iter().filter(|member| member.name != target.name);
    others.find_map(|member| {
        Some(UnreachedMember { server: member.unused_by.clone()?, member: member.name.clone() })
    })
}

fn choose<'a>(view: &'a RolloutView, revision: &str) -> Choice<'a> {
    let Some(next) = next_member(view, revision) else { return Choice::Nothing };

    // The pause protects only a good member. For any other, the rollout may be the fix, such as a revert.
    let is_good = !is_unhealthy_follower(view, next) && !next.crashed_recently;
    let crashed = view.members.iter().find(|member| member.is_updated(revision) && member.crashed_recently);
    if is_good && let Some(crashed) = crashed {
        return Choice::Paused { next, crashed };
    }

    if let Some(waiting_for) = blocker(view, next) {
        return Choice::Wait { next, waiting_for };
    }
    if next.ephemeral && !may_delete_copy(others_serving(view, next), view.voters) {
        return Choice::Blocked(next);
    }
    choose_eviction(view, next)
}

/// A member that is joining can become a voter at any moment, even while its Pod is being deleted. The others must
/// therefore be a quorum of all desired members, and not only of today's voters.
fn may_replace_volume(view: &RolloutView, member: &RolloutMember) -> bool {
    may_delete_copy(others_serving(view, member), view.voters.max(view.members.len()))
}

/// Whether `member` is replaced under the rules for unhealthy members. The leader never is: it goes
/// last, and waits for all other members.
fn is_unhealthy_follower(view: &RolloutView, member: &RolloutMember) -> bool {
    member.name != view.me && !member.is_healthy()
}

/// Returns the outdated member that goes next. Among equals, that is the one with the highest ordinal.
fn next_member<'a>(view: &'a RolloutView, revision: &str) -> Option<&'a RolloutMember> {
    let outdated = view.members.iter().rev().filter(|member| member.is_outdated(revision));
    outdated.min_by_key(|member| Turn::of(member, &view.me))
}

/// The order in which outdated members are replaced.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    Unhealthy,
    /// An API server cannot use the member. It goes early, because other evictions would wait for it.
    Unused,
    Crashing,
    Healthy,
    Leader,
}

impl Turn {
    fn of(member: &RolloutMember, leader: &str) -> Self {
        if member.name == leader {
            Self::Leader
        } else if !member.is_healthy() {
            Self::Unhealthy
        } else if member.unused_by.is_some() {
            Self::Unused
        } else if member.crashed_recently {
            Self::Crashing
        } else {
            Self::Healthy
        }
    }
}

fn others_serving(view: &RolloutView, next: &RolloutMember) -> usize {
    view.members.iter().filter(|member| member.name != next.name && member.is_healthy()).count()
}

fn choose_eviction<'a>(view: &RolloutView, next: &RolloutMember) -> Choice<'a> {
    // Only a member with a Pod can be outdated, so this always matches.
    let PodState::Present { uid, .. } = &next.pod else { return Choice::Nothing };
    let reason = if view.members.len() == 1 {
        EvictionReason::OnlyMember
    } else if is_unhealthy_follower(view, next) {
        EvictionReason::Unhealthy
    } else if next.name == view.me {
        EvictionReason::Leader
    } else {
        EvictionReason::OthersHealthy
    };
    Choice::Evict(EvictionTarget { name: next.name.clone(), uid: uid.clone(), reason })
}

/// Returns what the eviction of `next` has to wait for.
///
/// An unhealthy member only waits for missing Pods and for a quorum. It does not wait for other
/// unhealthy members, because the rollout may be the fix for all of them.
fn blocker(view: &RolloutView, next: &RolloutMember) -> Option<String> {
    let others = || view.members.iter().filter(|member| member.name != next.name);
    let away = others().find(|member| !matches!(member.pod, PodState::Present { .. }));
    if let Some(member) = away {
        return Some(match member.pod {
            PodState::Terminating => format!("{} to restart", member.name),
            _ => format!("Pod {} to be created", member.name),
        });
    }

    if !is_unhealthy_follower(view, next) {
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
    let voters = view.voters;
    let is_alone = view.members.len() == 1 && voters <= 1;
    if is_alone || has_quorum(serving, voters) {
        return None;
    }

    let needed = quorum(voters);
    Some(format!("more serving members: quorum needs {needed} of {voters}, but only {serving} would remain"))
}

impl EvictionTarget {
    fn describe(&self, settle: Duration) -> String {
        let name = &self.name;
        let seconds = settle.as_secs();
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
        matches!(&self.pod, PodState::Present { revision, .. } if revision != desired || self.needs_volume)
    }

    fn is_outdated_and_crashing(&self, desired: &str) -> bool {
        self.is_outdated(desired) && self.crashed_recently
    }

    fn is_updated(&self, desired: &str) -> bool {
        matches!(&self.pod, PodState::Present { revision, .. } if revision == desired && !self.needs_volume)
    }

    fn is_healthy(&self) -> bool {
        self.votes && self.serves && matches!(self.pod, PodState::Present { ready: true, .. })
    }
}

#[cfg(test)]
mod tests;
