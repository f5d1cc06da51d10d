//! Deletion of Pods and volume claims.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, Preconditions};

use crate::management_api::object::{find, send_guarded};
use crate::management_api::{ManagementApi, ManagementError, Object};

/// Deletes the claim `name`. Kubernetes keeps it for as long as a scheduled Pod uses it.
pub async fn delete_claim(api: &ManagementApi, name: &str) -> Result<(), ManagementError> {
    delete::<PersistentVolumeClaim>(api, name, &DeleteParams::default()).await
}

/// Returns whether the claim `data-POD` of an etcd Pod is being deleted. Kubernetes completes the
/// deletion as soon as the Pod is gone.
pub async fn is_claim_terminating(api: &ManagementApi, pod: &str) -> Result<bool, ManagementError> {
    let claim = find::<PersistentVolumeClaim>(api, &format!("data-{pod}")).await?;
    Ok(claim.is_some_and(|claim| claim.metadata.deletion_timestamp.is_some()))
}

/// Deletes the Pod `name` with its grace period, regardless of disruption budgets. Succeeds without a
/// change if the Pod with this `uid` is already gone.
pub async fn delete_pod(api: &ManagementApi, name: &str, uid: &str) -> Result<(), ManagementError> {
    let same_pod = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
    match delete::<Pod>(api, name, &DeleteParams::default().preconditions(same_pod)).await {
        // A conflict means that the UID precondition failed: another Pod has this name now.
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        result => result,
    }
}

async fn delete<K: Object>(
    api: &ManagementApi,
    name: &str,
    options: &DeleteParams,
) -> Result<(), ManagementError> {
    let objects = api.objects::<K>();
    send_guarded::<K, _>("delete", api, name, objects.delete(name, options)).await.map(drop)
}
