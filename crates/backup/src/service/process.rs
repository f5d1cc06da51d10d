//! Starts the service, and connects it to etcd, the store and the certificate-authority.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base_names::objects::PAUSE_RECORD_KEY;
use base_names::{Component, ReleaseObjects, is_dns_label, ports};
use base_telemetry::error_chain;
use base_wait::{CheckResult, Condition, Pace, Progress, wait_for};
use futures_util::FutureExt as _;
use futures_util::future::select_ok;
use k8s_openapi::api::core::v1::ConfigMap;
use net::health::ReloadBehavior::OwnClient;
use net::health::State;
use net::management_api::{ManagementApi, merge_patch};
use pki_certificates::{
    Authority, AuthorityClient, BackupKeys, Profile, PublishedGenerations, RuntimeDirectory,
};
use sha2::{Digest as _, Sha256};
use supervisor_runtime::config::process::Location;
use supervisor_runtime::config::{Config, ensure, required};
use supervisor_runtime::{
    Context, Credentials, Fence, FenceCheck, PauseOrder, ReplicaService, RuntimeError, SettingsCheck, channel,
};
use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;

use crate::service::environment::{Environment, Member};
use crate::service::error::Error;
use crate::service::etcd::Connection;
use crate::service::state::{Service, Settings};
use crate::service::{control, settings_record, tasks};
use crate::store::{DataKey, Store, StoreConfig, StoreError};

/// The file in the runtime directory that holds the owner and the data identity.
const SOURCE_FILE: &str = "backup-source.json";

impl supervisor_runtime::Service for Settings {
    fn new(config: &Config) -> Result<Self, RuntimeError> {
        let cluster = config.cluster_name.clone().unwrap_or_default();
        let is_valid = cluster.len() <= 128 && cluster.split('.').all(is_dns_label);
        ensure(is_valid, "clusterName", "use 1 to 128 lowercase letters, digits, hyphens and dots")?;

        // A backup includes the CA keys.
        config.url_of(Component::CertificateAuthority)?;

        let etcd_endpoints = config.peer(Component::Etcd).urls();
        ensure(!etcd_endpoints.is_empty(), "peers.etcd.url", "missing; set it to https://HOST:PORT")?;

        let backup = &config.backup;
        Ok(Self {
            store: required(StoreConfig::for_backup(config)?, "backup.url", "the location of the backups")?,
            cluster,
            etcd_endpoints,
            owner_config_map: config.state.cluster_record.as_ref().and_then(Location::object),
            retention: backup.retention.0,
            base_interval: backup.base_interval.0,
            verify_interval: backup.verify_interval.0,
            max_upload_delay: backup.max_upload_delay.0,
        })
    }

    fn credentials(&self) -> Credentials {
        Credentials {
            certificates: &[(Profile::EtcdBackupClient, OwnClient)],
            shared_keys: &[],
            bundles: &[(Authority::Etcd, OwnClient)],
        }
    }

    async fn serve(self, context: Context, stop: CancellationToken) -> Result<(), RuntimeError> {
        if let Some(record) = &context.config.state.cluster_record
            && stop.run_until_cancelled(FenceCheck::new(&context, record)?.until_open()).await.is_none()
        {
            Box::pin(confirm_fenced_pause(&context)).await;
            return Ok(());
        }
        Box::pin(run(self, context, stop)).await
    }
}

