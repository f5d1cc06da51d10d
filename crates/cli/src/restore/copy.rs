//! Copies a state from etcd-backup into a private etcd. The control plane keeps serving.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backup::service::in_place::{self as service, Chunk, CurrentKeys, Planned, Selected};
use base_names::Component;
use base_status::State;
use base_telemetry::print_stderr;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_api::in_place::{self as member, MemberState};
use futures_util::future::try_join;
use pki_age::{Identity, KeyBundle};
use pki_authority::DataKeys;
use supervisor_flags::encryption_keys;
use supervisor_runtime::config::Config;
use supervisor_runtime::records::RecordedSettings;

use super::encryption::Encryption;
use super::instances::{Connection, Instances, retry};
use super::request::{RestoreRequest, SelectedState};
use super::rules;
use crate::commands::Target;

/// How long a member may stay busy while it deletes the copy of an earlier attempt.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The keys that the control plane uses now, and the operator's identity that has opened them.
pub(super) struct OpenedKeys {
    identity: Identity,
    /// See [`CurrentKeys::id`].
    pub(super) id: String,
    bundle: Vec<u8>,
    keys: DataKeys,
}

/// A state in a member's private etcd. Dropping `member` deletes it.
pub(super) struct RestoredCopy {
    pub(super) member: Connection,
    pub(super) encryption: Encryption,
    /// The time, the revision and the timeline.
    pub(super) description: String,
    pub(super) version_difference: Option<String>,
    pub(super) settings: RecordedSettings,
    /// The values of cluster-bootstrap.
    pub(super) config: Option<Config>,
}

/// Opens the current keys. That also proves that `identity` can open the state before the restore.
pub(super) async fn open_keys(backup: &mut Connection, identity: Identity) -> Result<OpenedKeys> {
    let CurrentKeys { id, bundle } = backup.call(service::Request::Keys).await?;

    // Invalid base64 becomes an empty bundle, which fails to open.
    let bundle = STANDARD.decode(&bundle).unwrap_or_default();
    let opened = KeyBundle::open(&bundle, &identity).context(
        "cannot open the current keys; add an identity whose public key is in backup.recipients to the \
         identity file",
    )?;
    let keys = DataKeys::open(&opened.keys, &identity)?;
    Ok(OpenedKeys { identity, id, bundle, keys })
}

/// Fails unless the keys, the version and the settings still have the ID `prepared_for`.
pub(super) async fn check_keys(backup: &mut Connection, prepared_for: &str) -> Result<()> {
    let keys: CurrentKeys = backup.call(service::Request::Keys).await?;
    ensure!(
        keys.id == prepared_for,
        "the keys, version or settings of the API servers have changed meanwhile; run the command again"
    );
    Ok(())
}

/// Builds a copy of the requested state on the volume of the member `builder`.
pub(super) async fn build(
    instances: &Instances<'_>,
    control_plane: &Target,
    request: &RestoreRequest,
    backup: &mut Connection,
    builder: &str,
    current: &OpenedKeys,
) -> Result<RestoredCopy> {
    print_stderr("Reading the backup.");
    let identity = &current.identity;
    let (mut planned, encrypted_bundle) = select(backup, &request.state, &current.bundle, identity).await?;
    let restored_bundle = KeyBundle::open(&encrypted_bundle, identity).context(
        "cannot open the keys of that state; add an identity whose public key was in \
         backup.recipients at that time to the identity file, or choose another state",
    )?;
    let restored = DataKeys::open(&restored_bundle.keys, identity)?;
    let version_difference = rules::check_version(
        restored.kubernetes_version.as_deref(),
        current.keys.kubernetes_version.as_deref(),
    )?;

    // A preview must not delete quarantined data to make space.
    let may_reclaim = request.confirmed;
    let member = load(instances, backup, builder, &mut planned, may_reclaim).await?;

    let settings = instances.settings_record().await?;
    let config = Box::pin(instances.bootstrap_config()).await?;
    let mut encryption = Encryption::new(
        &encryption_keys(current.keys.encryption_keys.as_bytes())?,
        &encryption_keys(restored.encryption_keys.as_bytes())?,
        settings.api_server.as_ref(),
        config.as_ref(),
        &request.kms_key_ids,
    );
    if settings.api_server.as_ref().is_some_and(|api| api.kms.is_some()) {
        encryption.current_kms_key = Box::pin(current_kms_key(control_plane)).await;
    }

    Ok(RestoredCopy {
        member,
        encryption,
        description: planned.description,
        version_difference,
        settings,
        config,
    })
}

