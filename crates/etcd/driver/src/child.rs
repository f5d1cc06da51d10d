//! The state of one etcd process, shared by its probes and background tasks. The supervisor creates
//! a new [`Child`] for each process, so nothing is ever reset.

use std::cell::{Cell, Ref, RefCell};
use std::time::Duration;

use etcd_api::MemberStatus;
use etcd_planner::health::{Decision, MemberHealth, Observation};
use etcd_planner::{ListedMember, MemberId};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The origin of the times in [`MemberHealth`].
#[derive(Debug)]
struct Created(Instant);

impl Default for Created {
    fn default() -> Self {
        Self(Instant::now())
    }
}

/// One etcd process.
#[derive(Debug, Default)]
pub(crate) struct Child {
    created: Created,
    health: RefCell<MemberHealth>,
    /// The open probe, which can outlast a poll.
    pub(crate) probe: RefCell<JoinSet<Observation>>,
    /// etcd's last status. Written by the membership task.
    pub(crate) status: RefCell<Option<MemberStatus>>,
    /// etcd's last member list. Written by the membership task.
    pub(crate) members: RefCell<Vec<ListedMember>>,
    /// Notifies all waiters when the membership task has updated `status` and `members`.
    pub(crate) observed: Notify,
    /// Notifies all waiters when etcd starts or stops serving, or has handed over.
    pub(crate) serving_changed: Notify,
    /// Wakes the recovery task, which is idle while etcd serves.
    pub(crate) recovery_due: Notify,
    /// Keeps the rollout task and the defragmentation task from disrupting two members at once.
    pub(crate) maintenance: RefCell<Maintenance>,
    /// Set when the cluster record shows that a recovery abandoned this process's cluster.
    pub(crate) abandoned: Cell<bool>,
    /// Set when a quorum does not list this member, and this process has never served.
    pub(crate) removed: Cell<bool>,
    /// Whether the shutdown is delayed because the member is leaving the cluster.
    pub(crate) leaving: Cell<bool>,
    /// Set when a restart for a higher quota must no longer wait for other members.
    pub(crate) interrupts_quorum: Cell<bool>,
    /// The exit status and the error, once the process has exited. Empty until then.
    pub(crate) exit: RefCell<String>,
}

impl Child {
    /// The time on the clock of [`Self::health`].
    pub(crate) fn now(&self) -> Duration {
        self.created.0.elapsed()
    }

    pub(crate) fn health(&self) -> Ref<'_, MemberHealth> {
        self.health.borrow()
    }

    /// Passes an observation to the health decision.
    pub(crate) fn observe(&self, seen: Observation) -> Decision {
        let served = self.serves();
        let decision = self.health.borrow_mut().observe(seen, self.now());
        if self.serves() != served {
            self.serving_changed.notify_waiters();
        }
        decision
    }

    /// Whether the member is ready.
    pub(crate) fn serves(&self) -> bool {
        self.health().serves()
    }

    /// Whether the quorum may depend on this member, even if it does not serve right now.
    pub(crate) fn may_be_voting(&self) -> bool {
        self.health().may_be_voting(self.now())
    }

    pub(crate) fn is_defragmenting(&self) -> bool {
        self.health().is_defragmenting(self.now())
    }

    /// Records that a recovery has replaced this cluster, and wakes the recovery task to stop etcd.
    pub(crate) fn abandon(&self) {
        self.abandoned.set(true);
        self.recovery_due.notify_one();
    }

    /// Waits for `pause`, or until etcd starts or stops serving.
    pub(crate) async fn pause(&self, pause: impl Future<Output = ()>) {
        tokio::select! {
            () = pause => {}
            () = self.serving_changed.notified() => {}
        }
    }

    /// Whether any probe has succeeded.
    pub(crate) fn has_served(&self) -> bool {
        self.health().last_served().is_some()
    }

    /// The time since the last successful probe, or since `earliest` if that is later.
    pub(crate) fn unresponsive_for(&self, earliest: Instant) -> Duration {
        self.health().last_served().map_or(earliest, |last| earliest.max(self.created.0 + last)).elapsed()
    }

    /// The member ID, once etcd has reported it.
    pub(crate) fn member_id(&self) -> Option<MemberId> {
        self.status.borrow().as_ref().map(|status| status.member)
    }

    /// Whether etcd was the leader in its last status, unless the peers now serve under another leader.
    pub(crate) fn leads(&self) -> bool {
        !self.health().is_left_behind(self.now())
            && self.status.borrow().as_ref().is_some_and(MemberStatus::is_leader)
    }
}

/// The disruptive operations that the leader's supervisor has in progress.
#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    /// The running rollout or scale-down, phrased to follow "waiting for".
    pub(crate) pod_change: Option<&'static str>,
    /// Whether an eviction request is in flight.
    pub(crate) evicting: bool,
    /// The member that this supervisor is defragmenting.
    pub(crate) defragmenting: Option<String>,
}