/// Backs up etcd until `stop` is canceled, then stores the last changes.
async fn run(settings: Settings, context: Context, stop: CancellationToken) -> Result<(), RuntimeError> {
    let owner = match &settings.owner_config_map {
        Some(name) => Some((context.management.api()?, name.clone())),
        None => None,
    };
    let listener = channel::listen(context.paths.runtime_directory()).map_err(RuntimeError::Process)?;
    let authority =
        required(context.authority.clone(), "peers.certificate-authority.url", "https://HOST:PORT")?;

    let mut source = Source { context: &context, authority: &authority, owner };
    // Longer than both requests, so that the cached result gets its turn.
    let pace = Pace { probe_timeout: Duration::from_secs(15), ..Pace::EAGER };
    let progress = Waiting { context: &context, state: State::Waiting };
    let loaded = wait_for(&mut source, pace, &progress);
    let Some((key, owner)) = stop.run_until_cancelled(loaded).await else { return Ok(()) };

    let registry = context.registry.clone();
    let record = SettingsCheck::new(&context)?.map(|check| check.record);
    let recording = Box::pin(settings_record::maintain(record, registry.clone(), &stop));
    let process = Process {
        settings: settings.clone(),
        context,
        authority,
        endpoint: Cell::default(),
        stop: stop.clone(),
    };
    let service = Service::new(settings, Box::new(process), registry, key, owner);

    tokio::select! {
        () = Box::pin(tasks::run(&service, &stop)) => Ok(()),
        never = recording => match never {},
        never = Box::pin(control::serve(&service, &listener)) => match never {},
    }
}

struct Process {
    settings: Settings,
    context: Context,
    authority: Arc<AuthorityClient>,
    /// The index of the endpoint that is tried first.
    endpoint: Cell<usize>,
    stop: CancellationToken,
}

#[async_trait(?Send)]
impl Environment for Process {
    fn wall_clock(&self) -> OffsetDateTime {
        OffsetDateTime::now_utc()
    }

    fn open_store(&self) -> Result<Store, StoreError> {
        Store::open(&self.settings.store)
    }

    async fn connect(&self) -> Result<Box<dyn Member>, Error> {
        let files = self.context.paths.tls_files(Profile::EtcdBackupClient, Authority::Etcd);
        let endpoints = &self.settings.etcd_endpoints;

        // In a pause, the members are terminating too, and only their headless Service still lists them.
        if self.stop.is_cancelled()
            && let Some(members) = self.context.config.peer(Component::Etcd).service_at(ports::ETCD_CLIENT)
        {
            let members = ReplicaService::from(members);
            let attempts = [
                Connection::connect(&endpoints[0], &files).boxed_local(),
                Connection::connect_directly(&endpoints[0], &members, &files).boxed_local(),
            ];
            let (member, _) = select_ok(attempts).await?;
            return Ok(Box::new(member));
        }

        let first = self.endpoint.get();
        let mut tried = 0;
        loop {
            let index = (first + tried) % endpoints.len();
            let member = Box::pin(Connection::connect(&endpoints[index], &files)).await;
            tried += 1;
            if member.is_ok() || tried == endpoints.len() {
                self.endpoint.set(index);
                return Ok(Box::new(member?));
            }
        }
    }

    fn published(&self) -> PublishedGenerations {
        RuntimeDirectory::published_generations(&self.context.published)
    }

    async fn backup_keys(&self) -> Result<BackupKeys, Error> {
        Ok(self.authority.backup_keys().await?)
    }

    fn reconnect_authority(&self) {
        self.authority.reconnect();
    }

    async fn recorded_retention(&self) -> Option<Duration> {
        let Some(check) = SettingsCheck::new(&self.context).ok()? else { return Some(Duration::ZERO) };
        // `settings_record::maintain` reports a record that stays unreadable.
        let record = check.record.read().await.ok()??;
        Some(record.backup_retention())
    }

    async fn delay_shutdown(&self) -> bool {
        let Some((api, _)) = release_of(&self.context) else { return false };
        let progress = Waiting { context: &self.context, state: State::Draining };
        Box::pin(PauseOrder::Backup.wait(&api, &self.context.config, &progress)).await
    }

    async fn record_pause(&self, failure: Option<String>) {
        if let Some((api, release)) = release_of(&self.context) {
            write_pause_record(&api, &release, failure).await;
        }
    }
}

