//! Rotates the service account key and the encryption key under load, through two Helm values.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use serde_json::json;
use test_harness::hosted::{HostedPlane, Release, Tenant};
use test_harness::{Load, Plane as _, assert_no_delays, values};

use super::installations::KEY_OVERLAP;
use crate::scenarios::key_rotation::rotate_both_keys;

const READY_TIMEOUT: Duration = Duration::from_secs(240);

pub(super) async fn rotate(plane: &HostedPlane<'_>) {
    let tenant = plane.release.tenant();
    let before = keys(tenant, plane.release).await;
    let load = Load::start(plane.cluster, 1, plane.hosted).await;
    let raised = values(json!({
        "certificateAuthority.rotation.serviceAccountKey": 2,
        "certificateAuthority.rotation.encryptionKey": 2,
    }));
    let start = async || plane.set_values(&raised).await.unwrap();
    let kills = Box::pin(rotate_both_keys(plane, Duration::from_secs(KEY_OVERLAP), start)).await;
    assert!(kills >= 3, "the certificate authority was killed only {kills} times");
    plane.until_healthy(READY_TIMEOUT).await;
    assert_no_delays(&load.finish("both keys rotated").await);

    let after = keys(tenant, plane.release).await;
    assert!(before.iter().all(|(name, value)| after[name] != *value), "both keys have changed");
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
