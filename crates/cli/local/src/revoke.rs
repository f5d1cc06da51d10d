//! Implements `pilothouse rotate admin-kubeconfig`: revokes all earlier admin kubeconfigs.

use std::time::Duration;

use base_fs::{FileError, read_limited};
use base_names::{Component, files};
use net_health::HealthClientError;
use pki_certificates::identities::administrators_group;
use pki_certificates::kubeconfig::embedded_certificates;
use pki_certificates::{CertificateInfo, DesiredKeys, PublishedGenerations};
use tokio::time::{Instant, sleep};

use crate::cluster_name::ClusterName;
use crate::paths::StatePaths;
use crate::plan::Plan;
use crate::rotate::update_desired_keys;
use crate::state_directory::StateError;
use crate::status::collect_status;

/// cluster-bootstrap compares its inputs every 5 s, and a round may take 20 s.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A kubeconfig has a few KiB.
const MAX_BYTES: u64 = 256 * 1024;

/// The earlier kubeconfigs may still work.
#[derive(Debug, thiserror::Error)]
pub enum RevokeError {
    /// The state directory cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The published or the desired number cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The instances cannot be asked for their status.
    #[error(transparent)]
    Status(#[from] HealthClientError),
    /// The revocation is recorded, and takes effect once the control plane works.
    #[error("the revocation is recorded, but is not complete yet: {reason}")]
    Pending {
        /// What has not happened.
        reason: String,
    },
}

/// Raises the admin kubeconfig number, and returns it once only the new kubeconfig is authorized.
pub async fn revoke_admin_kubeconfigs(paths: &StatePaths, name: &ClusterName) -> Result<u64, RevokeError> {
    let plan = Plan::load(paths, name)?;
    let published = read_limited(&paths.trust().join(files::GENERATIONS), MAX_BYTES)?;
    let number = PublishedGenerations::parse(&published).admin_kubeconfig.unwrap_or(1).saturating_add(1);
    let requested = DesiredKeys { admin_kubeconfig: number, ..DesiredKeys::default() };
    update_desired_keys(&paths.desired_keys(), |desired| desired.or(requested)).await?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let Some(reason) = pending(&plan, paths, number).await? else { return Ok(number) };
        if Instant::now() >= deadline {
            return Err(RevokeError::Pending { reason });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns what the revocation is still waiting for.
async fn pending(plan: &Plan, paths: &StatePaths, number: u64) -> Result<Option<String>, HealthClientError> {
    for status in collect_status(plan, paths).await? {
        let bound = status.key_generations.get(PublishedGenerations::ADMIN_KUBECONFIG);
        if status.component == Component::ClusterBootstrap && bound.is_none_or(|bound| *bound < number) {
            let reason = status.last_observation.unwrap_or(status.reason);
            return Ok(Some(format!("{} has not updated the ClusterRoleBinding ({reason})", status.name)));
        }
    }
    let kubeconfig = read_limited(&paths.kubeconfig(), MAX_BYTES).unwrap_or_default();
    let certificates = embedded_certificates(&String::from_utf8_lossy(&kubeconfig)).clients;
    let group = certificates
        .first()
        .and_then(|pem| CertificateInfo::parse(pem, None, None).ok()?.contents.organization);
    let is_renewed = group == Some(administrators_group(number));
    Ok((!is_renewed).then(|| format!("{} has not been renewed", paths.kubeconfig().display())))
}
