//! Builds and checks the data directory of a new cluster, for every kind of recovery and restore (ADR 90).
//!
//! [`Builder::start`] runs etcdutl and a private etcd. The caller then applies the backup's log, if there
//! is one, and calls [`Builder::finish`]. The member's current data is never changed.

use std::io::{self, BufRead};
use std::path::PathBuf;
use std::time::SystemTime;

use base_telemetry::error_chain;
use etcd_api::staging::{Change, timed};
use etcd_api::{EtcdError, MemberClient};
use etcd_planner::recovery::first_revision;
use etcd_planner::stored::{Expected, Inventory, KeySpace, Objections, check};

use super::credentials::update_credentials;
use super::etcdutl::{EtcdutlError, NewCluster};
use super::import::{ImportError, check_import};
use super::inspect::{InspectError, api_server_settings, inspect};
use super::private_etcd::{MAX_OPERATIONS, PrivateEtcd, PrivateEtcdError};
use super::state::Recovery;
use crate::cluster::REQUEST_TIMEOUT;
use crate::member::Member;
use crate::volume::{LOG_SEGMENT_BYTES, MIB, MIN_FREE_BYTES, VolumeError, VolumeFiles};

/// A transaction ends with the change that exceeds this size. It equals etcd's batch for a peer.
pub(super) const TRANSACTION_BYTES: usize = 1024 * 1024;
/// The space that a restore leaves to the running etcd.
pub(super) const RESERVED_BYTES: u64 = MIN_FREE_BYTES + LOG_SEGMENT_BYTES;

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
    #[error(transparent)]
    Inspect(#[from] InspectError),
    #[error(transparent)]
    Rejected(#[from] Objections),
    #[error("the staged backup was replaced")]
    StagingReplaced,
    #[error(
        "the data is near or above etcd.quota, and its defragmentation needs {} MiB of free space; expand the \
         volume, or raise etcd.quota",
        .0 / MIB
    )]
    NoSpaceToDefragment(u64),
}

/// Where the database comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The data of this member, which has survived the loss of the quorum.
    OwnData,
    /// A snapshot file, an import, or the backup for a new control plane.
    Snapshot,
    /// The backup that `pilothouse restore` has sent.
    InPlace,
}

/// What to build.
pub(super) struct Input<'a> {
    pub(super) source: Source,
    /// The snapshot, or the member's database file.
    pub(super) database: PathBuf,
    /// The new data directory, which must not exist.
    pub(super) directory: PathBuf,
    /// The new cluster's token.
    pub(super) token: &'a str,
    /// The revision of `database`.
    pub(super) revision: i64,
    /// The highest revision that a client may have seen, as far as it is known.
    pub(super) highest_revision: i64,
    /// The least number of revisions to skip after that. With 0, the revision stays as it is.
    pub(super) bump_revision: u64,
}

/// A new data directory with a private etcd on it. Dropping it kills that etcd.
pub(super) struct Builder<'a> {
    member: &'a Member,
    recovery: &'a Recovery,
    source: Source,
    etcd: PrivateEtcd,
    first_revision: Option<i64>,
}

impl<'a> Builder<'a> {
    /// Creates the directory, and waits until the private etcd serves.
    pub(super) async fn start(
        member: &'a Member,
        recovery: &'a Recovery,
        input: Input<'_>,
    ) -> Result<Self, BuildError> {
        let Input { source, database, directory, token, revision, highest_revision, bump_revision } = input;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let first =
            (bump_revision > 0).then(|| first_revision(revision.max(highest_revision), bump_revision, now));
        let cluster = NewCluster {
            name: &member.name,
            peer_url: &member.desired.me().peer_url,
            token,
            bump_revision: first.map_or(0, |first| first.abs_diff(revision)),
        };
        let has_checksum = source != Source::OwnData;
        timed("run etcdutl", recovery.etcdutl.restore(&database, has_checksum, &directory, &cluster)).await?;
        // Any other recovery needs the file again if the supervisor restarts.
        if source == Source::InPlace {
            member.volume.blocking(move |_| Ok(base_fs::remove_file(&database)?)).await?;
        }
        let start = Box::pin(PrivateEtcd::start(member, &recovery.context, directory));
        let etcd = timed("start a private etcd", start).await?;
        Ok(Self { member, recovery, source, etcd, first_revision: first })
    }

