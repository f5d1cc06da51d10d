//! The flags and subcommands of etcd-backup.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use backup_restore::RestoreCommand;
use backup_service::Settings;
use backup_service::control::{self, Request};
use backup_store::StoreArguments;
use base_names::{Component, is_dns_label};
use clap::{Args, Subcommand};
use net_health::ReloadBehavior::OwnClient;
use pki_certificates::{Authority, Profile};
use supervisor_runtime::{Context, Credentials, ExtraCommand, FatalError, Fence, RuntimeError, Service};
use tokio_util::sync::CancellationToken;

/// Flags for the source and the schedule of the backup.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Backup")]
pub(crate) struct BackupArguments {
    /// Name of the control plane in the store, such as NAMESPACE.RELEASE
    #[arg(long, env = "PILOTHOUSE_CLUSTER_NAME", value_name = "NAME", value_parser = cluster_name)]
    cluster_name: String,
    /// Client URL of an etcd member, or of a Service for all members (repeatable)
    #[arg(
        long = "etcd-endpoint",
        env = "PILOTHOUSE_ETCD_ENDPOINT",
        value_name = "URL",
        value_delimiter = ',',
        required = true
    )]
    etcd_endpoints: Vec<String>,
    /// ConfigMap with etcd's cluster record. Its UID keeps a control plane on copied volumes from
    /// writing to the same timeline [default: the hostname and --runtime-directory do]
    #[arg(long, env = "PILOTHOUSE_CLUSTER_RECORD_CONFIG_MAP", value_name = "NAME")]
    cluster_record_config_map: Option<String>,
    /// Period for which every state stays restorable. The newest base is always kept
    #[arg(long, env = "PILOTHOUSE_RETENTION", default_value = "7d", value_name = "DURATION", value_parser = positive)]
    retention: Duration,
    /// Longest time between two snapshots
    #[arg(long, env = "PILOTHOUSE_BASE_INTERVAL", default_value = "24h", value_name = "DURATION", value_parser = positive)]
    base_interval: Duration,
    /// Time between two rounds of reading new objects back, joining segments and applying retention
    #[arg(long, env = "PILOTHOUSE_VERIFY_INTERVAL", default_value = "1h", value_name = "DURATION", value_parser = positive)]
    verify_interval: Duration,
    /// Longest time that a change waits for others before it is uploaded
    #[arg(long, env = "PILOTHOUSE_MAX_UPLOAD_DELAY", default_value = "2s", value_name = "DURATION", value_parser = positive)]
    max_upload_delay: Duration,
    #[command(flatten)]
    store: StoreArguments,
}

impl Service for BackupArguments {
    const COMPONENT: Component = Component::EtcdBackup;
    const ABOUT: &'static str =
        "Backs up etcd continuously to object storage, and downloads backups for a restore";

    fn credentials(&self) -> Credentials {
        Credentials {
            certificates: &[(Profile::EtcdBackupClient, OwnClient)],
            shared_keys: &[],
            bundles: &[(Authority::Etcd, OwnClient)],
        }
    }

    async fn serve(self, context: Context, stop: CancellationToken) -> Result<(), RuntimeError> {
        if let Some(record) = &self.cluster_record_config_map
            && stop.run_until_cancelled(Fence::new(&context, record)?.until_open()).await.is_none()
        {
            return Ok(());
        }
        let settings = Settings {
            store: self.store.config(),
            cluster: self.cluster_name,
            etcd_endpoints: self.etcd_endpoints,
            owner_config_map: self.cluster_record_config_map,
            retention: self.retention,
            base_interval: self.base_interval,
            verify_interval: self.verify_interval,
            max_upload_delay: self.max_upload_delay,
        };
        Box::pin(backup_service::run(settings, context, stop)).await
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Ask the running service what can be restored from its store
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        service: RunningService,
    },
    /// Ask the running service to read back every object of its timeline
    Verify(RunningService),
    /// Ask the running service to take a base
    Create(RunningService),
    /// Ask the running service to store etcd's current revision, and print the values that restore it
    Flush(RunningService),
    /// Download a backup onto the volume of the first etcd member, as an init container
    Restore(Box<RestoreCommand>),
}

#[derive(Debug, Args)]
pub(crate) struct RunningService {
    /// Runtime directory of the service
    #[arg(long, env = "PILOTHOUSE_RUNTIME_DIRECTORY", default_value = "/run/pilothouse", value_name = "DIR")]
    runtime_directory: PathBuf,
}

impl ExtraCommand for Command {
    async fn execute(self) -> Result<u8, FatalError> {
        let (request, service) = match self {
            Self::List { json, service } => (Request::List { json }, service),
            Self::Verify(service) => (Request::Verify, service),
            Self::Create(service) => (Request::Create, service),
            Self::Flush(service) => (Request::Flush, service),
            Self::Restore(command) => return Box::pin(command.execute()).await.map(|()| 0),
        };
        let response = control::send(&service.runtime_directory, request).await?;
        std::io::stdout().write_all(response.text.as_bytes())?;
        Ok(u8::from(!response.success))
    }
}

fn cluster_name(given: &str) -> Result<String, &'static str> {
    let is_valid = given.len() <= 128 && given.split('.').all(is_dns_label);
    is_valid.then(|| given.to_owned()).ok_or("use at most 128 lowercase letters, digits, hyphens and dots")
}

fn positive(given: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(given).map_err(|error| error.to_string())?;
    if duration.is_zero() { Err("the duration must be greater than zero".to_owned()) } else { Ok(duration) }
}
