//! `pilothouse fence` and `unfence`, which stop and start the source of a move (ADR 51).
//!
//! The annotation on the version record keeps new API servers from starting. The one on the cluster
//! record does the same for etcd-backup, and holds the Helm values that select the last revision.

use std::time::Duration;

use base_names::labels::{FENCE, selector};
use base_names::{Component, ReleaseObjects};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use tokio::time::{Instant, sleep};

use crate::backup::in_pod::within;
use crate::backup::{BackupError, Request, ask_hosted};
use crate::status::Access;

/// No other replica takes over, so draining would only make the outage longer. With 0, the Pod would
/// disappear before the kubelet has confirmed that its containers have exited.
const API_SERVER_GRACE_SECONDS: u32 = 1;
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Stops the API servers, stores the last revision and stops the backup. Returns the Helm values that
/// restore that revision. After an error or an interruption, another call continues.
pub(crate) async fn fence(access: &Access, report: fn(&str)) -> Result<String, BackupError> {
    let source = Source::open(access).await?;
    let (version_record, cluster_record) = (source.objects.version_record(), source.objects.cluster_record());
    if source.annotation(&version_record).await?.is_none() {
        // API servers may have run since an earlier fence, so its revision is not the last one.
        source.annotate(&cluster_record, None).await?;
        report("Checking the backup.");
        source.flush().await?;
        source.annotate(&version_record, Some("true")).await?;
    }
    let finish = async {
        report("Stopping the API servers.");
        source.stop(Component::KubeApiserver, Some(API_SERVER_GRACE_SECONDS)).await?;
        let values = if let Some(values) = source.annotation(&cluster_record).await? {
            values
        } else {
            report("Storing the last revision.");
            let values = source.flush().await?;
            source.annotate(&cluster_record, Some(&values)).await?;
            values
        };
        // A timeline that continues after the target's has begun would make later restores ambiguous.
        report("Stopping the backup.");
        source.stop(Component::EtcdBackup, None).await?;
        source.annotation(&version_record).await?.ok_or(BackupError::Unfenced)?;
        Ok(values)
    };
    Box::pin(finish).await.map_err(|error| BackupError::UnfinishedFence(Box::new(error)))
}

/// Lets the API servers and the backup of a fenced release start again.
pub(crate) async fn unfence(access: &Access) -> Result<(), BackupError> {
    let source = Source::open(access).await?;
    // The recorded revision must be gone before an API server can write.
    source.annotate(&source.objects.cluster_record(), None).await?;
    source.annotate(&source.objects.version_record(), None).await
}

struct Source<'a> {
    access: &'a Access,
    objects: ReleaseObjects,
    maps: Api<ConfigMap>,
    pods: Api<Pod>,
}

impl<'a> Source<'a> {
    async fn open(access: &'a Access) -> Result<Self, BackupError> {
        let management = access.connect().await?;
        Ok(Self {
            access,
            objects: ReleaseObjects::of(access.release.as_str()),
            maps: Api::namespaced(management.client.clone(), &management.namespace),
            pods: Api::namespaced(management.client, &management.namespace),
        })
    }

    async fn annotation(&self, name: &str) -> Result<Option<String>, BackupError> {
        let found = within(self.access, &format!("get ConfigMap {name}"), self.maps.get_opt(name)).await?;
        Ok(found.ok_or_else(|| BackupError::NoRecord(name.to_owned()))?.annotations().get(FENCE).cloned())
    }

    async fn annotate(&self, name: &str, value: Option<&str>) -> Result<(), BackupError> {
        let patch = Patch::Merge(serde_json::json!({"metadata": {"annotations": {FENCE: value}}}));
        let action = format!("patch ConfigMap {name}");
        within(self.access, &action, self.maps.patch(name, &PatchParams::default(), &patch)).await.map(drop)
    }

    async fn flush(&self) -> Result<String, BackupError> {
        let response = Box::pin(ask_hosted(self.access, Request::Flush)).await?;
        if response.success {
            Ok(response.text)
        } else {
            Err(BackupError::Flush(response.text.trim().into()))
        }
    }

    /// Deletes the Pods of a component, and waits until their kubelets have removed them. Pods that are
    /// not in the first list were created after the annotation, so they do not start.
    async fn stop(&self, component: Component, grace_period_seconds: Option<u32>) -> Result<(), BackupError> {
        let selected = ListParams::default().labels(&selector(&self.objects, &[component]));
        let list = async || within(self.access, "list pods", self.pods.list(&selected)).await;
        let old = list().await?;
        let options = DeleteParams { grace_period_seconds, ..DeleteParams::default() };
        within(self.access, "delete pods", self.pods.delete_collection(&options, &selected)).await?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while let Some(left) =
            list().await?.into_iter().find(|pod| old.iter().any(|it| it.uid() == pod.uid()))
        {
            if Instant::now() >= deadline {
                let pod = left.name_any();
                let node = left.spec.and_then(|spec| spec.node_name).unwrap_or_default();
                return Err(BackupError::StillRunning { pod, node });
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