/// Has etcd-backup plan the restore of `state`. Returns the plan and its encrypted key bundle. `current` is
/// the bundle of the keys in use.
async fn select(
    backup: &mut Connection,
    state: &SelectedState,
    current: &[u8],
    identity: &Identity,
) -> Result<(Planned, Vec<u8>)> {
    let request = service::Request::Plan { timeline: state.timeline.clone(), target: state.target };
    let mut response = backup.transfer(request, &[]).await?;
    loop {
        let bundle = match response {
            (Selected::Planned(planned), bundle) => return Ok((planned, bundle)),
            (Selected::Locked, bundle) => bundle,
        };

        let timeline = state.timeline.as_deref().unwrap_or_default();
        let data_identity = service::data_identity_for(timeline, &bundle, current, identity);
        response = backup.transfer(service::Request::Unlock, data_identity.as_bytes()).await?;
    }
}

/// Returns the hash of the KMS key on which the ready API servers agree. Sleeping API servers do
/// not count, because their report can be days old.
///
/// Returns `None` if they disagree or cannot be asked. No key is then exempt from `--kms-key-id`.
async fn current_kms_key(control_plane: &Target) -> Option<String> {
    let status = control_plane.observer().await.ok()?.status().await.ok()?;
    let serving = status.of(Component::KubeApiserver).filter(|it| it.ready && it.is_in(State::Running));
    let mut hashes = serving.filter_map(|it| it.signals.kms_key_hash.clone());

    let first = hashes.next()?;
    if hashes.all(|other| other == first) { Some(first) } else { None }
}

/// Loads the planned state into a private etcd of the member `name`, and returns the connection to that
/// member. Updates `planned` if etcd-backup has to replace an unreadable object.
async fn load(
    instances: &Instances<'_>,
    backup: &mut Connection,
    name: &str,
    planned: &mut Planned,
    may_reclaim: bool,
) -> Result<Connection> {
    loop {
        let connect = async || instances.connect::<MemberState>(Component::Etcd, name).await;
        let (mut member, _) = Box::pin(retry(CLEANUP_TIMEOUT, connect)).await?;

        print_stderr(&format!("Restoring a copy on the volume of {name}."));
        member.call::<()>(member::Request::Begin { transfer: planned.transfer.clone(), may_reclaim }).await?;
        let replacement = match copy(backup, &mut member).await? {
            Copied::Completely => return Ok(member),
            Copied::StartAgain(replacement) => replacement,
        };

        print_stderr("An object in the backup is unreadable. Starting again with other objects.");
        *planned = *replacement;
    }
}

/// The result of [`copy`].
enum Copied {
    Completely,
    /// An object in the backup is unreadable. etcd-backup has made this plan without it.
    StartAgain(Box<Planned>),
}

/// Passes on the chunks of the snapshot and of the changes, including the empty one that ends each.
async fn copy(backup: &mut Connection, member: &mut Connection) -> Result<Copied> {
    for request in [member::Request::Snapshot, member::Request::Apply] {
        let mut chunk = backup.transfer::<Chunk>(service::Request::Read, &[]).await?;
        loop {
            let data = match chunk {
                (Chunk::Data, data) => data,
                (Chunk::StartAgain(planned), _) => return Ok(Copied::StartAgain(planned)),
            };

            let write = member.transfer::<()>(&request, &data);
            if data.is_empty() {
                write.await?;
                break;
            }

            // etcd-backup decrypts the next chunk while the member writes this one.
            (_, chunk) = try_join(write, backup.transfer(service::Request::Read, &[])).await?;
        }
    }
    Ok(Copied::Completely)
}
