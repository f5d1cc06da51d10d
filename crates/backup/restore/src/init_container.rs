//! `etcd-backup restore`, which runs as an init container of the etcd Pods.
//!
//! It stages the backup on the volume of the first member, and then passes the encrypted keys to the
//! certificate authority through a ConfigMap. It retries until it succeeds, and reports why it waits
//! in that ConfigMap.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use backup_staging::Staging;
use backup_store::{StoreArguments, StoreConfig, StoreUrl};
use base_names::{ReleaseObjects, restore};
use base_telemetry::{LogArguments, error_chain};
use base_wait::Backoff;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::ConfigMap;
use net_management_api::{ManagementApi, ManagementArguments, ManagementError, find, replace};
use time::OffsetDateTime;

use crate::{Restore, RestoreError, Source, parse_time, target};

/// The flags of `etcd-backup restore`.
#[derive(Debug, clap::Args)]
pub struct RestoreCommand {
    /// Name of the Helm release
    #[arg(long, value_name = "NAME")]
    release: String,
    /// Name of this Pod. Only the first etcd member restores the backup
    #[arg(long, value_name = "NAME")]
    pod_name: String,
    /// Volume of the etcd member, as in etcd-supervisor's --data-directory
    #[arg(long, default_value = "/var/lib/etcd", value_name = "DIR")]
    data_directory: PathBuf,
    /// Description of this restore. The certificate-authority accepts only keys with the same one
    #[arg(long, value_name = "TEXT")]
    request: String,
    /// File with the age identity that decrypts the backup
    #[arg(long, value_name = "FILE", value_parser = base_telemetry::Unquoted(pki_age::identity_path))]
    identity_file: PathBuf,
    /// Cluster name or timeline ID. Required if the store holds several clusters
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Restore the state at this RFC 3339 time [default: the latest state]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    time: Option<OffsetDateTime>,
    /// Restore the state at this etcd revision
    #[arg(long, value_name = "NUMBER", conflicts_with = "time")]
    revision: Option<i64>,
    /// ID of the newest timeline. Required to restore an earlier timeline
    #[arg(long, value_name = "ID")]
    ignore_timeline: Option<String>,
    /// Location of this release's own backups, which is checked for a later timeline
    #[arg(long, value_name = "URL", value_parser = base_telemetry::Unquoted(str::parse::<StoreUrl>))]
    backup_url: Option<StoreUrl>,
    /// Like --store-credentials-dir, for --backup-url
    #[arg(long, value_name = "DIR", requires = "backup_url")]
    backup_credentials_dir: Option<PathBuf>,
    /// Like --store-ca-file, for --backup-url
    #[arg(long, value_name = "FILE", requires = "backup_url")]
    backup_ca_file: Option<PathBuf>,
    #[command(flatten)]
    store: StoreArguments,
    #[command(flatten)]
    management: ManagementArguments,
    #[command(flatten)]
    logs: LogArguments,
}

#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    Api(#[from] ManagementError),
    #[error("ConfigMap {0} does not exist; the chart creates it")]
    NoConfigMap(String),
}

impl RestoreCommand {
    /// Returns once the backup is staged or no restore is needed. Fails only for invalid flags.
    pub async fn execute(self) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.logs.install()?;
        let objects = ReleaseObjects::of(&self.release);
        // A member with data must be able to start while the management API is down.
        if self.pod_name != objects.etcd_member(0)
            || self.data_directory.join(restore::MEMBER_DATABASE).exists()
        {
            tracing::info!("this member has data or joins another member; nothing to restore");
            return Ok(());
        }
        let api = self.management.connect()?;
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
        while let Err(error) = Box::pin(self.attempt(&api, &objects)).await {
            let reason = error_chain(&error);
            tracing::error!(error = reason, "cannot restore the backup; will retry");
            // If this fails too, the log has the reason.
            let _reported = self.report(&api, &objects, &reason, BTreeMap::new()).await;
            tokio::time::sleep(backoff.next_delay()).await;
        }
        Ok(())
    }

    async fn attempt(&self, api: &ManagementApi, objects: &ReleaseObjects) -> Result<(), AttemptError> {
        if find::<ConfigMap>(api, &objects.cluster_record()).await?.is_some() {
            tracing::info!("the etcd cluster already exists; nothing to restore");
            return Ok(());
        }
        let earlier = find::<ConfigMap>(api, &objects.restore()).await?.unwrap_or_default();
        if earlier.data.is_some_and(|data| data.get(restore::REQUEST) == Some(&self.request))
            && earlier.binary_data.is_some_and(|keys| keys.contains_key(restore::TARGET_KEYS))
            && Staging::on_volume(&self.data_directory).snapshot().exists()
        {
            tracing::info!("the backup is already staged");
            return Ok(());
        }
        let source = Source {
            store: self.store.config(),
            identity_file: self.identity_file.clone(),
            cluster: self.cluster.clone(),
            target: target(self.time, self.revision),
            ignored_timeline: self.ignore_timeline.clone(),
        };
        let mut planned = Restore::plan(&source).await?;
        let backup = self.backup_url.clone().map(|url| StoreConfig {
            url,
            credentials: self.backup_credentials_dir.clone(),
            ca_file: self.backup_ca_file.clone(),
        });
        planned.check_destination(&format!("{}.{}", api.namespace(), self.release), backup.as_ref()).await?;
        tracing::info!(state = %planned, "downloading the backup");
        self.report(api, objects, &format!("downloading {planned}"), BTreeMap::new()).await?;
        planned.download(&self.data_directory).await?;
        let status = format!("downloaded {planned}");
        let keys = [
            (restore::NEWEST_KEYS, planned.newest_keys),
            (restore::TARGET_KEYS, planned.target_keys),
            (restore::ADMIN_KUBECONFIG, planned.admin_kubeconfig.to_string().into_bytes()),
        ];
        self.report(
            api,
            objects,
            &status,
            keys.map(|(name, keys)| (name.to_owned(), ByteString(keys))).into(),
        )
        .await?;
        tracing::info!("staged the backup");
        Ok(())
    }

    /// Replaces the content of the restore ConfigMap.
    async fn report(
        &self,
        api: &ManagementApi,
        objects: &ReleaseObjects,
        status: &str,
        keys: BTreeMap<String, ByteString>,
    ) -> Result<(), AttemptError> {
        let name = objects.restore();
        let found = find::<ConfigMap>(api, &name).await?.ok_or(AttemptError::NoConfigMap(name))?;
        let text = [(restore::REQUEST, self.request.as_str()), (restore::STATUS, status)];
        let data = Some(text.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        replace(api, &ConfigMap { data, binary_data: Some(keys), ..found }).await?;
        Ok(())
    }
}
