//! The member's part of `pilothouse restore`: builds a data directory while the cluster serves, and then
//! switches to it (`docs/design/backup.md#restore-in-place`).
//!
//! The switch is the commit of a recovery, so the recovery's steps install the data, also after a crash.

use std::cell::RefCell;
use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use base_telemetry::error_chain;
use etcd_api::in_place::{CHUNK_BYTES, COMMIT_TIMEOUT, MemberState, Request, Transfer};
use etcd_api::staging::Change;
use etcd_api::{ChangeReader, EtcdError, MemberClient};
use etcd_planner::recovery::Phase;
use etcd_planner::{Data, Volume};
use supervisor_runtime::channel::{self, Channel, ChannelError};
use tokio::net::UnixListener;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::DEFAULT_BUMP_REVISION;
use super::builder::{BuildError, Builder, Input, RESERVED_BYTES, Source, next_batch};
use super::files::{Checkpoint, Origin};
use super::namespace::{Databases, NamespaceError};
use super::requests::save_checkpoint;
use super::state::Recovery;
use super::steps::switch_record;
use super::view::version_mismatch;
use crate::child::Child;
use crate::cluster::{REQUEST_TIMEOUT, count_voters};
use crate::error::StepError;
use crate::member::Member;
use crate::record::{ClusterRecord, RecordError, random_identifier};
use crate::volume::{LOG_SEGMENT_BYTES, MIB, VolumeError, VolumeFiles, io_error, remove_directory};

/// Longer than the command takes to stop the API servers and to store the last write.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);
/// The time to stop etcd and to rename its data directory.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The start of the range of all keys that begin with a slash, which covers any `--etcd-prefix`.
const OBJECTS_START: &str = "/";
/// The exclusive end of that range. It is the character after the slash.
const OBJECTS_END: &str = "0";

#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Step(#[from] StepError),
    #[error(transparent)]
    Build(#[from] BuildError),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error(transparent)]
    Namespace(#[from] NamespaceError),
    #[error("{0}; choose another time, or change etcd.version first")]
    Version(String),
    #[error(
        "the volume has {} MiB free, but the restore needs {} MiB; expand the volume, or try \
         --yes, which first deletes old quarantined data",
        free / MIB,
        needed / MIB
    )]
    Space { free: u64, needed: u64 },
    #[error("the member is still starting or recovering; `pilothouse status` shows why")]
    Unfinished,
    #[error("etcd has lost or regained its quorum, or was recovered meanwhile; run the command again")]
    Changed,
    #[error(
        "the volume or the cluster record did not respond within {COMMIT_TIMEOUT:?}; run the command again"
    )]
    Slow,
}

/// Serves `pilothouse restore`. `child` follows the current etcd process.
pub(crate) async fn serve(
    listener: UnixListener,
    member: Rc<Member>,
    child: Rc<RefCell<Rc<Child>>>,
    recovery: Rc<Recovery>,
) -> ! {
    let session = Session { member: &member, child: &child, recovery: &recovery };
    session.clean_up().await;
    channel::serve(&listener, IDLE_TIMEOUT, async |channel| {
        let _activity = recovery.activity();
        let result = Box::pin(session.run(channel)).await;
        session.clean_up().await;
        result
    })
    .await
}

struct Session<'a> {
    member: &'a Member,
    child: &'a RefCell<Rc<Child>>,
    recovery: &'a Recovery,
}

