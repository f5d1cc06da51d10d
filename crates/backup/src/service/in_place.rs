//! etcd-backup's part of `pilothouse restore`: reads the backup with the service's access to the store,
//! and stores the last write before the switch (`docs/design/backup.md#restore-in-place`).

use std::time::Duration;

use base_telemetry::error_chain;
use bytes::Bytes;
use etcd_api::in_place::{CHUNK_BYTES, Transfer};
use pki_age::Identity;
use serde::{Deserialize, Serialize};
use supervisor_runtime::channel::{Channel, ChannelError};

use crate::restore::{Download, RestoreError};
use crate::service::error::Error;
use crate::service::flush::store_last_write;
use crate::service::state::Service;
use crate::store::{BundleOpener, DataKey, PlanError, Store, StoreError, Target, Timeline, TimelineInfo};

/// A request to etcd-backup, which first sends an empty message.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Respond with the certificate authority's [`CurrentKeys`].
    Keys,
    /// Store etcd's current revision, and respond with a `Result<StoredState, NotStored>`. A failure keeps
    /// the connection open, because the restore may continue without an undo.
    Flush {
        /// How long to wait for a backup that is catching up. The response can take 60 s longer.
        max_wait: Duration,
    },
    /// Select a state, and respond with [`Selected`]. The response's data is a key bundle, which only
    /// the caller can open.
    Plan {
        /// The ID of a timeline. The default is a timeline that this control plane has written.
        timeline: Option<String>,
        /// The state in it.
        target: Target,
    },
    /// Continue the selection after [`Selected::Locked`]. The data is the result of [`data_identity_for`].
    Unlock,
    /// Respond with the next [`Chunk`].
    Read,
}

/// The response to [`Request::Plan`] and [`Request::Unlock`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Selected {
    /// The bundle is that of the state. The snapshot and then the changes must be read next.
    Planned(Planned),
    /// Another installation wrote the requested timeline. The bundle may have its data identity.
    Locked,
}

/// Returns the data identity in `bundle` if it is that of `timeline`, and if that timeline belongs to the
/// cluster with the `current` bundle. Otherwise the result is empty.
///
/// etcd-backup chooses the bundle, and must get no other key than the one that the operator has asked for.
pub fn data_identity_for(timeline: &str, bundle: &[u8], current: &[u8], operator: &Identity) -> String {
    let lineage = DataKey::in_bundle(current, operator).map(|key| key.lineage);
    DataKey::in_bundle(bundle, operator)
        .filter(|key| key.owns(timeline) && Some(&key.lineage) == lineage.as_ref())
        .and_then(|key| key.identity_text)
        .unwrap_or_default()
}

/// Why the backup does not have etcd's current revision.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct NotStored(String);

/// The response to [`Request::Read`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Chunk {
    /// The data continues the snapshot or the changes. Empty data ends them, and confirms their checksums.
    Data,
    /// An object was unreadable, so all earlier chunks are void. The next reads return the same state from
    /// other objects, beginning with the snapshot.
    StartAgain(Box<Planned>),
}

/// The keys that the control plane uses now.
#[derive(Debug, Serialize, Deserialize)]
pub struct CurrentKeys {
    /// Changes with every stage of a rotation, every revocation and every upgrade, and with the
    /// recorded settings of the API servers.
    pub id: String,
    /// The key bundle in base64.
    pub bundle: String,
}

/// A state that is ready to be read.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Planned {
    /// The time, the revision and the timeline.
    pub description: String,
    /// What the reads return.
    pub transfer: Transfer,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error(transparent)]
    Service(#[from] Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(
        "timeline {0} is not in the store, belongs to another cluster, or is encrypted to another identity; \
         check it with `pilothouse backup list --store-url URL --identity FILE`"
    )]
    Locked(String),
}

