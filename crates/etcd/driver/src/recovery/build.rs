//! Passes the files of an accepted request to the [`Builder`]: the member's own database, a snapshot, or a
//! staged backup with its log.

use std::fs::File;
use std::io::{self, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use etcd_api::MemberClient;
use etcd_api::staging::timed;
use etcd_planner::recovery::{Position, RecoverySource};

use super::builder::{BuildError, Builder, Input, Source, TRANSACTION_BYTES, next_batch};
use super::files::AcceptedRequest;
use super::state::Recovery;
use super::view::read_record;
use crate::member::Member;
use crate::volume::{VolumeFiles, io_error};

/// Builds the directory from the snapshot or from the member's own database. Returns the revision
/// at which the new cluster starts, unless the operator asked to skip no revisions.
pub(super) async fn build(
    member: &Member,
    recovery: &Recovery,
    accepted: &AcceptedRequest,
    token: &str,
) -> Result<Option<i64>, BuildError> {
    let request = &accepted.request;
    let (source, database) = if request.options.source == RecoverySource::Snapshot {
        (Source::Snapshot, member.volume.recovery_snapshot(&request.nonce))
    } else {
        (Source::OwnData, member.volume.database())
    };

    let own_revision = accepted.position.map_or(0, |position| Position::from(position).revision);
    let revision = match &accepted.snapshot {
        Some(snapshot) => snapshot.revision,
        // If etcdutl cannot read the revision now, the one in the accepted request stands in.
        None => recovery.etcdutl.status(&database).await.map_or(own_revision, |content| content.revision),
    };

    // Clients may have seen revisions of this member, of an earlier recovery, or of the backup. An
    // unknown revision counts as 0. The new revision also follows the clock, which covers that case.
    let recorded_revision = read_record(member).await.ok().and_then(|record| record.first_revision);
    let highest_revision = own_revision.max(recorded_revision.unwrap_or(0)).max(request.highest_revision);

    let input = Input {
        source,
        database: database.clone(),
        directory: member.volume.built(),
        token,
        revision,
        highest_revision,
        bump_revision: request.bump_revision,
    };

    tracing::info!(database = %database.display(), revision, "restoring into a new cluster");
    let builder = Box::pin(Builder::start(member, recovery, input)).await?;
    if request.staged {
        check_still_staged(&member.volume, &database)?;
        timed("apply the log", Box::pin(apply_changes(&member.volume, builder.client()))).await?;
    }
    Box::pin(builder.finish()).await
}

/// Checks that `snapshot` is still the same file as the staged snapshot. Another backup may have been
/// staged while the supervisor was down, and its changes belong to another snapshot.
fn check_still_staged(volume: &VolumeFiles, snapshot: &Path) -> Result<(), BuildError> {
    let inode = |path: &Path| path.metadata().map(|metadata| metadata.ino()).ok();
    if inode(snapshot) == inode(&volume.staging().snapshot()) {
        Ok(())
    } else {
        Err(BuildError::StagingReplaced)
    }
}

/// Writes the staged changes, if there are any, to the private etcd. Its revision was raised first, so
/// each change gets a revision that no client has seen.
async fn apply_changes(volume: &VolumeFiles, client: &MemberClient) -> Result<(), BuildError> {
    let path = volume.staging().changes();
    let mut file = match File::open(&path) {
        Ok(file) => BufReader::with_capacity(TRANSACTION_BYTES, file),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_error("open", &path)(error).into()),
    };

    let mut applied = 0;
    loop {
        // The reader moves to the blocking thread, which hands it back with the batch.
        let read = move |volume: &VolumeFiles| {
            let batch = next_batch(&mut file).map_err(io_error("read", &volume.staging().changes()))?;
            Ok((file, batch))
        };
        let (rest, batch) = volume.blocking(read).await?;
        if batch.is_empty() {
            tracing::info!(keys = applied, "applied the changes that followed the snapshot");
            return Ok(());
        }

        applied += batch.len();
        client.apply(batch).await?;
        file = rest;
    }
}
