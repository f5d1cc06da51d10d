//! A summary of the Pod fields that tests check.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use net::management_api::PodExt as _;

/// One Pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodView {
    /// Its name.
    pub name: String,
    /// Its UID, which distinguishes it from an earlier Pod with the same name.
    pub uid: String,
    /// The value of its component label.
    pub component: String,
    /// The image of its first container.
    pub image: String,
    /// The node that it is bound to.
    pub node: Option<String>,
    /// Its address.
    pub address: Option<String>,
    /// Whether its Ready condition is true.
    pub ready: bool,
    /// Restarts of all its containers.
    pub restarts: i32,
    /// The reasons of waiting containers, such as `ErrImagePull` or `ContainerCreating`.
    pub waiting: Vec<String>,
    /// Whether it is being deleted.
    pub terminating: bool,
    /// Whether its phase is Succeeded or Failed.
    pub finished: bool,
}

/// Lists the Pods of a release, sorted by name. It omits the Pods of etcd's Jobs.
pub async fn pod_views(pods: &Api<Pod>, release: &str) -> Vec<PodView> {
    let labeled = ListParams::default().labels(&format!("app.kubernetes.io/instance={release}"));
    let listed = pods.list(&labeled).await.expect("the Pods are listed");
    let mut views: Vec<PodView> = listed.items.into_iter().map(PodView::from).collect();
    views.retain(|view| !["etcd-preflight", "etcd-storage"].contains(&view.component.as_str()));
    views.sort_by(|one, other| one.name.cmp(&other.name));
    views
}

/// Gets one Pod by name.
pub async fn pod_view(pods: &Api<Pod>, name: &str) -> PodView {
    pods.get(name).await.expect("the Pod exists").into()
}

impl From<Pod> for PodView {
    fn from(pod: Pod) -> Self {
        let finished = pod.is_finished();
        let status = pod.status.unwrap_or_default();
        let all: Vec<_> = [status.init_container_statuses, status.container_statuses]
            .into_iter()
            .flatten()
            .flatten()
            .collect();
        let ready = |kind: &str, status: &str| (kind, status) == ("Ready", "True");

        Self {
            name: pod.metadata.name.unwrap_or_default(),
            uid: pod.metadata.uid.unwrap_or_default(),
            component: pod
                .metadata
                .labels
                .and_then(|mut labels| labels.remove("app.kubernetes.io/component"))
                .unwrap_or_default(),
            image: pod
                .spec
                .as_ref()
                .and_then(|spec| spec.containers.first()?.image.clone())
                .unwrap_or_default(),
            node: pod.spec.and_then(|spec| spec.node_name),
            address: status.pod_ip,
            ready: status
                .conditions
                .iter()
                .flatten()
                .any(|condition| ready(&condition.type_, &condition.status)),
            restarts: all.iter().map(|container| container.restart_count).sum(),
            waiting: all.into_iter().filter_map(|container| container.state?.waiting?.reason).collect(),
            finished,
            terminating: pod.metadata.deletion_timestamp.is_some(),
        }
    }
}
