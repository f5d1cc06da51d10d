//! Rotates all CAs under load by incrementing one Helm value. Clients follow the kubeconfig Secret.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use pki_certificates::Authority;
use test_harness::hosted::{HostedPlane, Tenant, TestNodes, with_release_on};
use test_harness::{Load, Phase, Plane as _};

use crate::scenarios::ca_rotation::{Before, assert_is_new_ca, kill_at_every_stage};

const PODS: usize = 13;
const READY_TIMEOUT: Duration = Duration::from_secs(240);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 8 minutes"]
async fn one_value_rotates_all_cas() {
    let settings = [
        "--set=scheduler.replicas=1",
        // Shorten the four API server restarts.
        "--set=apiServer.shutdown.delay=8s",
        "--set=apiServer.shutdown.watchGracePeriod=8s",
        "--set=certificateAuthority.rotation.certificateAuthorityOverlap=30s",
    ];
    with_release_on(TestNodes::shared(3).await, &settings, PODS, async |plane, tenant| {
        Box::pin(rotate_cas(plane, tenant)).await;
    })
    .await;
}

async fn rotate_cas(plane: &HostedPlane<'_>, tenant: &Tenant) {
    let old = Before::save(plane).await;
    let load = Load::start(plane.cluster, 1, plane.hosted).await;
    plane.start_rotation("certificate-authorities").await.unwrap();
    let stages = kill_at_every_stage(plane, |_| {}).await;
    assert!(stages.contains(&Phase::Dropped), "{stages:?}");
    plane.until_healthy(READY_TIMEOUT).await;
    let report = load.finish("all CAs rotated").await;
    assert_eq!(report.failed_reads(), 0, "{}", report.text());
    // etcd's leadership moves twice, once for each bundle.
    assert!(report.failed_writes() <= 2, "{}", report.text());

    Box::pin(old.assert_replaced(plane)).await;
    let bundles =
        tenant.objects::<ConfigMap>().get(&plane.release.objects().trust()).await.unwrap().data.unwrap();
    for authority in Authority::ALL {
        assert_is_new_ca(authority.name(), bundles[authority.bundle()].as_bytes());
    }
}
