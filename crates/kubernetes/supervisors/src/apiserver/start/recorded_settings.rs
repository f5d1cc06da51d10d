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
        let attempt = async |recorded| self.correct_and_check(recorded, &mut scan).await;
        self.check.until(attempt).await;
        self.is_accepted.set(true);
    }

    /// Records the values in the background. Call it when the API server is ready, in a `LocalSet`.
    /// Values that have never worked are not recorded, so that they can be corrected.
    pub(crate) fn record(self: &Rc<Self>) {
        self.recording
            .get_or_init(|| AbortOnDropHandle::new(tokio::task::spawn_local(Rc::clone(self).write())));
    }

    /// Checks the values once: against the record, and against etcd's data where the record cannot
    /// decide. First corrects a record that etcd's data contradicts.
    async fn correct_and_check(
        &self,
        mut recorded: RecordedSettings,
        scan: &mut Scan,
    ) -> Result<(), NotAccepted> {
        let arguments = &self.context.child.extra_arguments;
        // An unreadable file is not checked, because kube-apiserver reports it itself.
        let file = flag_value(arguments, "authorization-config")
            .and_then(|path| base_fs::read_limited(Path::new(&path), MAX_FILE_BYTES).ok());
        check_authorizers(arguments, file.as_deref())?;

        // The record of an imported cluster is empty, and a rebuilt record only repeats the values.
        // In both cases, only etcd knows which Service subnet is in use.
        let is_unverified = recorded.api_server.as_ref().is_none_or(|settings| settings.unverified);
        if is_unverified && let Some(in_etcd) = self.stored_service_subnet().await.map_err(unknown)? {
            self.correct_record(&mut recorded, in_etcd).await?;
            check_service_subnets(&[in_etcd], &self.own.service_subnets)?;
        }
        self.check_record(&recorded)?;

        match &recorded.api_server {
            Some(previous) => self.check_kms_objects(previous, scan).await,
            None => Ok(()),
        }
    }

    /// Replaces an unverified Service subnet that differs from the one in etcd, both in the copy
    /// `recorded` and in the stored record.
    async fn correct_record(
        &self,
        recorded: &mut RecordedSettings,
        in_etcd: IpNet,
    ) -> Result<(), NotAccepted> {
        let Some(corrected) = with_corrected_subnet(recorded, in_etcd) else { return Ok(()) };
        *recorded = corrected;

        let correct = |stored: Option<RecordedSettings>| with_corrected_subnet(&stored?, in_etcd);
        self.check.record.try_update(correct).await.map_err(unknown)?;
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
        loop {
            // `try_update` itself reports a failure as a problem.
            let result = self.check.record.try_update(update).await;
            if matches!(result, Ok(Update::Written | Update::Skipped)) {
                return;
            }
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

/// Returns the record with the Service subnet that is in etcd, or `None` if it needs no correction.
fn with_corrected_subnet(recorded: &RecordedSettings, in_etcd: IpNet) -> Option<RecordedSettings> {
    let mut corrected = recorded.clone();
    let settings = corrected.api_server.as_mut()?;
    if !settings.unverified || settings.service_subnets.first() == Some(&in_etcd) {
        return None;
    }

    settings.service_subnets = vec![in_etcd];
    Some(corrected)
}

/// Wraps an error that kept the check from reaching a result.
fn unknown(error: impl std::error::Error + 'static) -> NotAccepted {
    NotAccepted::Unknown(error_chain(&error))
}
