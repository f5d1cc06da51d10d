//! The health decision of one etcd process: whether it serves, whether it must be killed, and what to
//! probe next (`docs/design/etcd.md#health`). No I/O.
//!
//! `reads` decides readiness from the probes. This module adds the reasons for which a member that does
//! not answer must stay alive.

mod database_load;
mod defrag_progress;
mod reads;
#[cfg(test)]
mod tests;

use std::time::Duration;

use base_names::Serving;
use base_names::timings::health::{PROBE_INTERVAL, READ_TIMEOUT};

use self::database_load::DatabaseLoad;
pub use self::database_load::STARTUP_TIMEOUT;
use self::defrag_progress::DefragProgress;
use self::reads::Reads;
pub use self::reads::{LATE_AFTER, Probe};
use crate::quorum::has_quorum;
use crate::{DiskMonitor, ELECTION_GRACE_PERIOD};

/// Timeout of a defragmentation, which blocks the member for about 10 s per gigabyte in use.
pub const DEFRAGMENT_TIMEOUT: Duration = Duration::from_secs(480);
/// How long [`Decision::alive`] must fail until etcd is killed. A member that is only cut off has time
/// for a quorum read and a local read.
pub const LIVENESS_TIMEOUT: Duration = READ_TIMEOUT.saturating_mul(2);
/// How long etcd may hang while no member serves. This is a little longer than kubeadm's probe waits
/// (8 failures, 10 s apart).
const HUNG_WITHOUT_QUORUM_AFTER: Duration = Duration::from_secs(100);
/// An older [`Diagnosis`] is ignored.
const DIAGNOSIS_MAX_AGE: Duration = PROBE_INTERVAL.saturating_mul(4);

// The readiness that a peer reports cannot be outdated for long enough to cause a kill.
const _: () =
    assert!(reads::READ_INTERVAL.as_millis() + READ_TIMEOUT.as_millis() < LIVENESS_TIMEOUT.as_millis());

/// An input of [`MemberHealth::observe`].
#[derive(Debug, Clone)]
pub enum Observation {
    /// The lifecycle asks for readiness and liveness. Contains the state of the member's disk.
    Poll(DiskMonitor),
    /// The poll has waited for a response, or until [`Decision::wait_until`].
    Waited(DiskMonitor),
    /// A read has ended, with its duration or its error.
    Response(Probe, Result<Duration, String>),
    /// The volume was checked.
    Files(Files),
    /// The findings that [`MemberHealth::needs_diagnosis`] asks for.
    Diagnosis(Diagnosis),
    /// Instructions for the operator if the StatefulSet has too few replicas for a quorum.
    TooFewReplicas(Option<String>),
}

/// The state of etcd's files.
#[derive(Debug, Clone, Copy, Default)]
pub struct Files {
    /// Whether the member served when the check began. If not, it may not have had data yet.
    pub served: bool,
    /// Whether there is a write-ahead log.
    pub has_data: bool,
    /// The modification time of a defragmentation's temporary file.
    pub defrag_file_modified: Option<Duration>,
    /// The inode of the database.
    pub database_inode: Option<u64>,
}

/// Findings about a member that does not serve or has lost its data.
#[derive(Debug, Clone, Copy, Default)]
pub struct Diagnosis {
    /// How many peers serve linearizable reads.
    pub peers_serving: usize,
    /// The number of voters. It can differ from the number of desired members.
    pub voters: usize,
    /// Whether one of those peers is the leader.
    pub peer_leads: bool,
    /// Whether a peer has also lost its data directory and is replaced first.
    pub peer_is_replaced_first: bool,
    /// Whether etcd's metrics show a defragmentation. With `None`, the last result stands.
    pub reports_defragmentation: Option<bool>,
    /// Whether the member is a learner that is still receiving the leader's data.
    pub receiving_data: bool,
    /// The CPU time that etcd has used.
    pub cpu_time: Option<Duration>,
}

