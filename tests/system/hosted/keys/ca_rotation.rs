//! Rotates all CAs under load by incrementing one Helm value.
//!
//! Clients follow the kubeconfig Secret. All certificate-authority Pods are killed at each stage.

use std::collections::BTreeMap;
use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::ConfigMap;
use pki_certificates::{Authority, CertificateInfo, bundle_certificates};
use test_harness::eventually;
use test_harness::hosted::{HostedPlane, Load, Release, Status, Tenant, chart, with_release};
use tokio::time::Instant;

const PODS: usize = 13;
const READY_TIMEOUT: Duration = Duration::from_secs(240);
/// Covers two rounds of etcd and API server restarts, a minute to reload certificates, and two
/// overlaps.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(480);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "nightly: about 8 minutes"]
async fn one_value_rotates_all_cas() {
    let settings = [
        "--set=scheduler.replicas=1",
        // Shorten the four API server restarts.
        "--set=apiServer.shutdown.delay=8s",
        "--set=apiServer.shutdown.watchGracePeriod=8s",
        "--set=certificateAuthority.rotation.certificateAuthorityOverlap=30s",
    ];
    with_release("authorities", &settings, PODS, async |plane, tenant| {
        Box::pin(rotate_cas(plane, tenant)).await;
    })
    .await;
}

async fn rotate_cas(plane: &HostedPlane<'_>, tenant: &Tenant) {
    let HostedPlane { cluster, release, hosted, .. } = plane;
    let before = bundles(tenant, release).await;
    let old = std::fs::read(hosted.kubeconfig()).unwrap();

    let load = Load::start(cluster, 1, hosted).await;
    load.mark("value raised");
    let started = Instant::now();
    release.upgrade(&chart(), &["--set=certificateAuthority.rotation.certificateAuthorities=2"]).await;
    let mut stages: Vec<String> = Vec::new();
    eventually("the rotation is complete", ROTATION_TIMEOUT, async || {
        hosted.refresh_kubeconfig(tenant, release).await;
        let mut rotations = Status::of(release, tenant.kubeconfig()).await.rotations();
        let reported = rotations.remove("certificate-authorities").ok_or("no rotation is reported")?;
        if !stages.contains(&reported.stage) {
            println!("{:.0?}: {}", started.elapsed(), reported.stage);
            stages.push(reported.stage.clone());
            // The new Pods must resume from the stored state.
            plane.force_delete(Component::CertificateAuthority).await;
        }
        if reported.key == 2 && !reported.in_progress { Ok(()) } else { Err(format!("{reported:?}")) }
    })
    .await;
    plane.until_healthy(READY_TIMEOUT).await;
    let report = load.finish(&format!("all CAs rotated in {:.0?}", started.elapsed())).await;
    assert_eq!(report.failed_reads(), 0, "{}", report.text());
    // etcd's leadership moves twice, once for each bundle.
    assert!(report.failed_writes() <= 2, "{}", report.text());
    assert!(stages.iter().any(|stage| stage.contains("CA 1 is dropped")), "{stages:?}");

    let after = bundles(tenant, release).await;
    for authority in Authority::ALL {
        let name = authority.name();
        assert_ne!(before[name], after[name], "{name}");
        let certificates = bundle_certificates(after[name].as_bytes()).unwrap();
        assert_eq!(certificates.len(), 1, "{name}: {}", after[name]);
        let facts = CertificateInfo::parse(after[name].as_bytes(), None, None).unwrap();
        assert_eq!(facts.contents.common_name, format!("pilothouse {name} CA 2"));
    }
    let get = ["get", "namespaces", "--output=name"];
    hosted.refresh_kubeconfig(tenant, release).await;
    hosted.kubectl(1, &get).await.unwrap();
    hosted.replace_kubeconfig(&old);
    let rejected = hosted.kubectl(1, &get).await.unwrap_err();
    assert!(rejected.contains("certificate signed by unknown authority"), "{rejected}");
}

/// Returns the trust bundles, by CA name.
async fn bundles(tenant: &Tenant, release: &Release<'_>) -> BTreeMap<&'static str, String> {
    let map = tenant.objects::<ConfigMap>().get(&release.objects().trust()).await.unwrap();
    let mut data = map.data.unwrap();
    Authority::ALL.into_iter().map(|it| (it.name(), data.remove(it.bundle()).unwrap())).collect()
}
