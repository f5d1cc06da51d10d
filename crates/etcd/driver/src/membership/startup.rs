//! The loop that runs before each start of etcd: observe the volume, the cluster record and the
//! peers, ask the planner for the next step, and carry it out.

use std::time::Duration;

use base_status::{Problem, Reason};
use base_telemetry::error_chain;
use base_wait::{Backoff, Pace, Progress, WaitLog};
use etcd_api::{LockAttempt, MemberClient, MemberStatus, RejoinLock};
use etcd_planner::{
    Data, Identity, LostMajority, Observation, PeerVolume, QuarantineReason, Record, RecordEntry, Step,
    lost_majority, needs_disk_space, next_step,
};
use supervisor_runtime::lifecycle::PrepareError;

use super::command_line::Start;
use super::downgrade;
use super::repair;
use crate::cluster::{KnownMember, Lookup};
use crate::denial;
use crate::error::StepError;
use crate::member::{Member, RECORD_TIMEOUT, initial_members, unix_time};
use crate::record::{ClusterRecord, Creation, MemberEntry};
use crate::recovery::{self, Advance, Recovery};
use crate::status_line::ProblemGuard;
use crate::volume::{ABANDONED, MIB, VolumeFiles};

/// Timeout for reading the cluster record if the volume has data. A member with data reads the
/// record only to detect that it was deleted or that a recovery abandoned the cluster. A serving
/// peer reveals that too, so the member does not wait long.
const RECORD_TIMEOUT_WITH_DATA: Duration = Duration::from_secs(1);

/// The result of one iteration.
enum Outcome {
    Start(Start),
    /// A step was carried out. Plan again at once.
    Progress,
    Wait {
        waiting_for: String,
        detail: String,
    },
    /// There is no data to restore, for this reason.
    AwaitRestore(String),
    /// A wait that only an operator can end. The problem is a fault at once.
    Blocked {
        waiting_for: String,
        detail: String,
        problem: Problem,
    },
    /// A wait that may end by itself. The problem is a fault only if it lasts
    /// ([`ProblemGuard::failure`]).
    Failing {
        waiting_for: String,
        detail: String,
        problem: Problem,
    },
    Fail(PrepareError),
}

/// Carries out the planner's steps until it decides to start etcd.
pub(crate) async fn plan_start(
    member: &Member,
    recovery: &Recovery,
    progress: &dyn Progress,
) -> Result<Start, PrepareError> {
    let mut waiter = Waiter::new(progress);
    let join_problem = ProblemGuard::new(&member.status, "join");
    loop {
        let outcome = match Box::pin(iterate(member, recovery)).await {
            Err(error) if error.is_denied() => Ok(Outcome::Blocked {
                waiting_for: "etcd's permission to join".to_owned(),
                detail: error_chain(&error),
                problem: denial::permission_denied(),
            }),
            outcome => outcome,
        };

        member.status.signal(|it| it.awaits_restore = matches!(outcome, Ok(Outcome::AwaitRestore(_))));
        match &outcome {
            Ok(Outcome::Blocked { problem, .. }) => join_problem.set(Some(problem.clone())),
            Ok(Outcome::Failing { problem, .. }) => join_problem.failure(Some(problem.clone())),
            _ => join_problem.set(None),
        }

        match outcome {
            Ok(Outcome::Start(start)) => return Ok(start),
            Ok(Outcome::Progress) => waiter = Waiter::new(progress),
            Ok(
                Outcome::Wait { waiting_for, detail }
                | Outcome::Blocked { waiting_for, detail, .. }
                | Outcome::Failing { waiting_for, detail, .. },
            ) => {
                waiter.wait(waiting_for, detail).await;
            }
            Ok(Outcome::AwaitRestore(why)) => waiter.wait("a restore".to_owned(), why).await,
            Ok(Outcome::Fail(error)) => return Err(error),
            Err(error) => waiter.wait(error.waiting_for().to_owned(), error_chain(&error)).await,
        }
    }
}