/// The member's health, and the next step of the poll.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// The state for other processes.
    pub serving: Serving,
    /// Readiness, or the reason against it.
    pub ready: Result<(), String>,
    /// Liveness, or the reason against it.
    pub alive: Result<(), String>,
    /// The probe to send now. Only [`Observation::Poll`] and [`Observation::Waited`] cause one.
    pub probe: Option<Probe>,
    /// How long the poll waits for a response. `None` ends the poll.
    pub wait_until: Option<Duration>,
}

/// The health of one etcd process. All times are on one monotonic clock.
#[derive(Debug, Default)]
pub struct MemberHealth {
    reads: Reads,
    defrag_file: DefragProgress,
    load: DatabaseLoad,
    diagnosis: Option<(Duration, Diagnosis)>,
    defragmenting_since: Option<Duration>,
    loads_database: bool,
    /// Since when etcd has not answered, without an explanation.
    hung_since: Option<Duration>,
    had_data: bool,
    data_deleted: bool,
    too_few_replicas: Option<String>,
}

impl MemberHealth {
    /// Records an observation, and returns what follows from all so far.
    pub fn observe(&mut self, seen: Observation, now: Duration) -> Decision {
        let mut probe = None;
        match seen {
            Observation::Poll(disk) => probe = self.reads.begin_poll(&disk, now),
            Observation::Waited(disk) => probe = self.reads.continue_poll(&disk, now),
            Observation::Response(probe, result) => self.reads.record(probe, result, now),
            Observation::Files(files) => self.record_files(files, now),
            Observation::Diagnosis(diagnosis) => self.record_diagnosis(diagnosis, now),
            Observation::TooFewReplicas(remedy) => self.too_few_replicas = remedy,
        }

        if self.serves() {
            // A later hang must not be attributed to an earlier defragmentation.
            self.defrag_file = DefragProgress::default();
            self.defragmenting_since = None;
            self.too_few_replicas = None;
        }

        // An etcd that has never served is not hung, because it answers nothing until it has a quorum.
        let is_hung = self.reads.why_unresponsive().is_some()
            && self.last_served().is_some()
            && self.blocked_by(now).is_none();
        self.hung_since = is_hung.then(|| self.hung_since.unwrap_or(now));

        let explanation = self.blocked_by(now).or(self.too_few_replicas.as_deref());
        Decision {
            serving: self.reads.serving(),
            ready: self.reads.why_unready().map_or(Ok(()), |why| Err(explanation.unwrap_or(why).to_owned())),
            alive: self.liveness(now),
            probe,
            wait_until: self.reads.wait_until(now),
        }
    }

    /// Whether the member is ready.
    pub fn serves(&self) -> bool {
        self.reads.why_unready().is_none()
    }

    /// When the member was last ready.
    pub fn last_served(&self) -> Option<Duration> {
        self.reads.last_served
    }

    /// Whether the quorum may depend on this member. That is the case if it serves, served just
    /// before a possible election, or is defragmenting, during which it still votes.
    #[must_use]
    pub fn may_be_voting(&self, now: Duration) -> bool {
        self.last_served().is_some_and(|at| now < at + ELECTION_GRACE_PERIOD) || self.is_defragmenting(now)
    }

    /// Whether the peers serve under another leader. With a hung disk, etcd never learns of the election.
    pub fn is_left_behind(&self, now: Duration) -> bool {
        !self.serves() && self.recent_diagnosis(now).is_some_and(|found| found.peer_leads)
    }

    /// Whether a defragmentation explains why the member is unresponsive, no matter who requested it.
    pub fn is_defragmenting(&self, now: Duration) -> bool {
        self.recent_diagnosis(now).is_some()
            && self.defragmenting_since.is_some_and(|since| now < since + DEFRAGMENT_TIMEOUT)
    }

    /// Whether this process has had a data directory.
    pub fn had_data(&self) -> bool {
        self.had_data
    }

    /// Whether the data directory was deleted. etcd does not notice, and runs on its open files.
    pub fn data_deleted(&self) -> bool {
        self.data_deleted
    }

