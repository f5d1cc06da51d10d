//! The requests to a management cluster with which `fence` and `restore` stop a release.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use base_names::labels::{FENCE, selector};
use base_names::{Component, ReleaseObjects};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{AttachParams, AttachedProcess, DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use supervisor_runtime::Fence;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};

use crate::backup::in_pod::within;
use crate::status::Access;

/// The shortest safe grace period, in seconds. It suits Pods for which no other replica takes over,
/// because draining them would only make the outage longer. With 0, a Pod would disappear before the
/// kubelet has confirmed that its containers have exited.
pub(crate) const IMMEDIATELY: Option<u32> = Some(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
/// A working kubelet removes a Pod within this time after its grace period.
const OVERDUE_SECONDS: i64 = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The buffer for each direction of [`Release::connect`].
const PIPE_BYTES: usize = 256 * 1024;

/// The Pods of a release, and its records: the ConfigMaps in which the supervisors keep their state.
pub(crate) struct Release<'a> {
    access: &'a Access,
    pub(crate) objects: ReleaseObjects,
    maps: Api<ConfigMap>,
    pods: Api<Pod>,
}

impl<'a> Release<'a> {
    pub(crate) async fn open(access: &'a Access) -> Result<Self> {
        let management = access.connect().await?;
        Ok(Self {
            access,
            objects: ReleaseObjects::of(access.release.as_str()),
            maps: Api::namespaced(management.client.clone(), &management.namespace),
            pods: Api::namespaced(management.client, &management.namespace),
        })
    }

    pub(crate) async fn record(&self, name: &str) -> Result<ConfigMap> {
        let found = within(self.access, &format!("get ConfigMap {name}"), self.maps.get_opt(name)).await?;
        found.with_context(|| {
            format!(
                "ConfigMap {name} does not exist; check --release and --namespace, and wait a minute \
                 after an install"
            )
        })
    }

    /// Returns the fence annotation of a record.
    pub(crate) async fn fence(&self, record: &str) -> Result<Option<Fence>> {
        Ok(self.record(record).await?.annotations().get(FENCE).map(String::as_str).map(Fence::parse))
    }

    /// Sets the fence annotation of a record, or removes it if `fence` is `None`.
    pub(crate) async fn set_fence(&self, record: &str, fence: Option<&Fence>) -> Result<()> {
        let value = fence.map(Fence::to_json);
        let patch = Patch::Merge(serde_json::json!({"metadata": {"annotations": {FENCE: value}}}));
        let action = format!("patch ConfigMap {record}");
        within(self.access, &action, self.maps.patch(record, &PatchParams::default(), &patch)).await.map(drop)
    }

    fn selected(&self, components: &[Component]) -> ListParams {
        ListParams::default().labels(&selector(&self.objects, components))
    }

    pub(crate) async fn pods(&self, components: &[Component]) -> Result<Vec<Pod>> {
        Ok(within(self.access, "list pods", self.pods.list(&self.selected(components))).await?.items)
    }

    /// Runs the subcommand `connect` in a Pod of etcd or etcd-backup.
    pub(crate) async fn connect(&self, component: Component, pod: &str) -> Result<AttachedProcess> {
        // etcd runs in the upstream image, and an init container copies its supervisor to
        // /pilothouse. The image of etcd-backup has the binary in its root directory.
        let directory = if component == Component::Etcd { "/pilothouse" } else { "" };
        let command = [format!("{directory}/{}", component.supervisor()), "connect".to_owned()];
        let attach = AttachParams::default().container(component.name()).stdin(true).stderr(false);
        let attach = attach.max_stdin_buf_size(PIPE_BYTES).max_stdout_buf_size(PIPE_BYTES);

        let action = format!("run a command in Pod {pod}");
        within(self.access, &action, Box::pin(self.pods.exec(pod, command, &attach))).await
    }

    /// Fails if the user may not delete Pods, or if a kubelet has not removed a deleted Pod in time.
    pub(crate) async fn check_stoppable(&self, components: &[Component]) -> Result<()> {
        self.delete(components, &DeleteParams::default().dry_run()).await?;

        let overdue_before = OffsetDateTime::now_utc().unix_timestamp() - OVERDUE_SECONDS;
        for pod in self.pods(components).await? {
            let end_of_grace_period = pod.metadata.deletion_timestamp.as_ref();
            if end_of_grace_period.is_some_and(|time| time.0.as_second() < overdue_before) {
                return Err(still_running(pod));
            }
        }
        Ok(())
    }

    async fn delete(&self, components: &[Component], options: &DeleteParams) -> Result<()> {
        let selection = self.selected(components);
        within(self.access, "delete pods", self.pods.delete_collection(options, &selection)).await?;
        Ok(())
    }

    /// Deletes the Pods of these components, and waits until their kubelets have removed them. Their
    /// replacements are not awaited, because the fence already applies to them. If
    /// `grace_period_seconds` is `None`, each Pod gets the grace period from its spec.
    pub(crate) async fn stop(
        &self,
        components: &[Component],
        grace_period_seconds: Option<u32>,
    ) -> Result<()> {
        let deleted = self.pods(components).await?;
        self.delete(components, &DeleteParams { grace_period_seconds, ..DeleteParams::default() }).await?;

        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            let current = self.pods(components).await?;
            let remaining = current.into_iter().find(|pod| deleted.iter().any(|it| it.uid() == pod.uid()));
            let Some(remaining) = remaining else { return Ok(()) };
            if Instant::now() >= deadline {
                return Err(still_running(remaining));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn still_running(pod: Pod) -> anyhow::Error {
    let name = pod.name_any();
    let node = pod.spec.and_then(|spec| spec.node_name).unwrap_or_default();
    anyhow!("Pod {name} may still run on node {node}; repair the node, or power it off and delete the Node")
}
