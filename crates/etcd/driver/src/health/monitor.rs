//! The background task that gathers what liveness depends on apart from the probes: whether the
//! data still exists, why etcd is unresponsive, and whether the peers have a quorum without it. It also
//! recreates deleted directories, and restarts a member that was removed while it joined.

use std::rc::Rc;
use std::time::Duration;

use base_names::timings::health::PROBE_INTERVAL;
use etcd_planner::health::{Diagnosis, Files, Observation};
use supervisor_runtime::RestartRequester;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::replicas::too_few_replicas;
use crate::child::Child;
use crate::cluster::{REQUEST_TIMEOUT, count_voters};
use crate::member::Member;
use crate::volume::{VolumeError, VolumeFiles};

const INTERVAL: Duration = Duration::from_secs(1);
/// Used until the member has served, because peers may be waiting to learn whether it has data.
const FAST_INTERVAL: Duration = Duration::from_millis(200);
/// The time before and between checks for too few replicas. A member that only waits for its peers to
/// start serves sooner. Each check costs a TLS handshake.
const CHECK_REPLICAS_AFTER: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(crate) async fn monitor(member: Rc<Member>, child: Rc<Child>, restarts: RestartRequester) {
    let mut monitor = Monitor {
        member: &member,
        child: &child,
        restarts,
        replicas_checked: Instant::now(),
        volume_check: None,
        last_diagnosis: None,
    };
    loop {
        if let Some(reading) = monitor.read_volume().await {
            monitor.act_on_volume(reading).await;
        }
        monitor.diagnose_and_supervise_join().await;

        let interval = if child.has_served() { INTERVAL } else { FAST_INTERVAL };
        child.pause(member.status.next_check(interval)).await;
    }
}

struct Monitor<'a> {
    member: &'a Member,
    child: &'a Child,
    restarts: RestartRequester,
    replicas_checked: Instant,
    /// The check that is still running. It can outlast a round.
    volume_check: Option<VolumeCheck>,
    last_diagnosis: Option<Instant>,
}

/// How the join of this member stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum JoinState {
    /// etcd is alive and still a learner.
    ReceivingData,
    /// The leader removed this learner because it stalled. etcd learns of its removal when it
    /// connects to a peer, but a learner without the leader's data knows no peers.
    Removed,
    /// The member has served, votes or does not respond, or its role is unknown.
    Other,
}

/// A check of the volume, which takes as long as the disk hangs.
struct VolumeCheck {
    /// Whether the member served when the check began. If not, it may not have had data yet.
    served: bool,
    result: JoinHandle<Result<VolumeState, VolumeError>>,
}

/// The result of a [`VolumeCheck`].
struct VolumeReading {
    served: bool,
    /// `None` if the volume cannot be read.
    state: Option<VolumeState>,
}

struct VolumeState {
    has_data: bool,
    free_bytes: Option<u64>,
    received_bytes: u64,
    defrag_file_modified: Option<Duration>,
    database_inode: Option<u64>,
    has_recovery_files: bool,
}

impl VolumeState {
    /// Reads the volume. A member that `serves` is neither receiving nor defragmenting its database,
    /// so those files are skipped.
    fn read(volume: &VolumeFiles, serves: bool) -> Result<Self, VolumeError> {
        Ok(Self {
            has_data: volume.has_data()?,
            free_bytes: volume.free_bytes(),
            received_bytes: if serves { 0 } else { volume.received_bytes() },
            defrag_file_modified: if serves { None } else { volume.defrag_file_modified() },
            database_inode: volume.database_inode(),
            has_recovery_files: volume.has_recovery_files()?,
        })
    }
}