    /// Whether etcd responds, but neither it nor any peer serves.
    pub fn lacks_quorum(&self, now: Duration) -> bool {
        !self.serves()
            && self.reads.why_unresponsive().is_none()
            && self.defragmenting_since.is_none()
            && self.recent_diagnosis(now).is_some_and(|found| found.peers_serving == 0)
    }

    /// Whether the decision needs a [`Diagnosis`] in every [`PROBE_INTERVAL`].
    pub fn needs_diagnosis(&self) -> bool {
        !self.serves() || self.data_deleted
    }

    /// Whether the diagnosis must read etcd's metrics. They show a defragmentation that waits for the
    /// disk. They are skipped if the silence is already explained, or if etcd `is_busy`, because the
    /// request would slow it down.
    pub fn needs_metrics(&self, is_busy: bool, now: Duration) -> bool {
        !(is_busy || self.lacks_quorum(now) || self.defrag_file.is_active(now))
    }

    fn record_files(&mut self, files: Files, now: Duration) {
        self.defrag_file.observe(files.defrag_file_modified, now);
        self.load.observe_file(files.database_inode, files.served && self.serves(), now);
        // A member that served had data, even if it was deleted before any check could see it.
        self.had_data |= files.has_data || files.served;
        self.data_deleted |= self.had_data && !files.has_data;
    }

    fn record_diagnosis(&mut self, diagnosis: Diagnosis, now: Duration) {
        let defragments = self.defrag_file.is_active(now)
            || diagnosis.reports_defragmentation.unwrap_or(self.defragmenting_since.is_some());
        self.defragmenting_since = defragments.then(|| self.defragmenting_since.unwrap_or(now));

        if let Some(cpu_time) = diagnosis.cpu_time {
            self.load.observe_cpu_time(cpu_time, now);
        }
        // Without the CPU time, a load cannot be told from a hang.
        self.loads_database = diagnosis.cpu_time.is_some() && self.load.is_active(now);

        self.diagnosis = Some((now, diagnosis));
    }

    fn recent_diagnosis(&self, now: Duration) -> Option<Diagnosis> {
        self.diagnosis.filter(|(at, _)| now <= *at + DIAGNOSIS_MAX_AGE).map(|(_, diagnosis)| diagnosis)
    }

    /// The work during which etcd is expected to be unresponsive.
    fn blocked_by(&self, now: Duration) -> Option<&'static str> {
        if self.is_defragmenting(now) {
            return Some("it is being defragmented and will serve again afterwards");
        }
        let is_loading = self.loads_database && self.recent_diagnosis(now).is_some();
        is_loading.then_some("it is loading a new database and will serve again afterwards")
    }

    /// Liveness fails only while the peers have a quorum without this member, since peers that serve may
    /// depend on its vote. Members whose data directories were deleted are replaced one at a time, because
    /// together they may hold the last copy.
    ///
    /// The exception is a long hang while no peer serves. Otherwise a single member, or a hung majority,
    /// would never be restarted.
    fn liveness(&self, now: Duration) -> Result<(), String> {
        let Some(found) = self.recent_diagnosis(now) else { return Ok(()) };
        let fail_if_unresponsive = |context: &str| {
            self.reads.why_unresponsive().map_or(Ok(()), |why| Err(format!("{why}, {context}")))
        };

        let is_long_hang = self.hung_since.is_some_and(|since| now >= since + HUNG_WITHOUT_QUORUM_AFTER);
        if is_long_hang && found.peers_serving == 0 && !self.data_deleted {
            fail_if_unresponsive("and no other member serves")
        } else if !has_quorum(found.peers_serving, found.voters) {
            Ok(())
        } else if self.data_deleted && !found.peer_is_replaced_first {
            Err("its data directory was deleted".to_owned())
        } else if found.receiving_data || self.blocked_by(now).is_some() {
            Ok(())
        } else {
            fail_if_unresponsive("while its peers have quorum")
        }
    }
}
