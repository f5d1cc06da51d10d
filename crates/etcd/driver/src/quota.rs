//! Restarts etcd with a higher quota: that of the Pod template while etcd is full, or its own once the volume
//! has grown. Every member does this for itself.

use std::time::Duration;

use base_status::{Effect, OnWait, Problem, Reason, State};
use etcd_api::{MemberClient, MemberStatus};
use etcd_planner::{QuotaPlanner, QuotaRestart, QuotaView};
use supervisor_runtime::RestartRequester;
use tokio::time::Instant;

use crate::child::Child;
use crate::cluster::objects::template_quota;
use crate::cluster::{Lookup, REQUEST_TIMEOUT};
use crate::member::Member;
use crate::membership::shutdown::local_state;
use crate::quota_limit;
use crate::status_line::ProblemGuard;
use crate::volume::MIB;

/// How often the StatefulSet is checked for a higher quota during an alarm.
const QUOTA_INTERVAL: Duration = Duration::from_secs(5);

/// A planned restart of a full etcd with a higher quota.
#[derive(Clone, Copy)]
pub(crate) struct QuotaRaise {
    /// The quota of the Pod template.
    wanted_bytes: u64,
    /// The part of it that the volume holds.
    quota_bytes: u64,
    restart: QuotaRestart,
}

/// Watches for a higher quota while etcd is full.
pub(crate) struct QuotaMonitor<'a> {
    member: &'a Member,
    child: &'a Child,
    started: Instant,
    planner: QuotaPlanner,
    next_check: Instant,
    limited: ProblemGuard,
    /// Whether a restart for a grown volume is requested.
    has_grown: bool,
}

impl<'a> QuotaMonitor<'a> {
    pub(crate) fn new(member: &'a Member, child: &'a Child) -> Self {
        let now = Instant::now();
        let limited = ProblemGuard::new(&member.status, "quotaLimit");
        Self {
            member,
            child,
            started: now,
            planner: QuotaPlanner::default(),
            next_check: now,
            limited,
            has_grown: false,
        }
    }

    /// Whether etcd runs with less than its quota, because its volume is too small.
    pub(crate) fn is_limited(&self) -> bool {
        self.member.quota.get() < self.member.wanted_quota.get()
    }

    /// Reports a limited quota, and requests a planned restart once the volume holds more.
    pub(crate) async fn follow_volume(&mut self, restarts: &RestartRequester) {
        if !self.is_limited() || self.has_grown {
            return;
        }

        let (running, wanted) = (self.member.quota.get(), self.member.wanted_quota.get());
        let possible = quota_limit::for_raise(self.member, wanted).await;
        // A restart would lose a data directory that was deleted.
        self.has_grown = possible > running && !self.child.health().data_deleted();
        if self.has_grown {
            restarts.request(&format!(
                "raising the quota to {} MiB, because the volume has grown",
                possible / MIB
            ));
        }
        self.limited.set((!self.has_grown).then(|| limited_quota(running, wanted)));
    }

    /// Forgets the plan, because etcd has no alarm.
    pub(crate) fn reset(&mut self) {
        self.planner = QuotaPlanner::default();
    }

    /// Plans a restart with the template's quota, if etcd is full and that quota is higher. After a
    /// failed read it returns `None`, and a later round tries again.
    pub(crate) async fn plan_raise(
        &mut self,
        etcd: &MemberClient,
        status: &MemberStatus,
    ) -> Option<QuotaRaise> {
        let Self { member, child, .. } = *self;
        let set = member.desired.set()?;
        if !child.serves() || Instant::now() < self.next_check {
            return None;
        }
        self.next_check = Instant::now() + QUOTA_INTERVAL;

        let alarms = etcd.alarms(REQUEST_TIMEOUT).await.ok()?;
        let is_stopping = member.status.document().state == State::Draining;
        if alarms.no_space.is_empty() || !alarms.corrupt.is_empty() || is_stopping {
            return None;
        }

        let (Lookup::Included, Some(object)) = member.desired.refresh_from(set).await else { return None };
        let running = status.quota_bytes?;
        let wanted_bytes = template_quota(&object)?.0;
        let desired = quota_limit::for_raise(member, wanted_bytes).await;
        let (local, peers) = tokio::join!(local_state(member, child), member.peers.states());
        let data_deleted = child.health().data_deleted();
        let view = QuotaView { running, desired, data_deleted, local, peers };
        let restart = self.planner.plan(&view, self.started.elapsed())?;
        Some(QuotaRaise { wanted_bytes, quota_bytes: desired, restart })
    }

    /// Sets the quota of the next etcd, and requests the restart.
    pub(crate) fn restart_with(&self, raise: QuotaRaise, restarts: &RestartRequester) {
        let QuotaRaise { wanted_bytes, quota_bytes, restart } = raise;
        self.member.wanted_quota.set(wanted_bytes);
        self.member.quota.set(quota_bytes);
        self.child.interrupts_quorum.set(restart == QuotaRestart::InterruptsQuorum);
        restarts.request(&format!("raising the quota of a full etcd to {} MiB", quota_bytes / MIB));
    }
}

/// This is only a notice, because the claim's own problem says whether a change is waiting for the volume.
fn limited_quota(running: u64, wanted: u64) -> Problem {
    let message = format!(
        "etcd has a quota of {}Mi instead of {}Mi until its volume is larger",
        running / MIB,
        wanted / MIB
    );
    let problem = Problem::new(
        Reason::EtcdVolumesOutdated,
        message,
        "if the volume is not growing, enlarge it or lower etcd.quota",
    );
    Problem { effect: Effect::Notice, on_wait: OnWait::Report, ..problem }
}