/// Plans and carries out one step:
///
/// 1. Read the desired members, and continue any recovery, which may replace the data.
/// 2. Plan from the volume and the record. Query the peers only if the planner asks for them.
/// 3. Override the step if the quota is too low for the data, a restore is due, a downgrade blocks
///    a join, or disk space is short.
/// 4. Return the start to the caller, or execute any other step.
async fn iterate(member: &Member, recovery: &Recovery) -> Result<Outcome, StepError> {
    // If this fails, etcd runs into the same problem and reports it.
    let _removed = member.volume.blocking(VolumeFiles::clean_up_after_crash).await;
    if let Some(wait) = refresh_members(member).await? {
        return Ok(wait);
    }

    member.quota.set(Box::pin(crate::quota_limit::for_start(member)).await);

    match Box::pin(recovery::advance(member, recovery)).await? {
        Advance::Idle => {}
        Advance::Completed(step) => {
            tracing::info!(?step, "completed recovery step");
            return Ok(Outcome::Progress);
        }
        Advance::Wait(detail) => {
            let waiting_for = "a readable cluster record, to check whether a recovery took place".to_owned();
            return Ok(Outcome::Wait { waiting_for, detail });
        }
    }

    let mut observation = observe(member).await?;
    let mut step = next_step(&observation);
    // Data that no supervisor has started yet may come from an etcd with a higher quota.
    if observation.volume.is_taken_over() {
        let database = member.volume.blocking(VolumeFiles::database_bytes).await?;
        if let Some(rejected) = check_quota(member, database) {
            return Ok(rejected);
        }
    }

    if step == Step::RewriteRecord {
        let error = match Box::pin(execute(member, step, &observation)).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error_chain(&error),
        };
        // A member with data does not wait for the record. The reconciler recreates it later.
        tracing::warn!(error, "the cluster record is missing and cannot be recreated; continuing without it");
        observation.record = Record::Unreadable(error);
        step = next_step(&observation);
    }

    if step == Step::QueryPeers {
        observation.live = Some(member.peers.live_view().await);
        observation.has_duplicate = Box::pin(detect_duplicate(member, &observation)).await;
        step = next_step(&observation);
    }

    // A new record would bootstrap an empty cluster, which must not happen while a restore is due.
    if step == Step::CreateRecord && member.config.restore.required {
        return Ok(match Box::pin(recovery::restore_staged(member, recovery)).await? {
            Some(obstacle) => Outcome::AwaitRestore(obstacle),
            None => Outcome::Progress,
        });
    }
    if step == Step::CreateRecord
        && let Some(detail) = recovery::unfinished_restore(recovery)
    {
        return Ok(Outcome::AwaitRestore(detail));
    }

    if let Some(wait) = Box::pin(make_room_or_wait(member, &step, &observation)).await? {
        return Ok(wait);
    }

    if let Some(start) = Start::for_step(member, &step)? {
        prepare_start(member, &step, &start).await?;
        return Ok(Outcome::Start(start));
    }
    Box::pin(execute(member, step, &observation)).await
}

