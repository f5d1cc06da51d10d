//! Advances a scale-down in each round of the rollout, and shows what it waits for.

use base_status::{Problem, Reason, StatusRegistry};
use etcd_api::{EtcdError, MemberClient};
use etcd_planner::{ListedMember, MemberId};
use tokio::time::Instant;

use crate::cluster::StatefulSetMembers;
use crate::member::Member;
use crate::membership::remove_surplus;
use crate::status_line::{ProblemGuard, StatusLine};

/// The removal of the members that the StatefulSet no longer has.
pub(super) struct ScaleDown {
    status: StatusLine,
    stall: ProblemGuard,
    /// When this member was first seen to lead, since it last followed.
    leads_since: Option<Instant>,
}

impl ScaleDown {
    pub(super) fn new(registry: &StatusRegistry) -> Self {
        Self {
            status: StatusLine::new(registry, "surplus", "scale-down"),
            stall: ProblemGuard::new(registry, "surplusStall"),
            leads_since: None,
        }
    }

    pub(super) fn is_in_progress(&self) -> bool {
        self.status.is_set()
    }

    /// Clears the status and the problem, because another member leads.
    pub(super) fn reset(&mut self) {
        self.leads_since = None;
        self.status.clear();
        self.stall.stall(None);
    }

    /// Takes at most one step, and reports the result, which includes any error. `me` is the local
    /// member, which leads.
    pub(super) async fn advance(
        &mut self,
        member: &Member,
        set: &StatefulSetMembers,
        etcd: &MemberClient,
        me: MemberId,
        listed: &[ListedMember],
    ) -> Result<(), EtcdError> {
        let led_for = self.leads_since.get_or_insert_with(Instant::now).elapsed();
        match remove_surplus(member, set, etcd, me, led_for, listed).await {
            Ok(wait) => {
                self.report(wait);
                Ok(())
            }
            Err(error) => {
                self.report(Some(format!("etcd has not made the change: {error}")));
                Err(error)
            }
        }
    }

    /// Shows why the surplus members are not removed yet. `None` clears the status. The scale-down
    /// counts as stalled only while the reason stays the same.
    fn report(&mut self, wait: Option<String>) {
        let wait = wait.unwrap_or_default();
        let is_unchanged = self.status.is_set() && self.status.text() == wait;
        self.stall.stall(is_unchanged.then(|| stalled_scale_down(&wait)));
        self.status.set(&wait);
    }
}

fn stalled_scale_down(wait: &str) -> Problem {
    Problem::new(
        Reason::Stalled,
        format!("the scale-down of etcd does not advance: {wait}"),
        "correct the cause in the message, or set etcd.replicas to its previous value",
    )
}
