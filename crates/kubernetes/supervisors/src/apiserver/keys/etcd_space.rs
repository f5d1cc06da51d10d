//! Reports the room in etcd to cluster-bootstrap, which re-encrypts objects and has no access to etcd
//! (`docs/design/keys.md#room-for-re-encryption`).

use std::time::Duration;

use base_fs::FileChanges;
use etcd_planner::encryption::rewritable_objects;
use pki_certificates::RuntimeDirectory;
use supervisor_runtime::Context;
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::etcd::read::{EtcdError, EtcdQuorum};

const INTERVAL: Duration = Duration::from_secs(1);
/// The report if the quota is unknown, so that the re-encryption does not wait for room.
const UNLIMITED: u32 = u32::MAX;

/// Measures while the certificate authority requests re-encryption. Must be called in a `LocalSet`.
pub(crate) fn start(etcd: EtcdQuorum, context: Context) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::task::spawn_local(async move {
        let registry = &context.registry;
        let is_requested =
            || RuntimeDirectory::published_generations(&context.published).rewrite_stored.is_some();
        // What to report if the measurement fails. An external etcd can deny the request, so it counts
        // as unlimited. For our own etcd, nothing is reported.
        let fallback = context.config.etcd.external.is_enabled().then_some(UNLIMITED);
        let mut files = FileChanges::default();

        loop {
            files.changed().await;
            registry.until_awake().await;
            while is_requested() {
                let objects = Box::pin(measure(&etcd)).await.ok().or(fallback);
                registry.signal(|it| it.rewritable_objects = objects);
                tokio::time::sleep(INTERVAL).await;
                // The result expires, because the next request can be slow.
                registry.signal(|it| it.rewritable_objects = None);
            }
        }
    }))
}

/// Returns how many objects the re-encryption may write before it must check etcd's size again.
async fn measure(etcd: &EtcdQuorum) -> Result<u32, EtcdError> {
    let status = etcd.client().await?.status().await?;
    // kine and etcd 3.5 report no quota.
    let quota = u64::try_from(status.db_size_quota()).ok().filter(|quota| *quota > 0);
    Ok(quota.map_or(UNLIMITED, |quota| rewritable_objects(status.db_size().unsigned_abs(), quota)))
}
