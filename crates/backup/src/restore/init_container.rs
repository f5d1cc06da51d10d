//! `etcd-backup restore`, which runs as an init container of the etcd Pods.
//!
//! It stages the backup on the volume of the first member, and then passes the encrypted keys to the
//! certificate authority through a ConfigMap. It retries until it succeeds, and reports why it waits
//! in that ConfigMap.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use base_names::{ReleaseObjects, restore};
use base_telemetry::error_chain;
use base_wait::Backoff;
use etcd_api::staging::Staging;
use etcd_api::volume::{ForeignData, check_for_foreign_data};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::ConfigMap;
use net::management_api::{ManagementAccess, ManagementApi, ManagementError, find, replace};
use supervisor_runtime::config::{AcceptedChanges, Config, required};
use supervisor_runtime::{RuntimeError, instance_name, management_access};

use crate::restore::{Restore, RestoreError, Source};
use crate::store::StoreConfig;

/// The validated settings of `etcd-backup restore`.
#[derive(Debug)]
pub struct RestoreCommand {
    release: String,
    pod_name: String,
    data_directory: PathBuf,
    /// The certificate authority accepts only keys with the same description.
    request: String,
    source: Source,
    /// This release's own store, which is checked for a later timeline.
    backup: Option<StoreConfig>,
    accepted: AcceptedChanges,
    management: ManagementAccess,
}

#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    Api(#[from] ManagementError),
    #[error("ConfigMap {0} does not exist; the chart creates it")]
    NoConfigMap(String),
    #[error("{}; {}", error_chain(.0), .0.remedy())]
    Foreign(ForeignData),
}

impl RestoreCommand {
    /// Reads the sections `restore`, `backup`, `instance` and `management`.
    pub fn new(config: &Config) -> Result<Self, RuntimeError> {
        let restore = Source::read(config)?.zip(config.restore.request());
        let (source, request) = required(restore, "restore.url", "the location of the backups")?;
        Ok(Self {
            release: required(
                config.management.release.clone(),
                "management.release",
                "the name of the release",
            )?,
            pod_name: instance_name(config)?,
            data_directory: config.instance.data_directory.clone(),
            request,
            source,
            backup: StoreConfig::for_backup(config)?,
            accepted: config.accepted_changes.clone(),
            management: management_access(config),
        })
    }

    /// Returns once the backup is staged or no restore is needed. Fails only outside a Pod.
    pub async fn execute(self) -> Result<(), ManagementError> {
        let objects = ReleaseObjects::of(&self.release);
        // Checked before any request, so that a member with data can start while the management API
        // is down.
        let is_first_member = self.pod_name == objects.etcd_member(0);
        if !is_first_member || self.data_directory.join(restore::MEMBER_DATABASE).exists() {
            tracing::info!("this member has data or joins another member; nothing to restore");
            return Ok(());
        }

        let api = self.management.connect()?;
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
        while let Err(error) = Box::pin(self.attempt(&api, &objects)).await {
            let reason = error_chain(&error);
            tracing::error!(error = reason, "cannot restore the backup; will retry");
            // If this fails too, the log has the reason.
            let _reported = self.report(&api, &objects, Err(&reason), BTreeMap::new()).await;
            tokio::time::sleep(backoff.next_delay()).await;
        }
        Ok(())
    }

    /// Stages the backup and passes on its keys, unless the cluster exists or that is already done.
    async fn attempt(&self, api: &ManagementApi, objects: &ReleaseObjects) -> Result<(), AttemptError> {
        if find::<ConfigMap>(api, &objects.cluster_record()).await?.is_some() {
            tracing::info!("the etcd cluster already exists; nothing to restore");
            return Ok(());
        }
        check_for_foreign_data(&self.data_directory).map_err(AttemptError::Foreign)?;

        // A missing ConfigMap counts as empty here. `report` fails for it later.
        let earlier = find::<ConfigMap>(api, &objects.restore()).await?.unwrap_or_default();
        if self.is_staged(earlier) {
            tracing::info!("the backup is already staged");
            return Ok(());
        }

        let mut planned = Restore::plan(&self.source).await?;
        // This control plane's name in the store.
        let name = format!("{}.{}", api.namespace(), self.release);
        planned.prepare_for(&name, self.backup.as_ref(), &self.accepted).await?;

        tracing::info!(state = %planned, "downloading the backup");
        self.report(api, objects, Ok(&format!("downloading {planned}")), BTreeMap::new()).await?;
        planned.download(&self.data_directory).await?;

        let status = format!("downloaded {planned}");
        self.report(api, objects, Ok(&status), key_entries(planned)).await?;
        tracing::info!("staged the backup");
        Ok(())
    }

    /// Whether an earlier attempt has completed this request. `earlier` is the restore ConfigMap.
    fn is_staged(&self, earlier: ConfigMap) -> bool {
        earlier.data.is_some_and(|data| data.get(restore::REQUEST) == Some(&self.request))
            && earlier.binary_data.is_some_and(|keys| keys.contains_key(restore::TARGET_KEYS))
            && Staging::on_volume(&self.data_directory).snapshot().exists()
    }

    /// Replaces the content of the restore ConfigMap. `keys` is empty until the data is staged,
    /// because the certificate authority starts from them.
    async fn report(
        &self,
        api: &ManagementApi,
        objects: &ReleaseObjects,
        status: Result<&str, &str>,
        keys: BTreeMap<String, ByteString>,
    ) -> Result<(), AttemptError> {
        let name = objects.restore();
        let found = find::<ConfigMap>(api, &name).await?.ok_or(AttemptError::NoConfigMap(name))?;

        let (Ok(message) | Err(message)) = status;
        let has_failed = status.is_err().to_string();
        let text = [
            (restore::REQUEST, self.request.as_str()),
            (restore::STATUS, message),
            (restore::HAS_FAILED, &has_failed),
        ];
        let data = Some(text.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        replace(api, &ConfigMap { data, binary_data: Some(keys), ..found }).await?;
        Ok(())
    }
}

/// The entries of the restore ConfigMap from which the certificate authority restores its keys.
fn key_entries(planned: Restore) -> BTreeMap<String, ByteString> {
    let admin_kubeconfig = planned.admin_kubeconfig.to_string().into_bytes();
    let mut entries = BTreeMap::from([
        (restore::NEWEST_KEYS.to_owned(), ByteString(planned.newest_keys)),
        (restore::TARGET_KEYS.to_owned(), ByteString(planned.target_keys)),
        (restore::ADMIN_KUBECONFIG.to_owned(), ByteString(admin_kubeconfig)),
    ]);
    for (index, keys) in planned.later_keys.into_iter().enumerate() {
        entries.insert(restore::later_keys(index), ByteString(keys));
    }
    entries
}