/// Deletes quarantined data if `step` needs the room. Returns a wait if space is still short, or if
/// `step` is a join that cannot succeed. Before a wait, it releases the rejoin lock.
async fn make_room_or_wait(
    member: &Member,
    step: &Step,
    observation: &Observation,
) -> Result<Option<Outcome>, StepError> {
    let joins = matches!(step, Step::TakeRejoinLock | Step::AddSelfAsLearner);

    // The space for a copy of the leader's database is checked in advance. A learner that cannot store
    // the copy does not exit, but discards one transfer after another.
    let needs_copy = joins || (*step == Step::StartExisting && observation.awaits_database());
    let peers = if needs_copy { member.peers.etcd_statuses().await } else { Vec::new() };
    // Zero if no copy is needed, or if no peer responds.
    let copy_bytes = peers.iter().map(|status| status.database_bytes).max().unwrap_or_default();

    if joins {
        if let Some(blocked) = check_join(member, &peers, copy_bytes) {
            if observation.rejoin_lock.is_some() {
                Box::pin(release_rejoin_lock(member)).await?;
            }
            return Ok(Some(blocked));
        }

        // The copy that this member is about to receive must fit next to the quarantined data.
        member.volume.blocking(move |volume| volume.reclaim_space(copy_bytes)).await?;
    }

    if !needs_disk_space(step, observation.volume.data, observation.crashes.count > 0) {
        return Ok(None);
    }
    let shortage =
        member.volume.blocking(move |volume| volume.reclaim_and_report_shortage(copy_bytes)).await?;
    let Some(detail) = shortage else { return Ok(None) };

    if observation.rejoin_lock.is_some() {
        // Other members may be waiting for the lock. If the release fails, the lock expires.
        let _released = Box::pin(release_rejoin_lock(member)).await;
    }
    Ok(Some(Outcome::Wait { waiting_for: "space on the data volume".to_owned(), detail }))
}

/// Does what must immediately precede the `start` that `step` stands for.
async fn prepare_start(member: &Member, step: &Step, start: &Start) -> Result<(), StepError> {
    if matches!(step, Step::StartJoining(_)) {
        // An identity without data means that the learner's entry was never used, and may be reused.
        // This start uses the entry. If the data is lost afterwards, reusing the entry would make raft
        // rely on a missing log.
        member.volume.blocking(VolumeFiles::remove_identity).await?;
    }
    tokio::time::sleep(start.delay(&member.name)).await;

    let how = match step {
        Step::StartNew => "as a member of a new cluster",
        Step::StartJoining(_) => "as a learner without data",
        _ => "with its data",
    };
    tracing::info!("starting etcd {how}");
    Ok(())
}

/// Returns what keeps this member from joining `peers`, whose database has `database` bytes.
fn check_join(member: &Member, peers: &[MemberStatus], database: u64) -> Option<Outcome> {
    if let Some(problem) = downgrade::blocks_join(&member.name, peers) {
        let waiting_for = "the end of the downgrade".to_owned();
        return Some(Outcome::Blocked { waiting_for, detail: problem.message.clone(), problem });
    }

    // Only a quota below that of all peers is checked. With the same quota, this member is no fuller
    // than they are, and they may need it to free space.
    let quota = member.quota.get();
    let has_lower_quota = peers.iter().all(|peer| peer.quota_bytes.is_none_or(|theirs| quota < theirs));
    if has_lower_quota { check_quota(member, database) } else { None }
}

/// Rejects a quota below the `database`, which is in bytes. The member's first write would raise an alarm,
/// which stops the writes of all members.
fn check_quota(member: &Member, database: u64) -> Option<Outcome> {
    let quota = member.quota.get();
    if quota > database {
        return None;
    }

    let quota_mib = quota / MIB;
    let database_mib = database.div_ceil(MIB);
    let message = format!(
        "etcd.quota is {quota_mib}Mi, but the existing database has {database_mib}Mi, so this member \
         would stop all writes"
    );
    let remedy = format!(
        "set etcd.quota above {database_mib}Mi, and to at least the other members' quota, which is 2Gi by \
         etcd's default; then delete this Pod"
    );
    Some(Outcome::Blocked {
        waiting_for: "a higher etcd.quota".to_owned(),
        detail: message.clone(),
        problem: Problem::new(Reason::ChangeRejected, message, remedy),
    })
}

