//! Builds the data directory of a recovered cluster next to the old one. Nothing else changes, so a
//! failure aborts the recovery.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

use etcd_api::staging::{Change, timed};
use etcd_api::{EtcdError, MemberClient};
use etcd_planner::recovery::{
    KmsPlugin, Position, RecoverySource, UnreadableSecrets, first_revision, service_subnet_rejection,
};

use super::credentials::update_credentials;
use super::etcdutl::{EtcdutlError, NewCluster};
use super::files::Checkpoint;
use super::import::{ImportError, check_import};
use super::private_etcd::{MAX_OPERATIONS, PrivateEtcd, PrivateEtcdError};
use super::staged::published_generations;
use super::state::Recovery;
use super::view::read_record;
use crate::member::Member;
use crate::volume::{VolumeError, VolumeFiles, io_error};

/// A transaction ends with the change that exceeds this size. It equals etcd's batch for a peer.
const TRANSACTION_BYTES: usize = 1024 * 1024;
const SECRETS: (&str, &str) = ("/registry/secrets/", "/registry/secrets0");
const SERVICE_CIDR: (&str, &str) =
    ("/registry/servicecidrs/kubernetes", "/registry/servicecidrs/kubernetes\0");

/// The new data directory cannot be built or must not be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum BuildError {
    #[error(transparent)]
    Etcdutl(#[from] EtcdutlError),
    #[error(transparent)]
    Start(#[from] PrivateEtcdError),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Import(#[from] ImportError),
    #[error("{0}")]
    Rejected(String),
}

/// Builds the directory from the snapshot or from the member's own database. Returns the revision
/// at which the new cluster starts, unless the operator asked to skip no revisions.
pub(super) async fn build(
    member: &Member,
    recovery: &Recovery,
    checkpoint: &Checkpoint,
) -> Result<Option<i64>, BuildError> {
    let Checkpoint { request, token, .. } = checkpoint;
    let from_snapshot = request.options.source == RecoverySource::Snapshot;
    let database = if from_snapshot {
        member.volume.recovery_snapshot(&request.nonce)
    } else {
        member.volume.database()
    };
    let own = checkpoint.position.map_or(0, |position| Position::from(position).revision);
    let source = match &checkpoint.snapshot {
        Some(snapshot) => snapshot.revision,
        None => recovery.etcdutl.status(&database).await.map_or(own, |content| content.revision),
    };
    let recorded = read_record(member).await.ok().and_then(|record| record.first_revision);
    let known = source.max(own).max(recorded.unwrap_or(0)).max(request.highest_revision);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let first = (request.bump_revision > 0).then(|| first_revision(known, request.bump_revision, now));
    let cluster = NewCluster {
        name: &member.name,
        peer_url: &member.desired.me().peer_url,
        token,
        bump_revision: first.map_or(0, |first| first.abs_diff(source)),
    };
    tracing::warn!(database = %database.display(), revision = first, "restoring into a new cluster");
    let built = member.volume.built();
    timed("run etcdutl", recovery.etcdutl.restore(&database, from_snapshot, &built, &cluster)).await?;
    let etcd =
        timed("start a private etcd", Box::pin(PrivateEtcd::start(member, &recovery.context, built))).await?;
    if from_snapshot {
        if request.staged {
            check_still_staged(&member.volume, &database)?;
            timed("apply the log", Box::pin(apply_changes(&member.volume, &etcd.client))).await?;
        }
        Box::pin(timed("check the content", check_content(member, recovery, &etcd.client))).await?;
        check_import(member, recovery, &etcd.client).await?;
    }
    // A survivor's own data can also be from before a revocation.
    update_credentials(&recovery.context.published, &etcd.client).await?;
    timed("stop the private etcd", etcd.stop()).await?;
    Ok(first)
}

/// Another backup may have been staged while the supervisor was down. Its changes belong to another
/// snapshot.
fn check_still_staged(volume: &VolumeFiles, snapshot: &Path) -> Result<(), BuildError> {
    let inode = |path: &Path| path.metadata().map(|metadata| metadata.ino()).ok();
    if inode(snapshot) == inode(&volume.staging().snapshot()) {
        Ok(())
    } else {
        Err(BuildError::Rejected("the staged backup was replaced".to_owned()))
    }
}

/// The revision was raised first, so each change gets a revision that no client has seen.
async fn apply_changes(volume: &VolumeFiles, client: &MemberClient) -> Result<(), BuildError> {
    let path = volume.staging().changes();
    let mut file = match File::open(&path) {
        Ok(file) => BufReader::with_capacity(TRANSACTION_BYTES, file),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_error("open", &path)(error).into()),
    };
    let mut applied = 0;
    loop {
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

/// Reads the changes for one transaction.
pub(super) fn next_batch(file: &mut impl BufRead) -> io::Result<Vec<Change>> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while batch.len() < MAX_OPERATIONS && bytes < TRANSACTION_BYTES {
        let Some(change) = Change::read_from(file)? else { break };
        bytes += change.key.len() + change.value.as_ref().map_or(0, Vec::len);
        batch.push(change);
    }
    Ok(batch)
}

/// Reads the live keys. The file itself also holds old revisions and freed pages.
async fn check_content(
    member: &Member,
    recovery: &Recovery,
    client: &MemberClient,
) -> Result<(), BuildError> {
    let names = published_generations(&recovery.context.published).encryption_keys;
    let mut rejection = None;
    if names.is_empty() {
        tracing::warn!("the names of the encryption keys are not published, so they are not checked");
    } else {
        let kms = match &member.config.restore.expect.kms_name {
            Some(name) => KmsPlugin::Named(name),
            None if member.config.restore.required => KmsPlugin::Absent,
            None => KmsPlugin::Unknown,
        };
        let mut secrets = UnreadableSecrets::new(&names, kms);
        client.scan(SECRETS.0, SECRETS.1, |value| secrets.check(value)).await?;
        rejection = secrets.rejection();
    }
    if let (None, Some(expected)) =
        (&rejection, &member.config.restore.expect.service_subnet.map(|it| it.trunc().to_string()))
    {
        let check = |value: &[u8]| rejection = service_subnet_rejection(value, expected);
        client.scan(SERVICE_CIDR.0, SERVICE_CIDR.1, check).await?;
    }
    rejection.map_or(Ok(()), |reason| Err(BuildError::Rejected(reason)))
}
