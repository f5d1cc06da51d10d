//! Who leads, told on the board, and the lease handed on when our child is dead for certain.
//! Refuses to clear anything when the hostname does not tell our child apart from its twins.

use std::rc::Rc;
use std::time::Duration;

use crate::lease::{Clearing, LeaderLease, is_ours_to_clear};
use base_telemetry::error_chain;
use base_wait::{Condition, Pace, Progress, Sighting, wait_for};
use net_health::{State, StatusBoard};
use tokio::task::JoinHandle;

use crate::hostname::own_hostname;

/// How often the lease is looked at; a standby of the component itself looks every 1.0 to 2.2 s.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// A twin waits for it, and what goes wrong must be told before the time is over.
const CLEARING: Pace =
    Pace { longest: Duration::from_millis(500), report_every: Duration::from_secs(1), ..Pace::USUAL };

/// The component's lease as its supervisor sees it.
pub(crate) struct Leadership {
    lease: LeaderLease,
    board: StatusBoard,
    /// The hostname that tells our child from others; else why leases are left alone.
    hostname: Result<String, String>,
}

/// Ends the background looks when it is dropped.
pub(crate) struct Observation(JoinHandle<()>);

impl Drop for Observation {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Leadership {
    pub(crate) fn new(lease: LeaderLease, board: StatusBoard, instance: &str) -> Self {
        let hostname = own_hostname(instance);
        if let Err(why) = &hostname {
            tracing::warn!(why, "leader leases are left to expire: a failover takes 15 s instead of 3 s");
            board.detail("leaseClearing", &format!("off: {why}"));
        }
        Self { lease, board, hostname }
    }

    /// Looks at the lease every two seconds until the returned value is dropped. Must run in a `LocalSet`.
    pub(crate) fn observe(self: Rc<Self>) -> Observation {
        Observation(tokio::task::spawn_local(async move {
            loop {
                self.look().await;
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }))
    }

    async fn look(&self) {
        match self.lease.holder().await {
            Ok(holder) => self.tell(holder.as_deref()),
            Err(error) => {
                tracing::debug!(error = error_chain(&error), "the lease cannot be read");
                // Unknown is not false: somebody may still lead.
                self.board.detail("leader", "");
            }
        }
    }

    fn tell(&self, holder: Option<&str>) {
        let runs = self.board.document().pid.is_some();
        let leader = match (&self.hostname, holder) {
            (Ok(hostname), Some(holder)) => Some(runs && is_ours_to_clear(holder, hostname)),
            (_, None) => Some(false),
            // All twins carry this hostname: the lease does not tell which of them leads.
            (Err(_), Some(_)) => None,
        };
        self.board.detail("leader", leader.map_or("", |leads| if leads { "true" } else { "false" }));
        self.board.detail("leaseHolder", holder.unwrap_or_default());
    }

    /// Goes on for a while if our child leads and we are told to stop. A rollout ends all old ones within seconds: if the leader went
    /// first, one of the others might be the next, and each new leader needs seconds until it works. Before a restart in place the
    /// others have had their head start already, and cannot use another: the turn is ours by now.
    pub(crate) async fn lead_on(&self, limit: Duration, progress: &dyn Progress) {
        let document = self.board.document();
        if document.state == State::Draining && document.leads() == Some(true) && !limit.is_zero() {
            progress.waiting("those that are replaced with this leader, which go first", None);
            tokio::time::sleep(limit).await;
        }
    }

    /// Hands the lease on if our child, which the caller knows to be dead, held it.
    pub(crate) async fn hand_on(&self, limit: Duration, progress: &dyn Progress) {
        let Ok(hostname) = &self.hostname else { return };
        let mut handed_on = HandedOn { lease: &self.lease, hostname };
        match tokio::time::timeout(limit, wait_for(&mut handed_on, CLEARING, progress)).await {
            Ok(Clearing::Cleared { holder }) => {
                tracing::info!(holder, "the leader lease of our dead child is cleared");
                self.tell(None);
            }
            Ok(Clearing::HeldByOther { holder }) => self.tell(Some(&holder)),
            Ok(Clearing::Free | Clearing::Absent) => self.tell(None),
            Err(_elapsed) => {
                tracing::warn!(?limit, "the leader lease was not cleared in time and may have to expire");
            }
        }
    }
}

/// No dead child of ours holds the lease.
struct HandedOn<'a> {
    lease: &'a LeaderLease,
    hostname: &'a str,
}

impl Condition for HandedOn<'_> {
    type Output = Clearing;

    fn awaits(&self) -> String {
        "the leader lease to be cleared if a dead child holds it".to_owned()
    }

    async fn look(&mut self) -> Sighting<Clearing> {
        match self.lease.clear_if_held_by(self.hostname).await {
            Ok(Some(clearing)) => Sighting::Holds(clearing),
            Ok(None) => Sighting::NotYet("somebody else wrote it at the same time".to_owned()),
            Err(error) => Sighting::NotYet(error_chain(&error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use base_wait::Silent;
    use net_tls::TlsFiles;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_leader_goes_on_when_it_is_told_to_stop() {
        let files = TlsFiles { authority: "".into(), certificate: "".into(), key: "".into() };
        let lease = LeaderLease::new("https://127.0.0.1:1".to_owned(), None, files, "kube-system", "any");
        let board = StatusBoard::new("scheduler-0", Component::KubeScheduler, "1");
        let leadership = Leadership::new(lease, board.clone(), "scheduler-0");
        let took = async |leads: &str, limit| {
            board.detail("leader", leads);
            let began = Instant::now();
            leadership.lead_on(Duration::from_secs(limit), &Silent).await;
            began.elapsed().as_secs()
        };
        board.enter(State::Restarting, "to take up keys");
        assert_eq!(took("true", 8).await, 0);
        board.enter(State::Draining, "asked to stop");
        assert_eq!([took("true", 8).await, took("true", 0).await], [8, 0]);
        assert_eq!([took("false", 8).await, took("", 8).await], [0, 0]);
    }
}
