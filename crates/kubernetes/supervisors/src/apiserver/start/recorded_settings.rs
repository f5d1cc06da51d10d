//! Checks an API server's values against the settings record and etcd's data before its first start,
//! and records them once the API server is ready (`docs/design/settings.md#changes`).

use std::cell::{Cell, OnceCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use base_names::Component;
use base_telemetry::error_chain;
use base_wait::Backoff;
use etcd_planner::encryption::NeededKey;
use etcd_planner::stored::stored_service_subnet;
use ipnet::IpNet;
use supervisor_flags::flag_value;
use supervisor_runtime::records::{
    ApiServerSettings, RecordedSettings, Update, check_authorizers, check_service_subnets,
};
use supervisor_runtime::{Context, NotAccepted, RuntimeError, SettingsCheck};
use time::OffsetDateTime;
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::etcd::read::{EtcdError, EtcdQuorum};
use crate::apiserver::keys::key_scan::Scan;

/// The longest pause between attempts to write the record, before jitter.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The size limit of a ConfigMap, from which the authorization configuration is usually mounted.
const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// The check and the recording of one API server's settings.
#[derive(Debug)]
pub(crate) struct RecordedApiServer {
    check: SettingsCheck,
    context: Context,
    etcd: EtcdQuorum,
    /// This API server's values, in the form in which they are recorded.
    own: ApiServerSettings,
    is_accepted: Cell<bool>,
    recording: OnceCell<AbortOnDropHandle<()>>,
}

impl RecordedApiServer {
    /// Returns `None` if the control plane has no settings record.
    pub(crate) fn new(etcd: EtcdQuorum, context: &Context) -> Result<Option<Rc<Self>>, RuntimeError> {
        let Some(check) = SettingsCheck::new(context)? else { return Ok(None) };
        Ok(Some(Rc::new(Self {
            check,
            context: context.clone(),
            etcd,
            own: ApiServerSettings::of(&context.config, &context.child.extra_arguments),
            is_accepted: Cell::new(false),
            recording: OnceCell::new(),
        })))
    }

    /// Waits until the values are accepted. etcd must have a quorum.
    pub(crate) async fn until_accepted(&self) {
        if self.is_accepted.get() {
            return;
        }

        // The scan continues where the last attempt stopped.
        let mut scan = Scan::new(&self.etcd.prefix);
        let check = async |recorded| self.check_values(recorded, &mut scan).await;
        self.check.until(check).await;
        self.is_accepted.set(true);
    }

    /// Records the values in the background. Call it when the API server is ready, in a `LocalSet`.
    /// Values that have never worked are not recorded, so that they can be corrected.
    pub(crate) fn record(self: &Rc<Self>) {
        self.recording
            .get_or_init(|| AbortOnDropHandle::new(tokio::task::spawn_local(Rc::clone(self).write())));
    }

    /// Checks the values once: against the record, and against etcd's data where the record cannot
    /// decide.
    async fn check_values(&self, mut recorded: RecordedSettings, scan: &mut Scan) -> Result<(), NotAccepted> {
        let arguments = &self.context.child.extra_arguments;
        // An unreadable file is not checked, because kube-apiserver reports it itself.
        let file = flag_value(arguments, "authorization-config")
            .and_then(|path| base_fs::read_limited(Path::new(&path), MAX_FILE_BYTES).ok());
        check_authorizers(arguments, file.as_deref())?;

        // The record of an imported cluster is empty, and a rebuilt record only repeats the values.
        // In both cases, only etcd knows which Service subnet is in use.
        let is_unverified = recorded.api_server.as_ref().is_none_or(|settings| settings.unverified);
        if is_unverified {
            self.check_stored_service_subnet(&mut recorded).await?;
        }
        self.check_record(&recorded)?;

        match &recorded.api_server {
            Some(previous) => self.check_kms_objects(previous, scan).await,
            None => Ok(()),
        }
    }

    /// Compares the values with the Service subnet in etcd, and corrects a record that differs from
    /// it.
    async fn check_stored_service_subnet(&self, recorded: &mut RecordedSettings) -> Result<(), NotAccepted> {
        let Some(in_etcd) = self.stored_service_subnet().await.map_err(unknown)? else { return Ok(()) };

        let was_corrected = correct_service_subnet(recorded, in_etcd);
        if was_corrected {
            // `recorded` is only a copy, so the stored record needs the same correction.
            let correct = |current: Option<RecordedSettings>| {
                let mut current = current?;
                correct_service_subnet(&mut current, in_etcd).then_some(current)
            };
            self.check.record.try_update(correct).await.map_err(unknown)?;
        }

        check_service_subnets(&[in_etcd], &self.own.service_subnets)?;
        Ok(())
    }

    /// Fails if an object in etcd needs the KMS plugin of the `previous` settings, and the values
    /// lack it.
    async fn check_kms_objects(
        &self,
        previous: &ApiServerSettings,
        scan: &mut Scan,
    ) -> Result<(), NotAccepted> {
        let Some(plugin) = &previous.kms else { return Ok(()) };
        if self.own.can_read_kms_objects_of(previous) {
            return Ok(());
        }

        let needs_plugin = |value: &[u8]| {
            let (key, _ciphertext) = NeededKey::split(value)?;
            (key.is_kms() && key.name == plugin.name).then_some(key)
        };
        match scan.advance(&self.etcd, None, needs_plugin).await.map_err(unknown)? {
            Some(found) => Err(previous.kms_is_needed(&found.etcd_key).into()),
            None => Ok(()),
        }
    }

    /// Fails if the values differ from the record in a way that is not allowed.
    fn check_record(&self, recorded: &RecordedSettings) -> Result<(), NotAccepted> {
        let Context { config, child, .. } = &self.context;
        Ok(recorded.check(
            Component::KubeApiserver,
            config,
            &child.extra_arguments,
            OffsetDateTime::now_utc(),
        )?)
    }

    /// Returns the first subnet of the default `ServiceCIDR`, or `None` in a new cluster.
    async fn stored_service_subnet(&self) -> Result<Option<IpNet>, EtcdError> {
        let key = self.etcd.key_space(&self.context.child.extra_arguments).default_service_cidr();
        let found = self.etcd.client().await?.get(key, None).await?;
        Ok(found.kvs().first().and_then(|entry| stored_service_subnet(entry.value())))
    }

    /// Writes the values to the record, and retries until that succeeds. It creates no missing
    /// record.
    async fn write(self: Rc<Self>) {
        let update = |stored: Option<RecordedSettings>| self.updated_record(&stored?);
        let mut backoff = Backoff::new(Duration::from_millis(500), MAX_BACKOFF);
        // `try_update` itself reports a failure as a problem.
        while !matches!(self.check.record.try_update(update).await, Ok(Update::Written | Update::Skipped)) {
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Returns the record with this API server's values, or `None` if it must stay as it is.
    fn updated_record(&self, stored: &RecordedSettings) -> Option<RecordedSettings> {
        // An old replica that restarts during a rollout must not undo what a new one has recorded.
        if self.check_record(stored).is_err() {
            return None;
        }

        let mut updated = stored.clone();
        updated.record_api_server(self.own.clone(), OffsetDateTime::now_utc());
        (updated != *stored).then_some(updated)
    }
}

/// Replaces an unverified Service subnet that differs from the one in etcd. Returns whether it did.
fn correct_service_subnet(recorded: &mut RecordedSettings, stored: IpNet) -> bool {
    let Some(settings) = &mut recorded.api_server else { return false };
    if !settings.unverified || settings.service_subnets.first() == Some(&stored) {
        return false;
    }

    settings.service_subnets = vec![stored];
    true
}

/// Wraps an error that kept the check from reaching a result.
fn unknown(error: impl std::error::Error + 'static) -> NotAccepted {
    NotAccepted::Unknown(error_chain(&error))
}
