//! The leader's background task that follows the StatefulSet. It removes surplus members, expands claims,
//! and evicts outdated Pods one at a time (`docs/design/etcd.md#rollouts`). While the management API is
//! unreachable, it does nothing.

mod observer;
mod preflight_wait;
mod problems;
mod rejection;
mod replacement;
mod scale_down;
mod volumes;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use etcd_api::{EtcdError, MemberClient};
use etcd_planner::{EvictionReason, EvictionTarget, ListedMember, PeerIntent, RolloutPlanner};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use net::management_api::{
    Evicted, Followed, ManagementError, check_deletion, delete_claim, delete_pod, evict, follow,
};
use supervisor_flags::Release;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::observer::Observer;
use self::preflight_wait::{PreflightJob, PreflightWait};
use self::problems::{plan_problem, stalled_update, unreadable_set};
use self::rejection::{quota_rejection, version_rejection};
use self::scale_down::ScaleDown;
use self::volumes::Volumes;
use crate::child::Child;
use crate::cluster::{Lookup, REQUEST_TIMEOUT, StatefulSetMembers};
use crate::member::Member;
use crate::membership::version::cluster_version;
use crate::risks;
use crate::status_line::{ProblemGuard, StatusLine};
use crate::volume::VolumeFiles;

const INTERVAL: Duration = Duration::from_secs(1);
/// How often a StatefulSet that is missing or cannot be read is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How often the peers are checked for a shutdown. A watch can stall for minutes, and a scale-down
/// to one member loses the quorum if the leader misses it.
const PEER_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const EVICTION_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How often a rejected template or expansion is checked again. The database may shrink or be downgraded, and
/// a storage class or a quota may change.
const REJECTION_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Runs until it is dropped. Returns at once if the member list is fixed.
pub(crate) async fn run(member: Rc<Member>, child: Rc<Child>) {
    let Some(set) = member.desired.set() else { return };
    let mut rollout = Rollout::new(&member, &child, set);

    loop {
        while !child.leads() {
            child.observed.notified().await;
        }

        let changed = Cell::new(false);
        let wake = Notify::new();
        let (latest_set, sets) = watch::channel(Box::default());
        // Events only start a round, which reads the StatefulSet itself.
        let watching = follow::<StatefulSet>(&set.api, &set.name, |event| {
            if let Followed::Present(object) = event {
                latest_set.send_replace(object);
            }
            changed.set(true);
            wake.notify_one();
        });

        tokio::select! {
            never = Box::pin(watching) => never,
            never = Box::pin(risks::report(&member, set, sets)) => never,
            () = rollout.lead(&changed, &wake) => {}
        }

        rollout.withdraw_reports();
    }
}

/// The state of the rolling update after a round. The texts are for the status.
enum Update {
    Idle,
    Running(String),
    /// The management cluster fails or denies a request that the update needs.
    Failing(String),
    /// The only member waits for evidence that its replacement can start. This can last until the operator
    /// acts, so it does not delay a defragmentation.
    Held(String),
}

struct Rollout<'a> {
    member: &'a Member,
    child: &'a Child,
    set: &'a StatefulSetMembers,
    started: Instant,
    planner: RolloutPlanner,
    /// When the StatefulSet is read even if it has not changed. With `None`, no read is scheduled.
    next_read: Option<Instant>,
    next_peer_check: Instant,
    /// Whether the last round found Pods to update.
    updating: bool,
    next_eviction: Instant,
    /// Why the last eviction failed.
    eviction_error: Option<String>,
    update_status: StatusLine,
    plan_problem: ProblemGuard,
    rejection_problem: ProblemGuard,
    preflight: PreflightWait,
    update_stall: ProblemGuard,
    scale_down: ScaleDown,
    volumes: Volumes,
}

impl<'a> Rollout<'a> {
    fn new(member: &'a Member, child: &'a Child, set: &'a StatefulSetMembers) -> Self {
        let now = Instant::now();
        Self {
            member,
            child,
            set,
            started: now,
            planner: RolloutPlanner::new(member.config.etcd.update_settle_time.0),
            next_read: Some(now),
            next_peer_check: now,
            updating: false,
            next_eviction: now,
            eviction_error: None,
            update_status: StatusLine::new(&member.status, "update", "rolling update"),
            plan_problem: ProblemGuard::new(&member.status, "rolloutPlan"),
            rejection_problem: ProblemGuard::new(&member.status, "template"),
            preflight: PreflightWait::new(&member.status),
            update_stall: ProblemGuard::new(&member.status, "updateStall"),
            scale_down: ScaleDown::new(&member.status),
            volumes: Volumes::default(),
        }
    }

