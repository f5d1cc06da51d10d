//! Orders the shutdown of a paused release: the API servers, then the backup, then etcd
//! (`docs/design/supervisors.md#pause`).

use std::time::Duration;

use base_names::{Component, ReleaseObjects, labels};
use base_wait::Progress;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use kube::core::{ObjectMeta, PartialObjectMeta};
use net::management_api::{ManagementApi, ManagementError, PodExt as _, find, list};
use tokio::time::{Instant, sleep, timeout};

use crate::config::Config;
use crate::config::process::Location;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a shutdown waits to learn whether the release is paused.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(4);

/// A component that stops after others in a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PauseOrder {
    /// etcd-backup waits for the API servers, which accept writes while they drain.
    Backup,
    /// etcd waits for the API servers and the backup.
    Etcd,
}

impl PauseOrder {
    fn predecessors(self) -> &'static [Component] {
        match self {
            Self::Backup => &[Component::KubeApiserver],
            Self::Etcd => &[Component::KubeApiserver, Component::EtcdBackup],
        }
    }

    /// How long this component waits for the others to stop first. If an API server does not stop,
    /// etcd gives up first and exits within 35 s. That ends the writes while the backup still runs.
    /// The chart's grace period for etcd-backup includes its timeout.
    fn timeout(self) -> Duration {
        Duration::from_secs(match self {
            Self::Backup => 130,
            Self::Etcd => 90,
        })
    }

    /// Waits until this component may stop. Outside a pause, that takes one request. Returns `true`
    /// only if the release is paused and the components that stop first have exited. After a
    /// timeout or a resume, it returns `false`.
    pub async fn wait(self, api: &ManagementApi, config: &Config, progress: &dyn Progress) -> bool {
        // Only a release can be paused. Its name follows from the ConfigMap of the cluster record.
        let record = config.state.cluster_record.as_ref().and_then(Location::object);
        let Some(release) = record.as_deref().and_then(ReleaseObjects::of_cluster_record) else {
            return false;
        };

        let selector = labels::selector(&release, self.predecessors());
        let is_paused = async || self.is_paused(api, &release).await;
        let blocker = async || find_blocker(api, &selector).await;
        Box::pin(wait_in_pause(self.timeout(), is_paused, blocker, progress)).await
    }

    /// Asks whether the release is paused. Returns `None` if the request should be repeated.
    async fn is_paused(self, api: &ManagementApi, release: &ReleaseObjects) -> Option<bool> {
        match Box::pin(self.workload(api, release)).await {
            Ok(workload) => Some(workload.is_some_and(|it| has_paused_label(&it))),
            // An uninstall removes the permission, and a custom chart may not grant it.
            Err(error) if error.is_forbidden() || error.is_unauthorized() => Some(false),
            Err(_) => None,
        }
    }

    /// Reads this component's own workload. The update that scales it to 0 also sets the label, whereas
    /// the other workloads may not be updated yet.
    async fn workload(
        self,
        api: &ManagementApi,
        release: &ReleaseObjects,
    ) -> Result<Option<ObjectMeta>, ManagementError> {
        Ok(match self {
            Self::Backup => {
                let name = release.component(Component::EtcdBackup);
                find::<PartialObjectMeta<Deployment>>(api, &name).await?.map(|it| it.metadata)
            }
            Self::Etcd => {
                let name = release.component(Component::Etcd);
                find::<PartialObjectMeta<StatefulSet>>(api, &name).await?.map(|it| it.metadata)
            }
        })
    }
}

/// Returns the name of a selected Pod that has not finished. If the request fails, returns its error
/// instead, because the Pods may still run.
async fn find_blocker(api: &ManagementApi, selector: &str) -> Option<String> {
    match Box::pin(list::<Pod>(api, selector)).await {
        Ok(pods) => pods.into_iter().find(|pod| !pod.is_finished()).and_then(|pod| pod.metadata.name),
        Err(error) => Some(error.summary()),
    }
}

fn has_paused_label(workload: &ObjectMeta) -> bool {
    workload.labels.as_ref().is_some_and(|it| it.contains_key(labels::PAUSED))
}

/// Waits for up to `limit` while the release is paused and `blocker` names something to wait for.
/// `is_paused` returns `None` if it cannot tell. The result is that of [`PauseOrder::wait`].
async fn wait_in_pause(
    limit: Duration,
    is_paused: impl AsyncFn() -> Option<bool>,
    blocker: impl AsyncFn() -> Option<String>,
    progress: &dyn Progress,
) -> bool {
    let started = Instant::now();
    let detect = async {
        loop {
            if let Some(paused) = is_paused().await {
                return paused;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    // Without an answer in time, stop as if there were no pause.
    if !timeout(DETECTION_TIMEOUT, detect).await.unwrap_or(false) {
        return false;
    }

    let wait = async {
        while let Some(seen) = blocker().await {
            progress.waiting("the Pods that stop first in a pause", Some(&seen));
            sleep(POLL_INTERVAL).await;
            // After a resume, new Pods take the place of the old ones.
            if is_paused().await == Some(false) {
                return false;
            }
        }
        true
    };
    timeout(limit.saturating_sub(started.elapsed()), wait).await.unwrap_or_else(|_elapsed| {
        tracing::warn!(
            timeout = ?limit,
            "the Pods that stop first in a pause may still run; stopping anyway"
        );
        false
    })
}

#[cfg(test)]
mod tests {
    use base_wait::Silent;

    use super::*;

    /// Returns the duration of the wait. All times are seconds since SIGTERM.
    async fn waited(is_paused_at: fn(u64) -> Option<bool>, others_stop_at: u64) -> u64 {
        let started = Instant::now();
        let now = || started.elapsed().as_secs();
        let blocker = async || (now() < others_stop_at).then(String::new);
        let is_last =
            wait_in_pause(Duration::from_secs(90), async || is_paused_at(now()), blocker, &Silent).await;
        assert_eq!(is_last, now() >= others_stop_at);
        now()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_pause_delays_a_shutdown_and_never_for_longer_than_the_timeout() {
        assert_eq!(waited(|_| Some(false), 20).await, 0, "a rollout");
        assert_eq!(waited(|_| None, 20).await, 4, "the management API is down");
        assert_eq!(waited(|_| Some(true), 20).await, 20, "a pause");
        assert_eq!(waited(|at| (at == 2).then_some(true), 20).await, 20, "most requests fail");
        assert_eq!(waited(|at| Some(at < 5), 20).await, 5, "a resume");
        assert_eq!(waited(|_| Some(true), 1000).await, 90, "a dead node");
    }
}