impl Session<'_> {
    /// Serves one restore: reports the state, receives the snapshot, builds the new data, and
    /// commits.
    async fn run(&self, channel: &mut Channel) -> Result<(), SessionError> {
        let member = self.member;
        let record = member.record.read().await?;
        let state = timeout(SWITCH_TIMEOUT, self.wait_for_state(record.as_ref()))
            .await
            .map_err(|_| SessionError::Unfinished)??;
        channel.send(&state, &[]).await?;

        let (Request::Begin { transfer, may_reclaim }, _) = channel.receive().await? else {
            return unexpected();
        };
        tracing::info!(bytes = transfer.snapshot_bytes, "preparing a restore in place");
        self.receive_snapshot(channel, &transfer, may_reclaim).await?;

        // The new cluster must start above every revision that a client may have seen.
        let current = Box::pin(self.serving_client()).await;
        let recorded_revision = record.and_then(|record| record.first_revision).unwrap_or(0);
        let mut highest_revision = transfer.summary.highest_revision.max(recorded_revision);
        if let Some(current) = &current {
            highest_revision = highest_revision.max(current.status(REQUEST_TIMEOUT).await?.revision);
        }

        let token = random_identifier();
        let input = Input {
            source: Source::InPlace,
            database: member.volume.received_snapshot(),
            directory: member.volume.restored_data(),
            token: &token,
            revision: transfer.summary.revision,
            highest_revision,
            bump_revision: DEFAULT_BUMP_REVISION,
        };
        let builder = Box::pin(Builder::start(member, self.recovery, input)).await?;
        acknowledge(channel).await?;

        Box::pin(self.serve_data(channel, builder.client(), current, may_reclaim)).await?;
        let first_revision = Box::pin(builder.finish()).await?;
        acknowledge(channel).await?;

        let (Request::Commit { id, may_serve }, _) = channel.receive().await? else { return unexpected() };
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        // The command found etcd down, and has not stored its last writes in the backup. If etcd
        // serves after all, the switch could lose writes.
        if !may_serve && Box::pin(self.serving_client()).await.is_some() {
            return Err(SessionError::Changed);
        }

        let checkpoint = Checkpoint {
            origin: Origin::InPlace { id },
            phase: Phase::Built,
            token,
            previous: state.recovery,
            first_revision,
        };
        Box::pin(self.commit(checkpoint, deadline)).await?;
        Ok(acknowledge(channel).await?)
    }

    /// Describes this member for the command, once it knows its peers and has caught up with
    /// `record`.
    async fn wait_for_state(&self, record: Option<&ClusterRecord>) -> Result<MemberState, SessionError> {
        let member = self.member;
        while member.desired.known().is_empty() {
            sleep(POLL_INTERVAL).await;
        }

        let data = self.catch_up_with(record).await?;
        let child = self.child.borrow();
        Ok(MemberState {
            members: member.desired.known().len().max(count_voters(&child.members.borrow())),
            version: member.version.get().map(supervisor_flags::Release::series),
            serves: child.serves(),
            has_data: data == Data::Present,
            recovery: record.and_then(|record| record.recovery.clone()),
        })
    }

    /// Waits until this member has given up the data of any cluster that `record` has abandoned, and no
    /// recovery runs. On its own, the member would notice a changed record only after a minute.
    /// Returns the state of its data directory afterward.
    async fn catch_up_with(&self, record: Option<&ClusterRecord>) -> Result<Data, SessionError> {
        let files = &self.member.volume;
        loop {
            // Take the process before reading the volume. In the other order, a process that has just
            // started on the new data could be stopped because of the old data.
            let running = self.running_child();
            let is_recovering = files.blocking(VolumeFiles::recovery_checkpoint).await?.is_some();
            let volume = files.blocking(VolumeFiles::read).await?;

            if record.is_some_and(|record| has_abandoned_data(&volume, record)) {
                if let Some(child) = running {
                    child.abandon();
                }
            } else if !is_recovering {
                return Ok(volume.data);
            }

            sleep(POLL_INTERVAL).await;
        }
    }

    fn running_child(&self) -> Option<Rc<Child>> {
        let is_running = self.member.status.document().pid.is_some();
        if is_running { Some(Rc::clone(&self.child.borrow())) } else { None }
    }

    /// Returns a client for this member if it serves, or else for any peer that does.
    async fn serving_client(&self) -> Option<MemberClient> {
        if let Ok(own) = self.member.etcd.grpc().await
            && own.read_linearizable(REQUEST_TIMEOUT).await.is_ok()
        {
            return Some(own);
        }
        self.member.peers.serving_client().await
    }

    /// Writes the snapshot to the volume. The caller responds to the last request, once etcd runs on
    /// the snapshot.
    async fn receive_snapshot(
        &self,
        channel: &mut Channel,
        transfer: &Transfer,
        may_reclaim: bool,
    ) -> Result<(), SessionError> {
        let volume = &self.member.volume;
        if let Some(mismatch) = version_mismatch(self.member, &transfer.summary.etcd_version) {
            return Err(SessionError::Version(mismatch));
        }

        // etcdutl copies the snapshot, and etcd allocates two segments of its log in advance.
        let needed = 2 * (transfer.snapshot_bytes + LOG_SEGMENT_BYTES);
        if may_reclaim {
            volume.blocking(move |volume| volume.reclaim_space(needed)).await?;
        }
        self.check_space(needed).await?;

        volume.blocking(|volume| Ok(base_fs::create_private_directory(&volume.restore_directory())?)).await?;
        loop {
            // This responds to `Begin` at first, and then to each chunk.
            acknowledge(channel).await?;
            let (Request::Snapshot, data) = channel.receive().await? else { return unexpected() };
            // Empty data ends the snapshot. The rest of the needed space must still be free.
            if data.is_empty() {
                return self.check_space(needed - transfer.snapshot_bytes).await;
            }

            self.check_space(data.len() as u64).await?;
            volume.blocking(move |volume| volume.append_to_snapshot(&data)).await?;
        }
    }

    /// Fails unless `bytes` and the reserve are free. A volume that does not report its space
    /// passes.
    async fn check_space(&self, bytes: u64) -> Result<(), SessionError> {
        let needed = bytes + RESERVED_BYTES;
        match self.member.volume.blocking(|volume| Ok(volume.free_bytes())).await? {
            Some(free) if free < needed => Err(SessionError::Space { free, needed }),
            _ => Ok(()),
        }
    }

    /// Responds to reads and writes until [`Request::Finish`] arrives.
    async fn serve_data(
        &self,
        channel: &mut Channel,
        restored: &MemberClient,
        current: Option<MemberClient>,
        may_reclaim: bool,
    ) -> Result<(), SessionError> {
        let mut current_objects = current.as_ref().map(ObjectReader::new);
        let mut restored_objects = ObjectReader::new(restored);

        loop {
            match channel.receive().await? {
                (Request::Apply, data) => {
                    self.apply(restored, &data, may_reclaim).await?;
                    acknowledge(channel).await?;
                }
                (Request::ReadCurrent, _) => {
                    current_objects.as_mut().ok_or(SessionError::Changed)?.send_next(channel).await?;
                }
                (Request::ReadRestored, _) => restored_objects.send_next(channel).await?,
                (Request::Namespace(request), data) => {
                    let current = current.as_ref().ok_or(SessionError::Changed)?;
                    Box::pin(Databases { restored, current }.respond(channel, request, &data)).await?;
                }
                (Request::Finish, _) => return Ok(()),
                _ => return unexpected(),
            }
        }
    }

    /// Writes one chunk of encoded `changes` to the restored data.
    async fn apply(
        &self,
        restored: &MemberClient,
        mut changes: &[u8],
        may_reclaim: bool,
    ) -> Result<(), SessionError> {
        // The size of the changes is unknown in advance, so each chunk needs its own check.
        if may_reclaim {
            self.member.volume.blocking(|volume| volume.reclaim_space(LOG_SEGMENT_BYTES)).await?;
        }
        self.check_space(LOG_SEGMENT_BYTES).await?;

        while !changes.is_empty() {
            restored.apply(next_batch(&mut changes).map_err(|_| ChannelError::Unexpected)?).await?;
        }
        Ok(())
    }

    /// Saves the checkpoint, switches the cluster record before `deadline`, and abandons the old data.
    async fn commit(&self, checkpoint: Checkpoint, deadline: Instant) -> Result<(), SessionError> {
        let member = self.member;
        let _exclusive = self.recovery.steps.lock().await;
        if member.volume.blocking(VolumeFiles::has_recovery_files).await? {
            return Err(SessionError::Unfinished);
        }

        member.volume.blocking(VolumeFiles::use_restored_data).await?;
        save_checkpoint(member, checkpoint.clone()).await?;

        // `timeout_at` polls its future once even if the deadline has passed.
        if Instant::now() >= deadline {
            return Err(SessionError::Slow);
        }
        let has_switched = timeout_at(deadline, switch_record(member, &checkpoint))
            .await
            .map_err(|_| SessionError::Slow)??;
        if !has_switched {
            return Err(SessionError::Changed);
        }

        tracing::info!(revision = checkpoint.first_revision, "a restore in place has replaced the cluster");
        if let Some(child) = self.running_child() {
            child.abandon();
        }
        Ok(())
    }

    async fn clean_up(&self) {
        let removed =
            self.member.volume.blocking(|volume| remove_directory(&volume.restore_directory())).await;
        if let Err(error) = removed {
            tracing::warn!(error = error_chain(&error), "cannot remove the files of a restore");
        }
    }
}

