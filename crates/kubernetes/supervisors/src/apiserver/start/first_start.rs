//! Lets one API server initialize an empty etcd before the others start. The lock expires by
//! itself, so a failed holder delays the others by at most 30 s.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use base_wait::{CheckResult, Condition, Pace, Progress, wait_for};
use etcd_client::{Client, KeyValue, PutOptions};
use supervisor_runtime::probes::health::HealthResponse;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::etcd::read::{EtcdCluster, EtcdError, EtcdQuorum, put_if_unchanged};

/// One of the supervisor's own keys. With an etcd lease, it names the lock holder. Without a
/// lease, it marks etcd as initialized.
const KEY: &str = "first-start";
/// The value of the key once etcd is initialized.
const INITIALIZED: &str = "an API server has been ready";
/// The /readyz check that passes once Service IPs and ports are initialized.
const ALLOCATION: &str = "poststarthook/start-service-ip-repair-controllers";
/// Lifetime of the lock, and longest wait for it. A start takes 3 s, or 10 s on a busy machine.
/// kube-apiserver allows itself a minute for its first writes.
const LOCK_TTL_SECONDS: u16 = 30;
const LOCK_TTL: Duration = Duration::from_secs(LOCK_TTL_SECONDS as u64);
/// The revision that etcd compares for a key that does not exist.
const MISSING_KEY_REVISION: i64 = 0;
/// The lease ID of a key that has no lease.
const NO_LEASE: i64 = 0;

/// The lock for the first start against an etcd cluster.
///
/// API servers that start together on an empty etcd race to create the same objects. A server that
/// loses the race for the port allocation four times within 10 ms stays unready for a minute and
/// then exits (kubernetes/kubernetes#130377,
/// `pkg/registry/core/service/portallocator/controller/repair.go`). A single server also becomes
/// ready sooner.
#[derive(Debug)]
pub(crate) struct FirstStart {
    etcd: EtcdQuorum,
    /// The name under which this API server holds the lock. It is unique among the API servers.
    instance: String,
    /// The etcd cluster that is known to be initialized.
    initialized: Rc<Cell<Option<EtcdCluster>>>,
    /// The task that last tried to mark etcd as initialized.
    marking: RefCell<Option<AbortOnDropHandle<()>>>,
}

impl FirstStart {
    pub(crate) fn new(etcd: EtcdQuorum, instance: &str) -> Self {
        Self { etcd, instance: instance.to_owned(), initialized: Rc::default(), marking: RefCell::default() }
    }

    /// Waits until this API server may start. Returns immediately if `cluster` is initialized.
    pub(crate) async fn wait_for_lock(&self, cluster: EtcdCluster, progress: &dyn Progress) {
        if self.initialized.get() == Some(cluster) {
            return;
        }
        if timeout(LOCK_TTL, wait_for(&mut MayStart(self), Pace::EAGER, progress)).await.is_err() {
            tracing::warn!(waited = ?LOCK_TTL, "the first API server is still not ready; starting anyway");
        }
    }

    /// Marks etcd as initialized, in the background, once the child's /readyz shows that other API
    /// servers can no longer interfere. Must be called in a `LocalSet`.
    pub(crate) fn observe(&self, readyz: &HealthResponse, cluster: EtcdCluster) {
        if !has_allocated(readyz) {
            return;
        }

        let mut marking = self.marking.borrow_mut();
        let in_progress = marking.as_ref().is_some_and(|marking| !marking.is_finished());
        if in_progress || self.initialized.get() == Some(cluster) {
            return;
        }

        let etcd = self.etcd.clone();
        let initialized = Rc::clone(&self.initialized);
        *marking = Some(AbortOnDropHandle::new(tokio::task::spawn_local(async move {
            match mark_initialized(&etcd).await {
                Ok(Some(cluster)) => {
                    tracing::info!("etcd is initialized; the other API servers may start");
                    initialized.set(Some(cluster));
                }
                // The next health poll retries.
                Ok(None) => {}
                Err(error) => tracing::debug!(%error, "cannot mark etcd as initialized"),
            }
        })));
    }

    /// Takes the lock if it is free. This API server may start if it holds the lock, or if etcd is
    /// initialized.
    async fn try_proceed(&self) -> Result<CheckResult<()>, EtcdError> {
        let mut client = self.etcd.client().await?;
        let found = client.get(self.etcd.key(KEY), None).await?;
        let Some(entry) = found.kvs().first() else {
            return Ok(if try_lock(&mut client, &self.etcd.key(KEY), &self.instance).await? {
                CheckResult::Met(())
            } else {
                CheckResult::NotYet("another API server has just started".to_owned())
            });
        };

        // Without a lease, the key marks etcd as initialized.
        if entry.lease() == NO_LEASE {
            self.initialized.set(found.header().map(|header| EtcdCluster(header.cluster_id())));
            return Ok(CheckResult::Met(()));
        }

        let holder = String::from_utf8_lossy(entry.value());
        Ok(if holder == self.instance {
            // Held by an earlier process or child of this instance.
            CheckResult::Met(())
        } else {
            CheckResult::NotYet(format!("{holder} is initializing etcd"))
        })
    }
}

/// Returns whether the check [`ALLOCATION`] has passed. Only that one matters, because
/// kube-apiserver retries its other initial writes until they succeed.
fn has_allocated(readyz: &HealthResponse) -> bool {
    match readyz {
        HealthResponse::Healthy => true,
        HealthResponse::Failing(checks) => !checks.iter().any(|check| check == ALLOCATION),
        HealthResponse::Other(_)
        | HealthResponse::TimedOut
        | HealthResponse::BadCertificate(_)
        | HealthResponse::Unreachable(_) => false,
    }
}

/// Tries to acquire the lock. Returns `false` if another API server holds it.
async fn try_lock(client: &mut Client, key: &str, instance: &str) -> Result<bool, EtcdError> {
    let lease = client.lease_grant(LOCK_TTL_SECONDS.into(), None).await?.id();
    let leased = PutOptions::new().with_lease(lease);
    let taken = client.txn(put_if_unchanged(key, MISSING_KEY_REVISION, instance, Some(leased))).await?;
    if taken.succeeded() {
        tracing::info!("initializing etcd; the other API servers wait for this one");
    } else {
        // Best effort: the lease expires anyway.
        let _unused = client.lease_revoke(lease).await;
    }
    Ok(taken.succeeded())
}

/// Marks etcd as initialized, permanently. Returns `None` if the lock has changed meanwhile.
async fn mark_initialized(etcd: &EtcdQuorum) -> Result<Option<EtcdCluster>, EtcdError> {
    let mut client = etcd.client().await?;
    let key = etcd.key(KEY);
    let revision = client
        .get(key.as_str(), None)
        .await?
        .kvs()
        .first()
        .map_or(MISSING_KEY_REVISION, KeyValue::mod_revision);

    let response = client.txn(put_if_unchanged(&key, revision, INITIALIZED, None)).await?;
    let cluster = EtcdCluster(response.header().ok_or(EtcdError::NoHeader)?.cluster_id());
    Ok(response.succeeded().then_some(cluster))
}

/// The condition that this API server holds the lock, or no longer needs it.
struct MayStart<'a>(&'a FirstStart);

impl Condition for MayStart<'_> {
    type Output = ();

    fn awaits(&self) -> String {
        "the first API server to be ready".to_owned()
    }

    async fn check(&mut self) -> CheckResult<()> {
        self.0.try_proceed().await.unwrap_or_else(|error| CheckResult::NotYet(error.to_string()))
    }
}
