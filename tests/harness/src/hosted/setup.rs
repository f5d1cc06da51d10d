//! The common test setup: one healthy release on a management cluster.

use std::time::Duration;

use crate::hosted::api::HostedApi;
use crate::hosted::helm::Helm;
use crate::hosted::inspect::HostedPlane;
use crate::hosted::release::Release;
use crate::hosted::tenant::Tenant;
use crate::hosted::test_nodes::{TestNodes, helm_binary};

/// The time for an install on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(240);
/// The nodes' disks are small.
const VOLUMES: [&str; 2] = ["--set=etcd.storage.size=1Gi", "--set=etcd.quota=512Mi"];

/// Installs the release `demo` on three new nodes, waits for its `pods`, and runs `change`.
pub async fn with_release(
    name: &str,
    arguments: &[&str],
    pods: usize,
    change: impl AsyncFnOnce(&HostedPlane<'_>, &Tenant),
) {
    with_release_on(TestNodes::own(name, |_| ()).await, arguments, pods, change).await;
}

/// Like [`with_release`], on an existing cluster.
pub async fn with_release_on(
    nodes: TestNodes,
    arguments: &[&str],
    pods: usize,
    change: impl AsyncFnOnce(&HostedPlane<'_>, &Tenant),
) {
    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "tenant").await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let release = Release::new(&tenant, &helm, "demo", &[&VOLUMES[..], arguments].concat());
    release.install().await;
    let hosted = HostedApi::new(&nodes.cluster, &tenant, &release, TIMEOUT).await;
    let plane = HostedPlane { cluster: &nodes.cluster, release: &release, hosted: &hosted, pods };
    plane.until_healthy(TIMEOUT).await;
    Box::pin(change(&plane, &tenant)).await;
    nodes.finish().await;
}