/// Whether `volume` has the data of a cluster that `record` has abandoned.
fn has_abandoned_data(volume: &Volume, record: &ClusterRecord) -> bool {
    let Some(identity) = &volume.identity else { return false };
    volume.data == Data::Present && record.abandoned.contains(&identity.cluster.to_string())
}

/// Tells the command that its last request has succeeded.
async fn acknowledge(channel: &mut Channel) -> Result<(), ChannelError> {
    channel.send((), &[]).await
}

/// Fails because of a request that does not belong at this point of the session.
fn unexpected() -> Result<(), SessionError> {
    Err(ChannelError::Unexpected.into())
}

/// Sends the objects of one etcd to the command, and reads the next chunk while the command checks the last.
///
/// The command writes only to keys that it has received, so a chunk that was read ahead stays valid.
struct ObjectReader {
    pages: ChangeReader,
    /// The next chunk, or the error in reading it. The error is kept until the next request, because
    /// the command listens only for responses to its requests.
    read_ahead: Option<Result<Vec<u8>, EtcdError>>,
}

impl ObjectReader {
    fn new(client: &MemberClient) -> Self {
        Self { pages: client.pages(OBJECTS_START, OBJECTS_END), read_ahead: None }
    }

    /// Responds to one request. An empty chunk marks the end.
    async fn send_next(&mut self, channel: &mut Channel) -> Result<(), SessionError> {
        let chunk = match self.read_ahead.take() {
            Some(chunk) => chunk?,
            None => Box::pin(self.read_chunk()).await?,
        };

        let (sent, next) = tokio::join!(channel.send((), &chunk), Box::pin(self.read_chunk()));
        self.read_ahead = Some(next);
        Ok(sent?)
    }

    async fn read_chunk(&mut self) -> Result<Vec<u8>, EtcdError> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(page) = self.pages.next().await?
        {
            chunk.extend(Change::encode_all(page));
        }
        Ok(chunk)
    }
}

impl VolumeFiles {
    fn restore_directory(&self) -> PathBuf {
        self.root.join(etcd_api::volume::RESTORE_IN_PLACE)
    }

    fn received_snapshot(&self) -> PathBuf {
        self.restore_directory().join("snapshot.db")
    }

    fn restored_data(&self) -> PathBuf {
        self.restore_directory().join("data")
    }

    fn append_to_snapshot(&self, data: &[u8]) -> Result<(), VolumeError> {
        let path = self.received_snapshot();
        let file = File::options().create(true).append(true).open(&path);
        file.and_then(|mut file| file.write_all(data)).map_err(io_error("write", &path))
    }

    /// Moves the restored data to where the steps of a recovery expect the new data directory.
    fn use_restored_data(&self) -> Result<(), VolumeError> {
        self.remove_built()?;
        std::fs::rename(self.restored_data(), self.built()).map_err(io_error("rename", &self.restored_data()))
    }
}
