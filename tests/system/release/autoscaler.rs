//! A real `HorizontalPodAutoscaler` scales the API servers. The cluster has no metrics, so the test
//! moves the autoscaler's bounds.

use std::io::Write as _;
use std::time::Duration;

use base_names::Component;
use management_cluster::ManagementCluster;
use serde_json::json;
use test_harness::hosted::{HostedPlane, Tenant, chart};
use test_harness::{Load, assert_no_failures};

use super::installations::{SMALL_PODS, new_tenant, with_small};

/// The Pods of the small preset, without the API server.
const OTHER_PODS: usize = SMALL_PODS - 1;
const TIMEOUT: Duration = Duration::from_secs(240);

pub(super) async fn scale_and_pause(cluster: &ManagementCluster) {
    let values = ["--set=apiServer.autoscaled=true,apiServer.shutdown.delay=15s,keepStateOnUninstall=true"];
    let tenant = &new_tenant(cluster).await;
    with_small(cluster, tenant, &values, SMALL_PODS, async |plane| {
        Box::pin(scale_under_load(plane, tenant)).await;

        plane.release.upgrade(&chart(), &["--set=paused=true"]).await;
        plane.release.wait().await.unwrap();
        plane.release.until_ready(0, TIMEOUT).await;
        plane.release.upgrade(&chart(), &[]).await;
        plane.release.until_ready(OTHER_PODS + 2, TIMEOUT).await;
        plane.release.wait().await.unwrap();
    })
    .await;
}

async fn scale_under_load(plane: &HostedPlane<'_>, tenant: &Tenant) {
    scale(plane, tenant, 2).await;
    let load = Load::start(plane.cluster, 1, plane.hosted).await;
    scale(plane, tenant, 4).await;
    let servers = plane.uids_of(Component::KubeApiserver).await;
    plane.release.upgrade(&chart(), &[]).await;
    plane.release.wait().await.unwrap();
    assert_eq!(plane.uids_of(Component::KubeApiserver).await, servers, "an upgrade keeps the replicas");
    load.wait_for_progress().await;
    load.mark("scaling down");
    scale(plane, tenant, 2).await;
    assert_no_failures(&load.finish("API servers scaled from 2 to 4 to 2").await);
}

/// Returns when exactly this many API servers exist and are ready.
async fn scale(plane: &HostedPlane<'_>, tenant: &Tenant, replicas: usize) {
    let name = plane.release.objects().component(Component::KubeApiserver);
    let autoscaler = json!({
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": name},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name},
            "minReplicas": replicas,
            "maxReplicas": replicas,
        },
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().write_all(autoscaler.to_string().as_bytes()).unwrap();
    tenant.kubectl(&["apply", "--filename", file.path().to_str().unwrap()]).await.unwrap();
    plane.release.until_ready(OTHER_PODS + replicas, TIMEOUT).await;
}