/// Reads the desired members, and returns an outcome if the member must wait for them. A member
/// with data falls back to the list on its volume.
async fn refresh_members(member: &Member) -> Result<Option<Outcome>, StepError> {
    let Member { desired, volume, .. } = member;
    let Some(set) = desired.set() else { return Ok(None) };
    let has_data = volume.blocking(VolumeFiles::has_data).await?;

    let lookup = if has_data { desired.refresh().await } else { desired.refresh_patiently(set).await };
    let detail = match lookup {
        Lookup::Included => {
            let known = desired.known();
            volume.blocking(move |volume| volume.write_members(&known)).await?;
            if !has_data {
                // Surplus members may hold the only copy of the data. This adds them to the peers
                // that are queried before a bootstrap or a rejoin.
                desired.refresh_surplus().await.map_err(StepError::Management)?;
            }
            return Ok(None);
        }
        Lookup::Excluded(detail) => {
            let waiting_for = format!("{} to include {}", desired.source(), member.name);
            return Ok(Some(Outcome::Wait { waiting_for, detail }));
        }
        Lookup::NoMembers(detail) | Lookup::Unknown(detail) => detail,
    };

    let waiting_for = format!("the replica count of {}", desired.source());
    if has_data && let Some(known) = volume.blocking(VolumeFiles::members).await? {
        tracing::info!(
            source = desired.source(),
            reason = detail,
            "starting with the last known member list"
        );
        desired.replace(known);
        return Ok(None);
    }
    Ok(Some(Outcome::Wait { waiting_for, detail }))
}

/// Reads the volume and the cluster record, and publishes whether the volume has data.
async fn observe(member: &Member) -> Result<Observation, StepError> {
    let volume = member.volume.blocking(VolumeFiles::read).await?;
    let has_data = volume.data == Data::Present;
    member.peer_status.update(|status| status.has_data = Some(has_data));

    let timeout = if has_data { RECORD_TIMEOUT_WITH_DATA } else { RECORD_TIMEOUT };
    let record = match tokio::time::timeout(timeout, member.record.read()).await {
        Ok(Ok(None)) => Record::Absent,
        Ok(Ok(Some(record))) => {
            member.last_record.replace(Some(record.clone()));
            record_view(record, &member.name)
        }
        Ok(Err(error)) => Record::Unreadable(error_chain(&error)),
        Err(_elapsed) => {
            Record::Unreadable(format!("cannot read {} within {timeout:?}", member.record.origin()))
        }
    };

    // `iterate` fills in `live` and `has_duplicate` if the planner asks for the peers.
    Ok(Observation {
        me: member.name.clone(),
        desired: member.desired.known().iter().map(KnownMember::desired).collect(),
        volume,
        record,
        live: None,
        rejoin_lock: member.rejoin_lock.borrow().as_ref().and_then(RejoinLock::held_in),
        crashes: member.crashes().at(unix_time()),
        has_duplicate: false,
    })
}

/// Finds out whether another process runs as this member, and remembers the result for the next
/// iteration (`docs/design/etcd.md#duplicates`).
async fn detect_duplicate(member: &Member, observation: &Observation) -> bool {
    // A duplicate does harm by replacing the original's entry in the member list. Only a member that
    // has no data and finds a quorum would do that.
    let has_quorum = observation.live.as_ref().is_some_and(|live| live.quorum.is_some());
    if observation.volume.data == Data::Present || !has_quorum {
        return false;
    }

    let owner = member.peers.name_owner(observation.own_entry(), &member.status.summary()).await;
    let has_duplicate = owner.shows_duplicate(member.has_duplicate.get());
    member.has_duplicate.set(has_duplicate);
    has_duplicate
}

fn wait_for_duplicate(member: &Member) -> Outcome {
    let name = &member.name;
    let message = format!("another process runs as the member {name}, so this Pod does not join");
    let remedy = "if this Pod is a copy of another release, change the addresses in peers.etcd to the copy's \
                  own; if the other process is an old Pod of this member, stop it, and then delete this Pod";
    Outcome::Blocked {
        waiting_for: format!("an address that no other {name} uses"),
        detail: message.clone(),
        problem: Problem::new(Reason::EtcdJoinBlocked, message, remedy),
    }
}