/// Returns `None` outside a release.
fn release_of(context: &Context) -> Option<(ManagementApi, ReleaseObjects)> {
    let record = context.config.state.cluster_record.as_ref().and_then(Location::object)?;
    Some((context.management.api().ok()?, ReleaseObjects::of_cluster_record(&record)?))
}

async fn write_pause_record(api: &ManagementApi, release: &ReleaseObjects, failure: Option<String>) {
    let patch = serde_json::json!({"data": {PAUSE_RECORD_KEY: failure.unwrap_or_default()}});
    if let Err(error) = merge_patch::<ConfigMap>(api, &release.pause_record(), None, &patch).await {
        tracing::warn!(error = error.summary(), "cannot record the state of the backup for the pause");
    }
}

/// Confirms the last write if a fenced release is being paused. `pilothouse fence` has stored that write
/// before it put the values into the fence.
async fn confirm_fenced_pause(context: &Context) {
    let Some((api, release)) = release_of(context) else { return };
    let progress = Waiting { context, state: State::Draining };
    if Box::pin(PauseOrder::Backup.wait(&api, &context.config, &progress)).await
        && let Ok(Some(Fence::Move { values: Some(_) })) = Fence::read(&api, &release.cluster_record()).await
    {
        write_pause_record(&api, &release, None).await;
    }
}

/// The data identity, and the number that tells this control plane from copies of its volumes.
struct Source<'a> {
    context: &'a Context,
    authority: &'a AuthorityClient,
    owner: Option<(ManagementApi, String)>,
}

impl Source<'_> {
    /// Returns the data identity and the owner. That is the UID of its ConfigMap, or else the host and
    /// the runtime directory.
    async fn fetch(&self) -> Result<(String, String), Error> {
        let identity = self.authority.backup_keys().await?.identity;
        let owner = if let Some((api, name)) = &self.owner {
            let found = net::management_api::find::<ConfigMap>(api, name).await?;
            found.and_then(|it| it.metadata.uid).ok_or_else(|| Error::NoOwner(name.clone()))?
        } else {
            let host = nix::unistd::gethostname().unwrap_or_default();
            format!("{}:{}", host.display(), self.context.paths.runtime_directory().display())
        };
        Ok((identity, owner))
    }

    /// Falls back to the last result, so that a container can restart during an outage of the
    /// certificate-authority or the management API.
    async fn load(&self) -> Result<(DataKey, u64), Error> {
        let path = self.context.paths.runtime_directory().join(SOURCE_FILE);
        let (identity, owner) = match self.fetch().await {
            Ok(fetched) => {
                base_fs::write_private(&path, &serde_json::to_vec(&fetched).unwrap_or_default())?;
                fetched
            }
            Err(error) => {
                let cached = base_fs::read_private(&path, 64 * 1024).ok();
                cached.and_then(|json| serde_json::from_slice(&json).ok()).ok_or(error)?
            }
        };

        let key: DataKey = identity.parse()?;
        // Objects for another identity cannot be read, so they must be in another timeline.
        let hash = Sha256::digest(format!("{owner}\n{}", key.identity.recipient()));
        let owner_number = hash.iter().take(8).fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        Ok((key, owner_number))
    }
}

impl Condition for Source<'_> {
    type Output = (DataKey, u64);

    fn awaits(&self) -> String {
        "the key that encrypts backups".to_owned()
    }

    async fn check(&mut self) -> CheckResult<Self::Output> {
        match self.load().await {
            Ok(loaded) => CheckResult::Met(loaded),
            Err(error) => CheckResult::NotYet(error_chain(&error)),
        }
    }
}

/// Shows a wait in the status, with this state.
struct Waiting<'a> {
    context: &'a Context,
    state: State,
}

impl Progress for Waiting<'_> {
    fn waiting(&self, awaits: &str, last_seen: Option<&str>) {
        self.context.registry.waiting(self.state, awaits, last_seen);
    }
}
