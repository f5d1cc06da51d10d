//! The state of one etcd process, shared by its probes and background tasks. The supervisor creates
//! a new [`Child`] for each process, so nothing is ever reset.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use etcd_api::{DEFRAGMENT_TIMEOUT, EtcdError, MemberStatus};
use etcd_planner::quorum::has_quorum;
use etcd_planner::{ELECTION_GRACE_PERIOD, ListedMember, MemberId};
use net::health::ProbeOutcome;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// An older [`Diagnosis`] is ignored.
const DIAGNOSIS_MAX_AGE: Duration = Duration::from_secs(4);

/// While no member serves, liveness fails once `/livez` has failed for this long. The check is local
/// and needs no quorum. This is a little longer than kubeadm's probe waits (8 failures, 10 s apart).
const HUNG_WITHOUT_QUORUM_AFTER: Duration = Duration::from_secs(100);

/// A member that has served this long without a failure is read from less often.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// How long a read from a stable member stands for later probes. Each read makes all members
/// exchange messages, and this leaves one in three. A hang is noticed up to 1 s later.
const READ_VALIDITY: Duration = Duration::from_millis(1250);

/// How long one probe waits for a read. The lifecycle allows 1.4 s for the whole probe.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_millis(1100);
/// How long a read may continue over several probes.
pub(crate) const LATE_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// A linearizable read in progress. Dropping it cancels the read.
#[derive(Debug)]
pub(crate) struct PendingRead {
    pub(crate) started: Instant,
    /// Returns how long the read took.
    pub(crate) task: JoinSet<Result<Duration, EtcdError>>,
}

/// One etcd process.
#[derive(Debug, Default)]
pub(crate) struct Child {
    /// Written by the probes and the health monitor.
    pub(crate) health: RefCell<HealthState>,
    /// The read that the last probe has left unanswered.
    pub(crate) late_read: RefCell<Option<PendingRead>>,
    /// etcd's last status. Written by the membership task.
    pub(crate) status: RefCell<Option<MemberStatus>>,
    /// etcd's last member list. Written by the membership task.
    pub(crate) members: RefCell<Vec<ListedMember>>,
    /// Notifies all waiters when the membership task has updated `status` and `members`.
    pub(crate) observed: Notify,
    /// Notifies all waiters when etcd starts or stops serving.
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
    /// The exit status and the error, once the process has exited.
    pub(crate) exit: RefCell<String>,
}

impl Child {
    /// Whether the last probe succeeded.
    pub(crate) fn serves(&self) -> bool {
        self.health.borrow().serves
    }