impl Monitor<'_> {
    /// Reads the volume. That reveals a deleted data directory, which etcd does not notice, because it
    /// runs on its open files. Returns `None` while the disk hangs.
    async fn read_volume(&mut self) -> Option<VolumeReading> {
        let Self { member, child, .. } = *self;
        let check = self.volume_check.get_or_insert_with(|| {
            let volume = member.volume.clone();
            let served = child.serves();
            let result = tokio::task::spawn_blocking(move || VolumeState::read(&volume, served));
            VolumeCheck { served, result }
        });

        // A hung disk must not block the diagnosis, because killing etcd is the only way out.
        let result = timeout(INTERVAL, &mut check.result).await.ok()?;
        let served = check.served;
        self.volume_check = None;
        Some(VolumeReading { served, state: result.ok().and_then(Result::ok) })
    }

    /// Publishes the volume's state, wakes the recovery task for a request, and recreates the directories
    /// of deleted data.
    async fn act_on_volume(&self, reading: VolumeReading) {
        let Self { member, child, .. } = *self;
        let VolumeReading { served, state } = reading;

        // An unreadable volume may hold a recovery request, so the recovery task checks for itself.
        let Some(volume) = state else { return child.recovery_due.notify_one() };
        if volume.has_recovery_files {
            child.recovery_due.notify_one();
        }

        let deletion_was_known = child.health().data_deleted();
        let VolumeState { has_data, defrag_file_modified, database_inode, .. } = volume;
        child.observe(Observation::Files(Files { served, has_data, defrag_file_modified, database_inode }));
        member.peer_status.update(|status| {
            status.disk_free_bytes = volume.free_bytes;
            status.received_bytes = (!child.has_served()).then_some(volume.received_bytes);
            if child.health().had_data() {
                status.has_data = Some(true);
            }
        });

        if has_data || !child.health().data_deleted() {
            return;
        }

        if deletion_was_known {
            // Keep etcd running: it may hold the last copy, or a vote that is needed to replace
            // other members. This waits for the second check, because the deletion may still be
            // running and would fail on directories that reappear. On failure, etcd only exits
            // sooner.
            let _recreated = member.volume.blocking(VolumeFiles::recreate_directories).await;
            return;
        }
        member.peer_status.update(|status| status.data_deleted = true);
    }

    /// Queries the peers and etcd, but only while the member does not serve or has lost its data.
    /// Publishes the diagnosis, and requests a restart if the cluster has removed the joining member.
    async fn diagnose_and_supervise_join(&mut self) {
        let Self { member, child, .. } = *self;
        if !child.health().needs_diagnosis() {
            return self.publish_defragmenting(false);
        }
        if self.last_diagnosis.is_some_and(|at| at.elapsed() < PROBE_INTERVAL) {
            return;
        }
        self.last_diagnosis = Some(Instant::now());

        let pid = member.status.document().pid;
        let is_busy = pid.is_some_and(base_process::is_runnable);
        let needs_metrics = child.health().needs_metrics(is_busy, child.now());
        let voters = count_voters(&child.members.borrow()).max(member.desired.known().len());
        let (peers, reports_defragmentation, join, peer_is_replaced_first) = tokio::join!(
            member.peers.diagnosis(voters),
            async { if needs_metrics { Some(member.etcd.is_defragmenting().await) } else { None } },
            self.supervise_join(),
            self.peer_is_replaced_first()
        );
        child.observe(Observation::Diagnosis(Diagnosis {
            peer_is_replaced_first,
            reports_defragmentation,
            receiving_data: join == JoinState::ReceivingData,
            cpu_time: pid.and_then(base_process::cpu_time),
            ..peers
        }));

        // Corrects a published leader signal. The membership task normally does that, but it may get
        // no status from etcd, or be blocked by the disk.
        member.status.signal(|it| it.leader = it.leader.map(|_| child.leads()));
        self.publish_defragmenting(child.is_defragmenting());

        if self.replicas_checked.elapsed() >= CHECK_REPLICAS_AFTER && !is_busy && !child.may_be_voting() {
            self.replicas_checked = Instant::now();
            child.observe(Observation::TooFewReplicas(Box::pin(self.check_replicas()).await));
        }
    }

    fn publish_defragmenting(&self, defragmenting: bool) {
        self.member.peer_status.update(|status| {
            if defragmenting && !status.defragmenting {
                tracing::info!("this member is defragmenting its database");
            }
            status.defragmenting = defragmenting;
        });
    }

    /// Returns the state of the join, and requests a restart if the cluster has removed this member.
    async fn supervise_join(&self) -> JoinState {
        let state = Box::pin(self.join_state()).await;
        if state == JoinState::Removed {
            self.child.removed.set(true);
            self.restarts.request("the cluster has removed this member, which must join again");
            // Other members are waiting for the lock.
            drop(self.member.rejoin_lock.take());
        }
        state
    }

    /// Asks etcd and the peers how this member's join stands.
    ///
    /// etcd responds on its peer port from the start. It responds to clients only
    /// once it has all of the leader's data, which can take longer than any other start. The role
    /// is read from the peers, because etcd's own list shows it as a voter until then.
    async fn join_state(&self) -> JoinState {
        let member = self.member;
        if self.child.has_served() {
            return JoinState::Other;
        }

        let peers_quorum = async { member.peers.serving_client().await?.quorum(REQUEST_TIMEOUT).await.ok() };
        let (stored_list, quorum) = tokio::join!(member.etcd.stored_member_list(), peers_quorum);
        let is_alive = stored_list.is_some();

        // Without a quorum, the member's role is unknown.
        let Some(quorum) = quorum else { return JoinState::Other };
        let Some(me) = quorum.members.iter().find(|listed| member.desired.me().is(listed)) else {
            return JoinState::Removed;
        };

        if is_alive && me.learner { JoinState::ReceivingData } else { JoinState::Other }
    }

    /// Returns instructions if the StatefulSet has too few replicas for a quorum. Returns `None` if
    /// it has enough, or if that cannot be determined.
    async fn check_replicas(&self) -> Option<String> {
        let desired = &self.member.desired;
        let set = desired.set()?;
        let listed = self.member.etcd.stored_member_list().await?;
        let shortage = || too_few_replicas(&set.describe(), &desired.known(), &listed);

        // Without a shortage, the request to the management cluster is spared.
        let _suspected = shortage()?;
        // The operator may have scaled up since etcd was started.
        desired.refresh().await;
        shortage()
    }

    /// Whether this member and a peer with a lower name have both lost their data directories.
    ///
    /// The lowest name is replaced first. An order is needed because all supervisors notice in the
    /// same second, and each sees the others serve.
    async fn peer_is_replaced_first(&self) -> bool {
        if !self.child.health().data_deleted() {
            return false;
        }
        let peers = self.member.peers.supervisor_statuses().await;
        peers.iter().any(|(name, status)| status.data_deleted && *name < self.member.name)
    }
}
