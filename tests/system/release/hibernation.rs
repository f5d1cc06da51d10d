//! An idle control plane hibernates until its next request.

use base_names::Component::KubeApiserver;
use management_cluster::ManagementCluster;
use test_harness::hosted::HostedPlane;
use test_harness::{Plane as _, SETTLE_TIMEOUT, eventually};

use super::installations::{SMALL_PODS, new_tenant, with_small};
use crate::hosted::hibernation::wake;
use crate::scenarios::hibernation::assert_checks_do_not_wake;

const VALUES: [&str; 2] = [
    "--set=hibernation.after=5s,hibernation.freezeFor=30s",
    // The guide advises this for a wake without a freeze.
    "--set-json=apiServer.extraEnv=[]",
];

pub(super) async fn sleep_and_wake(cluster: &ManagementCluster) {
    with_small(cluster, &new_tenant(cluster).await, &VALUES, SMALL_PODS, async |plane| {
        plane.until_asleep(SETTLE_TIMEOUT).await;
        let frozen = api_server(plane).await.expect("the frozen API server exists");
        wake(plane).await;
        assert_eq!(api_server(plane).await, Some(frozen), "the wake resumes the frozen process");

        assert_checks_do_not_wake(plane).await;
        let has_exited = async || api_server(plane).await.map_or(Ok(()), Err);
        eventually("the API server stops after the freeze", SETTLE_TIMEOUT, has_exited).await;
        plane.until_asleep(SETTLE_TIMEOUT).await;
        wake(plane).await;
        let written = plane.hosted.kubectl(1, &["get", "configmaps", "-o=name"]).await.unwrap();
        assert_eq!(written.matches("/wake-").count(), 2, "{written}");
    })
    .await;
}

/// Returns the PID of kube-apiserver.
async fn api_server(plane: &HostedPlane<'_>) -> Option<u32> {
    plane.replicas(KubeApiserver).await[0].child
}