/// The record as the planner of the member `me` sees it.
fn record_view(mut record: ClusterRecord, me: &str) -> Record {
    let mine = record.members.remove(me);
    Record::Present {
        initial_members: record
            .initial_members
            .into_iter()
            .map(|member| (member.name, member.peer_url))
            .collect(),
        mine: mine.map(|entry| RecordEntry { volume_id: entry.volume_id, started: entry.started }),
        cluster: record.cluster_id.and_then(|id| id.parse().ok()),
        abandoned: record.abandoned.iter().filter_map(|id| id.parse().ok()).collect(),
    }
}

/// Carries out a step that does not start etcd.
async fn execute(member: &Member, step: Step, observation: &Observation) -> Result<Outcome, StepError> {
    let volume_id = &observation.volume.id;
    match step {
        Step::Wait { waiting_for, detail } => return Ok(classify_wait(waiting_for, detail, observation)),
        Step::WaitForDuplicate => return Ok(wait_for_duplicate(member)),
        Step::Fail { problem, remedy } => {
            return Ok(Outcome::Fail(PrepareError { what: problem, remedy, source: None }));
        }
        Step::PrepareVolume => member.volume.blocking(VolumeFiles::prepare).await?,
        Step::WriteVolumeId => member.volume.blocking(VolumeFiles::write_id).await?,
        Step::ClearLeftovers => member.volume.blocking(VolumeFiles::clear_leftovers).await?,
        Step::QuarantineData(reason) => quarantine(member, reason).await?,
        Step::CreateRecord => {
            create_record(member, &ClusterRecord::for_bootstrap(initial_members(&member.desired.known())))
                .await?;
        }
        Step::RewriteRecord => {
            create_record(member, &member.replacement_record(volume_id.as_deref())).await?;
        }
        Step::WriteRecordEntry => {
            let entry = MemberEntry { volume_id: volume_id.clone(), started: false };
            let add_entry = |record: &mut ClusterRecord| {
                // An existing entry is kept, because it may show that the member has already started.
                record.members.entry(member.name.clone()).or_insert_with(|| entry.clone());
            };
            member.record.change(add_entry).await?;
        }
        Step::TakeRejoinLock => Box::pin(acquire_rejoin_lock(member)).await?,
        Step::ReleaseRejoinLock => release_rejoin_lock(member).await?,
        Step::RemoveSelf(id) => {
            serving_client(member).await?.remove(id).await?;
            tracing::warn!(
                member = %id,
                "removed this member from the cluster, so that it can rejoin with new data"
            );
        }
        Step::AddSelfAsLearner => add_as_learner(member).await?,
        // `iterate` handles these.
        Step::QueryPeers | Step::StartNew | Step::StartExisting | Step::StartJoining(_) => {}
    }

    tracing::debug!(?step, "completed startup step");
    Ok(Outcome::Progress)
}

/// Adds a problem to the wait if the cluster has lost too much data to repair itself.
fn classify_wait(waiting_for: String, detail: String, observation: &Observation) -> Outcome {
    if has_lost_all_data(observation) {
        let remedy = "run `pilothouse restore --identity FILE`; without a continuous backup, follow \
                      docs/repair-etcd.md#other-sources-of-data";
        let problem = Problem::new(Reason::EtcdDataLost, "no etcd member has data", remedy);
        return Outcome::Blocked { waiting_for, detail, problem };
    }

    let Some(LostMajority { members, command }) = lost_majority(observation) else {
        return Outcome::Wait { waiting_for, detail };
    };
    let message = format!("etcd has no quorum, because these members have no data: {}", members.join(", "));
    let remedy = format!(
        "bring the volumes back; if the data is permanently lost, run {command}; it changes nothing without \
         --yes, and docs/repair-etcd.md#recover-from-quorum-loss has the steps"
    );
    Outcome::Failing { waiting_for, detail, problem: Problem::new(Reason::EtcdDataLost, message, remedy) }
}

/// Whether a cluster has existed, and all members are known to be empty now.
fn has_lost_all_data(observation: &Observation) -> bool {
    let Some(live) = &observation.live else { return false };
    let cluster_existed = matches!(observation.record, Record::Present { cluster: Some(_), .. });
    let peers_are_empty =
        live.peers.iter().all(|peer| peer.report == PeerVolume::Empty && !peer.etcd_answers);
    cluster_existed && observation.volume.data != Data::Present && peers_are_empty
}