    /// A client of the private etcd.
    pub(super) fn client(&self) -> &MemberClient {
        &self.etcd.client
    }

    /// Checks the data, applies revocations, stops etcd and syncs the volume. Returns the revision at which
    /// the new cluster starts, unless no revisions were skipped.
    pub(super) async fn finish(self) -> Result<Option<i64>, BuildError> {
        let client = self.client();
        // A CORRUPT alarm in the data rejects all writes. Only the operator may clear it for good.
        let corrupt = Box::pin(client.alarms(REQUEST_TIMEOUT)).await?.corrupt;
        for member in &corrupt {
            Box::pin(client.set_corrupt_alarm(*member, false)).await?;
        }
        let keys = timed("check the content", Box::pin(self.check_content())).await?;
        // A survivor's own data can also be from before a revocation.
        Box::pin(update_credentials(&self.recovery.context.published, &keys, client)).await?;
        for member in corrupt {
            Box::pin(client.set_corrupt_alarm(member, true)).await?;
        }
        timed("stop the private etcd", self.etcd.stop()).await?;
        timed("sync the volume", self.member.volume.blocking(VolumeFiles::sync)).await?;
        Ok(self.first_revision)
    }

    /// Decides whether the data may be used. Returns the key space of its objects.
    async fn check_content(&self) -> Result<KeySpace, BuildError> {
        let (context, client, quota) =
            (&self.recovery.context, self.client(), self.member.config.etcd.quota.0);
        // Only a snapshot is rejected if the settings cannot be read.
        let settings = api_server_settings(context).await;
        let prefix = settings.iter().flatten().find_map(|it| it.etcd_prefix.as_deref().map(KeySpace::new));
        let configured = prefix.unwrap_or_default();
        let found = client.find_key_space(&configured).await?;
        let keys = found.clone().unwrap_or(configured);
        let check_objects = async { inspect(context, settings?.as_ref(), found.as_ref(), client).await };
        match self.source {
            // This may be the only copy of the data, so it is never rejected.
            Source::OwnData => {
                if let Err(error) = Box::pin(check_objects).await {
                    tracing::warn!(
                        error = error_chain(&error),
                        "the API servers may be unable to use this data"
                    );
                }
            }
            // The API is down, so the data is defragmented only if etcd would reject writes.
            Source::Snapshot => {
                Box::pin(check_objects).await?;
                Box::pin(check_import(self.member, self.recovery, &keys, client)).await?;
                Box::pin(self.check_size(quota)).await?;
            }
            // The command has checked every object while it decrypted them. The API still serves, so a
            // defragmentation now saves an interruption later.
            Source::InPlace => Box::pin(self.check_size(quota / 4 * 3)).await?,
        }
        Ok(keys)
    }

    /// Checks the quota. A file with more than `defragment_above` bytes is defragmented first, because it
    /// also holds the values that the log and the new encryption have replaced.
    async fn check_size(&self, defragment_above: u64) -> Result<(), BuildError> {
        let client = self.client();
        let mut status = client.status(REQUEST_TIMEOUT).await?;
        if status.database_bytes > defragment_above {
            let needed = status.used_bytes + RESERVED_BYTES;
            let free = self.member.volume.blocking(|volume| Ok(volume.free_bytes())).await?;
            if free.is_some_and(|free| free < needed) {
                return Err(BuildError::NoSpaceToDefragment(needed));
            }
            client.compact(status.revision).await?;
            client.defragment().await?;
            status = client.status(REQUEST_TIMEOUT).await?;
        }
        let mut inventory = Inventory::default();
        inventory.database_bytes = status.database_bytes;
        Ok(check(
            &inventory,
            &Expected { quota: Some(self.member.config.etcd.quota.0), ..Expected::default() },
        )?)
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
