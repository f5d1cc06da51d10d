//! Rotates the service account key and the encryption key under load, through two Helm values.
//!
//! All certificate-authority Pods are killed at each stage.

use std::collections::BTreeMap;
use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::Secret;
use test_harness::eventually;
use test_harness::hosted::{
    HostedPlane, Load, Release, Status, Tenant, assert_no_delays, chart, create_secrets, read_secrets,
    with_release,
};
use tokio::time::Instant;

const PODS: usize = 11;
const READY_TIMEOUT: Duration = Duration::from_secs(240);
/// Two API servers restart three times in turn, and each drains for at least 8 s.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(400);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "nightly: about 6 minutes"]
async fn two_values_rotate_both_keys() {
    let settings = [
        "--set=etcd.replicas=1",
        "--set=scheduler.replicas=1",
        // Shorten the six API server restarts.
        "--set=apiServer.shutdown.delay=8s",
        "--set=apiServer.shutdown.watchGracePeriod=8s",
        "--set=certificateAuthority.rotation.serviceAccountKeyOverlap=30s",
    ];
    with_release("keys", &settings, PODS, async |plane, tenant| {
        Box::pin(rotate_keys(plane, tenant)).await;
    })
    .await;
}

async fn rotate_keys(plane: &HostedPlane<'_>, tenant: &Tenant) {
    let HostedPlane { cluster, release, hosted, .. } = plane;
    create_secrets(hosted).await;
    let before = keys(tenant, release).await;

    let load = Load::start(cluster, 1, hosted).await;
    load.mark("both values raised");
    let started = Instant::now();
    let raised = [
        "--set=certificateAuthority.rotation.serviceAccountKey=2",
        "--set=certificateAuthority.rotation.encryptionKey=2",
    ];
    release.upgrade(&chart(), &raised).await;
    let mut seen: Vec<String> = Vec::new();
    eventually("both rotations are complete", ROTATION_TIMEOUT, async || {
        let now = Status::of(release, tenant.kubeconfig()).await.rotations();
        let stages: Vec<&str> = now.values().map(|reported| reported.stage.as_str()).collect();
        if !stages.is_empty() && !seen.contains(&stages.join("; ")) {
            seen.push(stages.join("; "));
            println!("{:.0?}: {}", started.elapsed(), stages.join("; "));
            // The new Pods must resume from the stored state.
            plane.force_delete(Component::CertificateAuthority).await;
        }
        let ended = now.values().filter(|reported| reported.key == 2 && !reported.in_progress).count();
        if ended == 2 { Ok(()) } else { Err(now) }
    })
    .await;
    let killed = seen.len();
    assert!(killed >= 3, "the certificate authority was killed only {killed} times");
    plane.until_healthy(READY_TIMEOUT).await;
    let what = format!(
        "both keys rotated in {:.0?}, with the certificate authority killed {killed} times",
        started.elapsed()
    );
    let report = load.finish(&what).await;
    assert_no_delays(&report);

    let after = keys(tenant, release).await;
    assert!(before.iter().all(|(name, value)| after[name] != *value), "both keys have changed");
    read_secrets(hosted).await;
}

/// Returns the current key material.
async fn keys(tenant: &Tenant, release: &Release<'_>) -> BTreeMap<String, Vec<u8>> {
    let objects = release.objects();
    let mut found = BTreeMap::new();
    for (set, file) in [("service-account", "signing.key"), ("encryption", "keys.json")] {
        let secret = tenant.objects::<Secret>().get(&objects.shared_key_secret(set)).await.unwrap();
        found.insert(set.to_owned(), secret.data.unwrap()[file].0.clone());
    }
    found
}
