//! Keys, certificates and kubeconfigs: renewal, rotation, revocation and import.

mod ca_rotation;
mod certificates;
mod damaged_files;
mod key_rotation;
mod own_ca;
mod retired_ca;
mod security;
mod trust;

use pki_certificates::RotationTarget;
use test_harness::{
    Change, LocalPlane, Outage, Plane as _, SMALLEST, START_TIMEOUT, create_token, eventually,
    without_warnings_except,
};

/// CI runs this test for every change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_rotation_retires_the_old_tokens() {
    let overlap = "--set=certificateAuthority.rotation.serviceAccountKeyOverlap=0s";
    let plane = LocalPlane::ready(&[&SMALLEST[..], &[overlap]].concat()).await;
    let admin = plane.admin().await.unwrap();
    let status_with = async |token: &str| {
        let client = admin.credentials.with_token(token).client_of(&admin.endpoint);
        match client.list_core_api_versions().await {
            Ok(_) => Ok(200),
            Err(kube::Error::Api(status)) => Ok(status.code),
            Err(error) => Err(error.to_string()),
        }
    };
    let old = create_token(&admin.client, "shop", "old").await;
    assert_eq!(status_with(&old).await, Ok(200));

    // The only API server restarts, which can outlast a controller's Lease.
    let rotation = Change::Rotate(RotationTarget::ServiceAccount);
    without_warnings_except(&plane, &[Outage::LostLease], plane.apply(&rotation)).await;
    eventually("the old token is rejected", START_TIMEOUT, async || match status_with(&old).await {
        Ok(401) => Ok(()),
        other => Err(other),
    })
    .await;
    plane.until_ready(START_TIMEOUT).await;
    assert_eq!(status_with(&create_token(&admin.client, "shop", "new").await).await, Ok(200));
}
