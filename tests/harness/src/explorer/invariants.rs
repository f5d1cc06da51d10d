//! The explorer's checks of data and credentials, for a scripted step that has no model.

use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use serde_json::json;

use super::checks::{self, describe};
use super::model::Rejection;
use crate::etcd::check_members_agree;
use crate::{Plane, SETTLE_TIMEOUT, eventually};

/// Runs `step`, and panics unless the control plane then becomes healthy, with its earlier data.
///
/// The step must not revoke the admin kubeconfig, or restore a state from before its own start.
pub async fn check_invariants_around(plane: &impl Plane, step: impl Future<Output = ()>) {
    let name = format!("invariant-{}", rand::random::<u32>());
    let (credentials, written) = eventually("a Secret is written", SETTLE_TIMEOUT, async || {
        let admin = plane.admin().await?;
        let secret: Secret =
            checks::put(&admin.client, &name, json!({"stringData": {"value": name}})).await?;
        Ok::<_, String>((admin.credentials, secret.data))
    })
    .await;
    step.await;
    eventually("the control plane is healthy and has its data", SETTLE_TIMEOUT, async || {
        checks::verdict(&plane.status().await, Rejection::Never, &[])?;
        for (server, endpoint) in plane.api_servers().await? {
            let secrets = Api::<Secret>::namespaced(credentials.client_of(&endpoint), "default");
            let found = secrets.get_opt(&name).await.map_err(describe)?;
            assert_eq!(found.and_then(|secret| secret.data), written, "{name} on {server}");
        }
        checks::write(plane).await?;
        Box::pin(checks::encryption(plane)).await?;
        checks::service_address(plane).await?;
        Box::pin(check_members_agree(plane, "default")).await
    })
    .await;
}