/// Serves one restore until its connection ends.
pub(crate) async fn respond(service: &Service, channel: &mut Channel) -> Result<(), SessionError> {
    channel.send((), &[]).await?;
    loop {
        match channel.receive().await? {
            (Request::Keys, _) => {
                let keys = service.environment.backup_keys().await?;
                channel.send(CurrentKeys { id: keys.bundle_id, bundle: keys.bundle }, &[]).await?;
            }
            (Request::Flush { max_wait }, _) => {
                let stored = Box::pin(store_last_write(service, max_wait)).await;
                channel.send(stored.map_err(|error| NotStored(error_chain(&error))), &[]).await?;
            }
            (Request::Plan { timeline, target }, _) => {
                let store = Box::pin(unlock(service.store()?, timeline.as_deref(), channel)).await?;
                let (download, bundle) = Box::pin(plan(service, &store, timeline, target)).await?;
                channel.send(Selected::Planned(planned(&download)), &bundle).await?;
                Box::pin(send_state(download, channel)).await?;
            }
            (Request::Unlock | Request::Read, _) => return Err(ChannelError::Unexpected.into()),
        }
    }
}

/// Adds the data identity of the timeline that the operator has named, if another installation wrote it.
/// The caller opens its key bundles, and the key is kept only for this restore.
async fn unlock(store: Store, timeline: Option<&str>, channel: &mut Channel) -> Result<Store, SessionError> {
    let is_locked = |id: &&str| TimelineInfo::parse(id).is_some() && store.identity(id).is_err();
    let Some(timeline) = timeline.filter(is_locked) else { return Ok(store) };

    let key = store.find_key(timeline, channel).await?;
    Ok(store.with_key(key.ok_or_else(|| SessionError::Locked(timeline.to_owned()))?))
}

impl BundleOpener for Channel {
    /// After a failure of the channel, the response to the request fails too.
    async fn key_in(&mut self, bundle: &[u8]) -> Option<DataKey> {
        self.send(Selected::Locked, bundle).await.ok()?;
        let (Request::Unlock, identity) = self.receive().await.ok()? else { return None };
        str::from_utf8(&identity).ok()?.parse().ok()
    }
}

/// Selects the state to restore, and returns its download and its encrypted key bundle. This only
/// reads the store and needs no session, so it also works while the backup fails.
async fn plan(
    service: &Service,
    store: &Store,
    timeline: Option<String>,
    target: Target,
) -> Result<(Download, Vec<u8>), RestoreError> {
    let cluster = &service.settings.cluster;
    let catalog = store.catalog().await?;
    let plan = match &timeline {
        Some(name) if name != cluster => catalog.plan(Some(name), target)?,
        // The cluster's name alone could select the timeline of a rehearsal.
        _ => catalog.plan_own(cluster, service.owner, target)?,
    };
    if store.identity(&plan.timeline.id).is_err() {
        return Err(PlanError::OtherInstallation { timeline: plan.timeline.id }.into());
    }

    let read_bundle = async |timeline: &Timeline, revision| {
        let name = timeline.bundle_at(revision).ok_or_else(|| RestoreError::NoBundle(timeline.id.clone()))?;
        Ok(store.read_bundle(&timeline.id, name).await?)
    };
    Box::pin(Download::new(store, &catalog, plan, read_bundle)).await
}

/// Sends the snapshot and then the changes. Starts again with other objects if one is unreadable.
async fn send_state(mut download: Download, channel: &mut Channel) -> Result<(), SessionError> {
    loop {
        let mut sent = send_chunks(channel, download.snapshot()).await;
        if sent.is_ok() {
            sent = send_chunks(channel, download.changes()).await;
        }

        match sent {
            Err(SessionError::Store(error)) => download.fall_back(error.into()).await?,
            result => return result,
        }
        channel.send(Chunk::StartAgain(Box::new(planned(&download))), &[]).await?;
    }
}

fn planned(download: &Download) -> Planned {
    Planned { transfer: download.transfer(), description: download.to_string() }
}

/// Responds to each read request with a chunk. An empty chunk marks the end. After an error of the
/// store, the caller must still respond to the last request.
async fn send_chunks(
    channel: &mut Channel,
    mut next: impl AsyncFnMut() -> Result<Option<Bytes>, StoreError>,
) -> Result<(), SessionError> {
    let mut has_ended = false;
    loop {
        let (Request::Read, _) = channel.receive().await? else {
            return Err(ChannelError::Unexpected.into());
        };

        let mut chunk = Vec::new();
        while !has_ended && chunk.len() < CHUNK_BYTES {
            match next().await? {
                Some(bytes) => chunk.extend_from_slice(&bytes),
                None => has_ended = true,
            }
        }

        channel.send(Chunk::Data, &chunk).await?;
        if chunk.is_empty() {
            return Ok(());
        }
    }
}
