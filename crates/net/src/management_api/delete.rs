//! Deletion of Pods, volume claims and workloads.

use base_names::objects::claim_of;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Preconditions};

use crate::management_api::object::{find, send_guarded};
use crate::management_api::{ManagementApi, ManagementError, Object};

/// Deletes the claim `name`. Kubernetes keeps it for as long as a scheduled Pod uses it.
pub async fn delete_claim(api: &ManagementApi, name: &str) -> Result<(), ManagementError> {
    delete::<PersistentVolumeClaim>(api, name, &DeleteParams::default()).await
}

/// Returns whether the claim of an etcd Pod is being deleted. Kubernetes completes the
/// deletion as soon as the Pod is gone.
pub async fn is_claim_terminating(api: &ManagementApi, pod: &str) -> Result<bool, ManagementError> {
    let claim = find::<PersistentVolumeClaim>(api, &claim_of(pod)).await?;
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

/// Deletes `object` unless it has changed since it was read. Returns whether it has done so.
pub async fn delete_unchanged<K: Object>(api: &ManagementApi, object: &K) -> Result<bool, ManagementError> {
    let unchanged = Preconditions { uid: object.uid(), resource_version: object.resource_version() };
    match delete::<K>(api, &object.name_any(), &DeleteParams::default().preconditions(unchanged)).await {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(false),
        result => result.map(|()| true),
    }
}

/// Deletes `object`, and keeps what it owns. The object disappears once the garbage collector has released those.
pub async fn delete_without_dependents<K: Object>(
    api: &ManagementApi,
    object: &K,
) -> Result<(), ManagementError> {
    let same_object = Preconditions { uid: object.uid(), resource_version: None };
    delete::<K>(api, &object.name_any(), &DeleteParams::orphan().preconditions(same_object)).await
}

/// Fails if the management cluster would reject the deletion of `object`. Deletes nothing.
pub async fn check_deletion<K: Object>(api: &ManagementApi, object: &K) -> Result<(), ManagementError> {
    delete::<K>(api, &object.name_any(), &DeleteParams::default().dry_run()).await
}

async fn delete<K: Object>(
    api: &ManagementApi,
    name: &str,
    options: &DeleteParams,
) -> Result<(), ManagementError> {
    let objects = api.objects::<K>();
    send_guarded::<K, _>("delete", api, name, objects.delete(name, options)).await.map(drop)
}