    /// Has this process stopped, because a recovery has replaced its cluster.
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
        self.health.borrow().last_served.is_some()
    }

    /// The time since the last successful probe, or since `earliest` if that is later.
    pub(crate) fn unresponsive_for(&self, earliest: Instant) -> Duration {
        self.health.borrow().last_served.map_or(earliest, |last| last.max(earliest)).elapsed()
    }

    /// The member ID, once etcd has reported it.
    pub(crate) fn member_id(&self) -> Option<MemberId> {
        self.status.borrow().as_ref().map(|status| status.member)
    }

    /// Whether etcd was the leader when it last reported its status, and nothing contradicts that.
    pub(crate) fn leads(&self) -> bool {
        !self.health.borrow().is_left_behind()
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

/// The health monitor's findings about a member that does not serve or has lost its data.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent findings")]
pub(crate) struct Diagnosis {
    /// How many peers serve linearizable reads.
    pub(crate) peers_serving: usize,
    /// How many voters those peers list. This can differ from the number of desired members.
    pub(crate) voters: usize,
    /// Whether a peer has also lost its data directory and is replaced first.
    pub(crate) peer_is_replaced_first: bool,
    /// Whether the member is defragmenting, no matter who requested it.
    pub(crate) defragmenting: bool,
    /// Whether the member is a learner that is still receiving the leader's data.
    pub(crate) receiving_data: bool,
    /// Whether the member is loading a database that has replaced the one it served.
    pub(crate) loading_database: bool,
}

/// Probe results and diagnoses, and the liveness that follows from them.
#[derive(Debug, Default)]
pub(crate) struct HealthState {
    serves: bool,
    last_served: Option<Instant>,
    /// When the first and the last of the current series of successful reads ended.
    good_reads: Option<(Instant, Instant)>,
    /// How long the last successful reads took.
    read_times: [Duration; 8],
    diagnosis: Option<(Instant, Diagnosis)>,
    defragmenting_since: Option<Instant>,
    /// Since when `/livez` has failed without an explanation.
    hung_since: Option<Instant>,
    /// Whether the data directory was deleted while this process runs.
    pub(crate) data_deleted: bool,
    /// Instructions for the operator if the StatefulSet has too few replicas for a quorum.
    pub(crate) too_few_replicas: Option<String>,
}

impl HealthState {
    /// Whether a probe can do without a read.
    pub(crate) fn has_recent_read(&self) -> bool {
        self.good_reads
            .is_some_and(|(first, last)| last - first >= STABLE_AFTER && last.elapsed() < READ_VALIDITY)
    }

    pub(crate) fn record_read_time(&mut self, took: Duration) {
        self.read_times.rotate_right(1);
        self.read_times[0] = took;
    }

    /// How long a member stays ready while a read is unanswered (`docs/design/etcd.md#late-reads`). The
    /// slowest read is ignored, because an election delays one.
    pub(crate) fn read_timeout(&self) -> Duration {
        let mut times = self.read_times;
        times.sort_unstable();
        let [.., second_slowest, _] = times;
        (4 * second_slowest).clamp(READ_TIMEOUT, LATE_READ_TIMEOUT)
    }

    pub(crate) fn record_read(&mut self, succeeded: bool) {
        let now = Instant::now();
        self.good_reads = succeeded.then(|| (self.good_reads.map_or(now, |(first, _)| first), now));
        self.record_probe(succeeded);
    }

    pub(crate) fn record_probe(&mut self, serves: bool) {
        self.serves = serves;
        if serves {
            self.last_served = Some(Instant::now());
            // The next defragmentation gets a timeout of its own.
            self.defragmenting_since = None;
            self.too_few_replicas = None;
        }
    }

    /// An etcd that has never served does not answer `/livez` until it has a quorum.
    pub(crate) fn record_livez(&mut self, passed: bool) {
        let is_explained =
            self.last_served.is_none() || self.is_defragmenting() || self.is_loading_database();
        self.hung_since = (!passed && !is_explained).then(|| self.hung_since.unwrap_or_else(Instant::now));
    }

    pub(crate) fn record_diagnosis(&mut self, diagnosis: Diagnosis) {
        let now = Instant::now();
        self.diagnosis = Some((now, diagnosis));
        self.defragmenting_since = diagnosis.defragmenting.then(|| self.defragmenting_since.unwrap_or(now));
    }

    /// Whether a defragmentation explains why the member is unresponsive.
    pub(crate) fn is_defragmenting(&self) -> bool {
        self.recent_diagnosis().is_some()
            && self.defragmenting_since.is_some_and(|since| since.elapsed() < DEFRAGMENT_TIMEOUT)
    }

    /// Whether loading a new database explains why the member is unresponsive.
    pub(crate) fn is_loading_database(&self) -> bool {
        self.recent_diagnosis().is_some_and(|diagnosis| diagnosis.loading_database)
    }

    /// Whether the quorum may depend on this member. That is the case if it serves, served just
    /// before a possible election, or is defragmenting, during which it still votes.
    pub(crate) fn may_be_voting(&self) -> bool {
        self.last_served.is_some_and(|last| last.elapsed() < ELECTION_GRACE_PERIOD) || self.is_defragmenting()
    }

    /// The member's liveness, given the result of etcd's own `/livez`.
    ///
    /// Liveness fails only while the peers have a quorum without this member, since peers that
    /// serve may depend on its vote. A member that is defragmenting, or receiving or loading a copy
    /// of the data, is expected to be unresponsive. Members whose data directories were deleted are
    /// replaced one at a time, because together they may hold the last copy.
    ///
    /// The exception is a long hang while no peer serves. Otherwise a single member, or a hung
    /// majority, would never be restarted.
    pub(crate) fn liveness(&self, livez: ProbeOutcome) -> ProbeOutcome {
        let livez_with = |circumstance: &str| match livez {
            ProbeOutcome::Passed => ProbeOutcome::Passed,
            ProbeOutcome::Failed(reason) => ProbeOutcome::Failed(format!("{reason}, {circumstance}")),
        };
        let is_hung = self.hung_since.is_some_and(|since| since.elapsed() >= HUNG_WITHOUT_QUORUM_AFTER);
        if is_hung
            && !self.data_deleted
            && self.recent_diagnosis().is_some_and(|found| found.peers_serving == 0)
        {
            return livez_with("and no other member serves");
        }
        let diagnosis = self.recent_diagnosis().filter(|found| has_quorum(found.peers_serving, found.voters));
        let Some(diagnosis) = diagnosis else { return ProbeOutcome::Passed };
        if self.data_deleted && !diagnosis.peer_is_replaced_first {
            return ProbeOutcome::Failed("its data directory was deleted".to_owned());
        }
        if self.is_defragmenting() || diagnosis.receiving_data || diagnosis.loading_database {
            return ProbeOutcome::Passed;
        }
        livez_with("while its peers have quorum")
    }

    /// Whether a quorum serves without this member. With a hung disk, etcd never learns of the election.
    fn is_left_behind(&self) -> bool {
        !self.serves
            && !self.is_defragmenting()
            && self.recent_diagnosis().is_some_and(|found| has_quorum(found.peers_serving, found.voters))
    }

    fn recent_diagnosis(&self) -> Option<Diagnosis> {
        self.diagnosis.filter(|(at, _)| at.elapsed() <= DIAGNOSIS_MAX_AGE).map(|(_, diagnosis)| diagnosis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(peers_serving: usize, voters: usize) -> Diagnosis {
        Diagnosis { peers_serving, voters, ..Diagnosis::default() }
    }

    fn is_alive_without_livez(health: &HealthState) -> bool {
        health.liveness(ProbeOutcome::Failed("no response".to_owned())).passed()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_stable_member_is_spared_reads() {
        let mut health = HealthState::default();
        let reads_in_ten_seconds = async |health: &mut HealthState| {
            let mut reads = 0;
            for _probe in 0..20 {
                if !health.has_recent_read() {
                    health.record_read(true);
                    reads += 1;
                }
                tokio::time::advance(Duration::from_millis(500)).await;
            }
            reads
        };
        assert_eq!(reads_in_ten_seconds(&mut health).await, 20);
        assert_eq!(reads_in_ten_seconds(&mut health).await, 7);
        health.record_read(false);
        assert_eq!(reads_in_ten_seconds(&mut health).await, 20);
    }

    #[test]
    fn only_repeated_slow_reads_extend_the_timeout() {
        let mut health = HealthState::default();
        let mut timeout_after = |milliseconds: &[u64]| {
            for took in milliseconds {
                health.record_read_time(Duration::from_millis(*took));
            }
            health.read_timeout()
        };
        assert_eq!(timeout_after(&[2, 2000, 2]), READ_TIMEOUT, "an election");
        assert_eq!(timeout_after(&[500]), Duration::from_secs(2));
        assert_eq!(timeout_after(&[3000]), LATE_READ_TIMEOUT);
        assert_eq!(timeout_after(&[2; 7]), READ_TIMEOUT);
    }

    #[test]
    fn a_claim_to_lead_ends_when_a_quorum_serves_without_the_member() {
        let mut health = HealthState::default();
        health.record_diagnosis(peers(0, 0));
        assert!(!health.is_left_behind());
        health.record_diagnosis(Diagnosis { defragmenting: true, ..peers(2, 3) });
        assert!(!health.is_left_behind());
        health.record_diagnosis(peers(2, 3));
        assert!(health.is_left_behind());
        health.record_probe(true);
        assert!(!health.is_left_behind());
    }

    #[test]
    fn members_with_deleted_data_are_killed_one_at_a_time() {
        let mut health = HealthState { data_deleted: true, ..HealthState::default() };
        health.record_diagnosis(Diagnosis { peer_is_replaced_first: true, ..peers(2, 3) });
        assert!(health.liveness(ProbeOutcome::Passed).passed(), "a peer goes first");
        health.record_diagnosis(peers(1, 3));
        assert!(health.liveness(ProbeOutcome::Passed).passed(), "that peer is being replaced");
        health.record_diagnosis(peers(2, 3));
        assert!(!health.liveness(ProbeOutcome::Passed).passed());
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_member_is_killed_only_if_the_peers_have_a_quorum_without_it() {
        let mut health = HealthState::default();
        health.record_diagnosis(peers(1, 3));
        assert!(is_alive_without_livez(&health), "the serving peer may depend on this member's vote");
        health.record_diagnosis(peers(2, 3));
        assert!(!is_alive_without_livez(&health));
        tokio::time::advance(2 * DIAGNOSIS_MAX_AGE).await;
        assert!(is_alive_without_livez(&health), "the diagnosis is stale");
        health.record_diagnosis(Diagnosis { receiving_data: true, ..peers(2, 3) });
        assert!(is_alive_without_livez(&health));
        health.record_diagnosis(peers(2, 5));
        assert!(is_alive_without_livez(&health), "there are more voters than desired members");
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_hang_is_ended_if_that_can_cost_nothing() {
        let survives = async |mut health: HealthState, diagnosis| {
            for pause in [Duration::ZERO, HUNG_WITHOUT_QUORUM_AFTER] {
                assert!(is_alive_without_livez(&health));
                tokio::time::advance(pause).await;
                health.record_diagnosis(diagnosis);
                health.record_livez(false);
            }
            is_alive_without_livez(&health)
        };
        let served = || HealthState { last_served: Some(Instant::now()), ..HealthState::default() };
        assert!(!survives(served(), peers(0, 0)).await);
        assert!(survives(served(), peers(1, 3)).await, "a peer depends on its vote");
        assert!(survives(served(), Diagnosis { defragmenting: true, ..peers(0, 0) }).await);
        assert!(survives(HealthState::default(), peers(0, 0)).await, "it waits for its first quorum");
        assert!(survives(HealthState { data_deleted: true, ..served() }, peers(0, 0)).await, "the last copy");
    }

    #[tokio::test(start_paused = true)]
    async fn defragmenting_member_is_alive_and_still_votes() {
        let defragmenting = Diagnosis { defragmenting: true, ..peers(2, 3) };
        let mut health = HealthState::default();
        health.record_probe(true);
        tokio::time::advance(ELECTION_GRACE_PERIOD).await;
        health.record_probe(false);
        assert!(!health.may_be_voting());
        health.record_diagnosis(defragmenting);
        assert!(health.may_be_voting() && is_alive_without_livez(&health));

        health.record_probe(true);
        tokio::time::advance(DEFRAGMENT_TIMEOUT).await;
        health.record_diagnosis(defragmenting);
        assert!(health.may_be_voting(), "a second defragmentation has its own timeout");
    }
}