    /// Runs rounds as long as this member leads. The watch of the StatefulSet sets `changed`, and
    /// notifies `wake`.
    async fn lead(&mut self, changed: &Cell<bool>, wake: &Notify) {
        let child = self.child;
        while child.leads() {
            if changed.take() || self.is_due() || self.poll_for_leaving_peer().await {
                self.step().await;
                tokio::time::sleep(INTERVAL).await;
            } else {
                tokio::select! {
                    () = wake.notified() => {}
                    () = child.observed.notified() => {}
                }
            }
        }
    }

    /// Clears everything that this member has reported as the leader.
    fn withdraw_reports(&mut self) {
        self.reset();
        self.child.maintenance.borrow_mut().pod_change = None;
        self.plan_problem.set(None);
        self.rejection_problem.set(None);
        self.preflight.withdraw_problem();
    }

    fn restart_settle_time(&mut self) {
        self.planner = RolloutPlanner::new(self.member.config.etcd.update_settle_time.0);
    }

    /// Forgets the progress, and clears the status. Called while the member is not known to lead, so
    /// that a new leader waits the full settle time.
    fn reset(&mut self) {
        self.restart_settle_time();
        self.next_read = Some(Instant::now());
        self.updating = false;
        self.update_status.clear();
        self.update_stall.stall(None);
        self.scale_down.reset();
    }

