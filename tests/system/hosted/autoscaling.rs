//! A real `HorizontalPodAutoscaler` scales the API servers. The cluster has no metrics, so the test
//! moves the autoscaler's bounds.

use std::io::Write as _;
use std::time::Duration;

use base_names::Component;
use serde_json::json;
use test_harness::hosted::{HostedPlane, Release, Tenant, TestNodes, chart, with_release_on};
use test_harness::{Load, assert_no_failures};

/// The Pods of the small preset, without the API server.
const OTHER_PODS: usize = 6;
const TIMEOUT: Duration = Duration::from_secs(240);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_servers_scale_without_a_failed_request_and_resume_after_a_pause() {
    let values = [
        &*Release::values_file("values-small.yaml"),
        "--set=apiServer.replicas=null,apiServer.shutdown.delay=15s,keepStateOnUninstall=true",
    ];
    let nodes = TestNodes::own("autoscaling", |it| it.nodes = 1).await;
    with_release_on(nodes, &values, OTHER_PODS + 1, async |plane, tenant| {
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
    plane.release.wait().await.unwrap();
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
