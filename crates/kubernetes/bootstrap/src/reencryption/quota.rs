//! Keeps a re-encryption within etcd's quota (`docs/design/keys.md#room-for-re-encryption`).

use std::time::Duration;

use base_names::Component;
use futures_util::future::join_all;
use net::health::HealthClient;
use supervisor_runtime::config::Config;
use supervisor_runtime::{ReplicaService, RuntimeError};
use tokio::time::{Instant, sleep};

use crate::reconcile::ReconcileError;

/// A supervisor's measurement expires after 1 s. After this delay, it includes the previous batch.
const MEASUREMENT_DELAY: Duration = Duration::from_millis(1500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The supervisors can learn of a rotation's stage later than cluster-bootstrap.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
/// Other clients write too, so even a large batch ends after this time.
const BATCH_TIME: Duration = Duration::from_secs(30);

/// Asks the API servers' supervisors how much room etcd has.
#[derive(Debug)]
pub(crate) struct Quota {
    supervisors: Vec<ReplicaService>,
    client: HealthClient,
}

/// The writes that may follow without another check.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// How many more objects may be written.
    objects: u32,
    /// When the batch expires. `None` before the first check.
    end: Option<Instant>,
}

impl Quota {
    /// Returns `None` if a custom chart does not name the supervisors.
    pub(crate) fn new(config: &Config) -> Result<Option<Self>, RuntimeError> {
        let supervisors: Vec<_> =
            config.peer(Component::KubeApiserver).supervisors().into_iter().map(Into::into).collect();
        let client = HealthClient::new(REQUEST_TIMEOUT)?;
        Ok((!supervisors.is_empty()).then_some(Self { supervisors, client }))
    }

    /// Takes one write from `batch`, which it renews if needed. Fails unless etcd has room for it.
    pub(super) async fn reserve(&self, batch: &mut Batch) -> Result<(), ReconcileError> {
        if batch.objects == 0 || batch.end.is_none_or(|end| Instant::now() >= end) {
            *batch = Batch { objects: self.next_report().await?, end: Some(Instant::now() + BATCH_TIME) };
        }
        batch.objects = batch.objects.checked_sub(1).ok_or(ReconcileError::EtcdAlmostFull)?;
        Ok(())
    }

    /// Returns how many objects etcd has room for. The lowest answer counts, because the
    /// supervisors may have asked different members.
    async fn next_report(&self) -> Result<u32, ReconcileError> {
        let deadline = Instant::now() + REPORT_TIMEOUT;
        while Instant::now() < deadline {
            sleep(MEASUREMENT_DELAY).await;

            // Supervisors that do not resolve, respond or know the number are skipped. One answer
            // is enough.
            let resolved = join_all(self.supervisors.iter().map(ReplicaService::resolve)).await;
            let addresses = resolved.into_iter().flatten().flatten();
            let reports = addresses.map(async |address| {
                let signals = self.client.status(&format!("http://{address}")).await.ok()?.signals;
                if signals.are_known() { signals.rewritable_objects } else { None }
            });
            if let Some(objects) = join_all(reports).await.into_iter().flatten().min() {
                return Ok(objects);
            }
        }
        Err(ReconcileError::EtcdSizeUnknown)
    }
}