async fn create_record(member: &Member, record: &ClusterRecord) -> Result<(), StepError> {
    let created = member.record.create(record).await? == Creation::Created;
    tracing::info!(record = member.record.origin(), created, "the cluster record exists");
    Ok(())
}

async fn quarantine(member: &Member, reason: QuarantineReason) -> Result<(), StepError> {
    let label = match reason {
        QuarantineReason::Removed => "removed",
        QuarantineReason::Corrupt => "corrupt",
        QuarantineReason::Abandoned => ABANDONED,
    };
    let directory = member.volume.blocking(move |volume| volume.quarantine(label, unix_time())).await?;
    if reason == QuarantineReason::Corrupt {
        repair::record(member).await;
    }

    let directory = directory.display();
    if reason == QuarantineReason::Abandoned {
        tracing::info!(
            %directory,
            "quarantined the data of the old cluster; this member will join the new one"
        );
    } else {
        tracing::warn!(
            reason = label,
            %directory,
            "quarantined the data directory; this member will rejoin the cluster"
        );
    }

    member.save_crashes(member.crashes().after_quarantine(reason == QuarantineReason::Corrupt)).await;
    Ok(())
}

async fn acquire_rejoin_lock(member: &Member) -> Result<(), StepError> {
    let endpoints = member.peers.serving_urls().await;
    if endpoints.is_empty() {
        return Err(StepError::NoQuorum);
    }

    let client = MemberClient::balanced(&endpoints, member.peers.tls()).await?;
    match Box::pin(RejoinLock::try_acquire(client, &member.name)).await.map_err(StepError::Lock)? {
        LockAttempt::Acquired(lock) => {
            member.rejoin_lock.replace(Some(lock));
            Ok(())
        }
        LockAttempt::HeldBy(holder) => Err(StepError::LockHeld(holder)),
    }
}

async fn release_rejoin_lock(member: &Member) -> Result<(), StepError> {
    let client = serving_client(member).await?;
    if let Some(lock) = member.rejoin_lock.take() {
        lock.release(&client).await?;
    }
    Ok(())
}

async fn add_as_learner(member: &Member) -> Result<(), StepError> {
    let (cluster, id) = serving_client(member).await?.add_learner(&member.desired.me().peer_url).await?;
    tracing::info!(member = %id, %cluster, "added this member to the cluster as a learner");
    let identity = Identity { name: member.name.clone(), cluster, member: id };
    Ok(member.volume.blocking(move |volume| volume.write_identity(&identity)).await?)
}

async fn serving_client(member: &Member) -> Result<MemberClient, StepError> {
    member.peers.serving_client().await.ok_or(StepError::NoQuorum)
}

/// Paces and reports a wait whose reason can change with each iteration.
struct Waiter<'a> {
    progress: &'a dyn Progress,
    backoff: Backoff,
    log: WaitLog,
    reported: Option<WaitReason>,
}

#[derive(PartialEq, Eq)]
struct WaitReason {
    waiting_for: String,
    detail: String,
}

impl<'a> Waiter<'a> {
    fn new(progress: &'a dyn Progress) -> Self {
        // Poll eagerly: bootstrapping needs all members, and the whole control plane waits for it.
        Self { progress, backoff: Pace::EAGER.backoff(), log: WaitLog::begin(Pace::EAGER), reported: None }
    }

    async fn wait(&mut self, waiting_for: String, detail: String) {
        self.log.not_yet(&waiting_for, &detail);
        let reason = WaitReason { waiting_for, detail };
        if self.reported.as_ref() != Some(&reason) {
            self.progress.waiting(&reason.waiting_for, Some(&reason.detail));
            self.reported = Some(reason);
        }
        tokio::time::sleep(self.backoff.next_delay()).await;
    }
}