    /// The change for which a defragmentation must wait. The text completes "waiting for ...".
    fn change_in_progress(&self) -> Option<&'static str> {
        if self.updating {
            return Some("the members' Pods to be updated");
        }
        self.scale_down.is_in_progress().then_some("members to leave the cluster")
    }

    /// Whether a round is needed although the StatefulSet has not changed.
    fn is_due(&self) -> bool {
        self.change_in_progress().is_some()
            || self.next_read.is_some_and(|at| Instant::now() >= at)
            || self.member.desired.pending_change(&self.child.members.borrow()).is_some()
    }

    /// Asks the peers, at most once in [`PEER_CHECK_INTERVAL`]. Returns `true` if it has asked, and one
    /// announces that it leaves.
    async fn poll_for_leaving_peer(&mut self) -> bool {
        if Instant::now() < self.next_peer_check {
            return false;
        }
        self.next_peer_check = Instant::now() + PEER_CHECK_INTERVAL;
        self.member.peers.states().await.iter().any(|peer| matches!(peer.intent, PeerIntent::Leaves { .. }))
    }

    /// Runs a round, and tells the defragmentation task whether Pods are changing.
    async fn step(&mut self) {
        if let Err(error) = Box::pin(self.round()).await {
            tracing::debug!(%error, "failed to reconcile the StatefulSet");
            self.reset();
        }
        self.child.maintenance.borrow_mut().pod_change = self.change_in_progress();
    }

    /// Reads the StatefulSet, removes surplus members, and advances the rolling update.
    async fn round(&mut self) -> Result<(), EtcdError> {
        let Self { member, set, .. } = *self;
        let etcd = member.etcd.grpc().await?;
        let status = etcd.status(REQUEST_TIMEOUT).await?;
        if !status.is_leader() {
            self.reset();
            return Ok(());
        }

        let listed = etcd.quorum(REQUEST_TIMEOUT).await?.members;
        self.next_read = None;
        let object = match member.desired.refresh_from(set).await {
            (Lookup::Included | Lookup::Excluded(_), Some(object)) => object,
            (lookup, _) => {
                self.postpone(&lookup);
                return Ok(());
            }
        };

        if self.scale_down.advance(member, set, &etcd, status.member, &listed).await.is_err() {
            // A new leader must wait for the full settle time, and this member may no longer lead.
            self.restart_settle_time();
            return Ok(());
        }

        // The Pods are updated even if the claims cannot be read or expanded. The update may repair that.
        let expansion = Box::pin(self.volumes.advance(&set.api, &object)).await;
        if let Err(error) = &expansion {
            tracing::warn!(error = error.summary(), "cannot check or expand the members' volume claims");
        }
        if expansion.is_err() || self.volumes.is_unsettled() {
            self.next_read = Some(Instant::now() + REJECTION_RETRY_INTERVAL);
        }
        // No member can join during an alarm, because the rejoin lock is a write.
        if status.has_errors {
            self.volumes.postpone_replacements();
        }

        // Prefer the version on the volume, because the next Pod will check that one. It follows
        // etcd's status with a delay.
        let stored = member.volume.blocking(VolumeFiles::cluster_version).await.ok().flatten();
        let version = stored.or_else(|| cluster_version(&status));
        let rejection = quota_rejection(&object, member.quota.get(), status.database_bytes)
            .or_else(|| version_rejection(&object, version));

        self.rejection_problem.set(rejection.clone());
        let update = if rejection.is_some() {
            self.next_read = Some(Instant::now() + REJECTION_RETRY_INTERVAL);
            Update::Idle
        } else {
            self.advance_update(&etcd, &object, &listed, version).await
        };

        self.report_update(update);
        Ok(())
    }

    /// Pauses the rollout, because `lookup` has found no StatefulSet to follow.
    fn postpone(&mut self, lookup: &Lookup) {
        self.restart_settle_time();
        self.next_read = Some(Instant::now() + RETRY_INTERVAL);

        let (Lookup::Unknown(reason) | Lookup::NoMembers(reason)) = lookup else { return };
        self.update_status.set(&format!("paused: cannot read {}: {reason}", self.set.describe()));

        // A pause empties the StatefulSet, and a change of its claim template removes it for a moment.
        let is_failure = matches!(lookup, Lookup::Unknown(_));
        self.update_stall.stall(is_failure.then(|| unreadable_set(&self.set.describe(), reason)));
        self.updating = false;
    }

    /// Shows the state of the rolling update after a round.
    fn report_update(&mut self, update: Update) {
        self.updating = matches!(update, Update::Running(_) | Update::Failing(_));
        if !matches!(update, Update::Held(_)) {
            self.preflight.end();
        }

        self.update_stall.stall(match &update {
            Update::Failing(status) => Some(stalled_update(self.set.api.namespace(), status)),
            _ => None,
        });
        match update {
            Update::Idle => self.update_status.clear(),
            Update::Running(status) | Update::Failing(status) | Update::Held(status) => {
                self.update_status.set(&status);
            }
        }
    }

    /// Advances the rolling update. `version` is the version of etcd's data.
    async fn advance_update(
        &mut self,
        etcd: &MemberClient,
        object: &StatefulSet,
        listed: &[ListedMember],
        version: Option<Release>,
    ) -> Update {
        if !uses_on_delete(object) {
            return Update::Idle;
        }

        let observer =
            Observer { member: self.member, child: self.child, set: self.set, volumes: &self.volumes };
        let view = match observer.observe(object, listed).await {
            Ok(view) => view,
            Err(error) => return Update::Failing(format!("paused: {}", error.summary())),
        };
        let plan = self.planner.plan(&view, self.started.elapsed());
        self.plan_problem.set(plan_problem(&plan));

        // A blocked update has no status, so it neither polls nor delays a defragmentation.
        let Some(status) = plan.status else { return Update::Idle };
        let Some(target) = plan.evict else { return Update::Running(status) };
        if target.reason == EvictionReason::OnlyMember
            && let Some(status) = Box::pin(self.hold_for_preflight(object, version)).await
        {
            return Update::Held(status);
        }

        let claim =
            if plan.replaces_volume { self.volumes.replaced_claim(&target.name).cloned() } else { None };
        Box::pin(self.evict(etcd, &target, claim, status)).await
    }

    /// Holds the update of the only member until the preflight Job that the StatefulSet names has
    /// passed. Reports the wait and returns its status, or returns `None` if the Pod may be evicted.
    async fn hold_for_preflight(&mut self, object: &StatefulSet, version: Option<Release>) -> Option<String> {
        let job = PreflightJob::of(object)?;
        let waited = self.preflight.continue_for(&job);
        // Most Jobs finish within seconds, so the interval grows with the wait.
        self.next_read = Some(Instant::now() + (waited / 10).min(REJECTION_RETRY_INTERVAL));

        self.preflight.check(&self.set.api, &job, version, waited).await
    }

    /// Evicts `target` and deletes `claim`, if this member still leads. The result has the plan's `status`, and
    /// any obstacle.
    async fn evict(
        &mut self,
        etcd: &MemberClient,
        target: &EvictionTarget,
        claim: Option<PersistentVolumeClaim>,
        status: String,
    ) -> Update {
        let EvictionTarget { name, reason, .. } = target;
        if Instant::now() < self.next_eviction {
            return self.after_last_eviction(status);
        }
        self.next_eviction = Instant::now() + EVICTION_RETRY_INTERVAL;
        self.eviction_error = None;

        if !etcd.confirm_leadership(REQUEST_TIMEOUT).await {
            return Update::Running(status);
        }
        // A defragmentation may have begun since the plan was made.
        let maintenance = &self.child.maintenance;
        if let Some(name) = &maintenance.borrow().defragmenting {
            return Update::Running(format!("{status}; {name} is being defragmented"));
        }

        maintenance.borrow_mut().evicting = true;
        let result = Box::pin(self.remove_pod(target, claim.as_ref())).await;
        maintenance.borrow_mut().evicting = false;

        match result {
            Ok(Evicted::Yes) if *reason == EvictionReason::Unhealthy => {
                tracing::warn!(pod = name, "removed an unhealthy Pod to update it");
            }
            Ok(Evicted::Yes) => tracing::info!(pod = name, "evicted Pod to update it"),
            Ok(Evicted::Gone) => tracing::info!(pod = name, "Pod was already deleted"),
            Ok(Evicted::NotNow(message)) => self.eviction_error = Some(format!("eviction denied: {message}")),
            Err(error) => self.eviction_error = Some(format!("eviction failed: {}", error.summary())),
        }
        self.after_last_eviction(status)
    }

    /// Removes the Pod of `target`, and then `claim`.
    async fn remove_pod(
        &self,
        target: &EvictionTarget,
        claim: Option<&PersistentVolumeClaim>,
    ) -> Result<Evicted, ManagementError> {
        let EvictionTarget { name, uid, reason } = target;
        let api = &self.set.api;
        if let Some(claim) = claim {
            // Otherwise the member would be evicted again and again.
            check_deletion(api, claim).await?;
        }

        let evicted = match evict(api, name, uid).await? {
            // With two unready members, the budget denies every eviction, although the update may be what
            // repairs them. The planner has checked that the others have a quorum.
            Evicted::NotNow(_) if *reason == EvictionReason::Unhealthy => {
                delete_pod(api, name, uid).await?;
                Evicted::Yes
            }
            evicted => evicted,
        };

        // The deletion cannot be canceled, so it comes last. If this process ends before it, the member
        // returns with its old volume. The planner has checked that a quorum of the others has the data.
        if let (Evicted::Yes, Some(claim)) = (&evicted, claim) {
            delete_claim(api, &claim.name_any()).await?;
            tracing::info!(claim = claim.name_any(), "deleted a claim, so that its member gets a new volume");
        }
        Ok(evicted)
    }

    /// The state of the update, which is failing if the last eviction has failed.
    fn after_last_eviction(&self, status: String) -> Update {
        match &self.eviction_error {
            Some(error) => Update::Failing(format!("{error}; {status}")),
            None => Update::Running(status),
        }
    }
}

/// Whether the update strategy is `OnDelete`. With any other strategy, Kubernetes updates the Pods
/// itself.
fn uses_on_delete(set: &StatefulSet) -> bool {
    set.spec.as_ref().and_then(|spec| spec.update_strategy.as_ref()?.type_.as_deref()) == Some("OnDelete")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_on_delete_strategy_is_managed() {
        let set = |strategy: &str| -> StatefulSet {
            let spec = json!({"updateStrategy": {"type": strategy}, "selector": {}, "template": {}, "serviceName": ""});
            serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
        };
        assert!(uses_on_delete(&set("OnDelete")));
        assert!(!uses_on_delete(&set("RollingUpdate")) && !uses_on_delete(&StatefulSet::default()));
    }
}
