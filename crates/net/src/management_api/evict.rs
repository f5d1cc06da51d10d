//! Pod eviction, which respects disruption budgets.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::Eviction;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, ObjectMeta, Preconditions};
use kube::api::PostParams;
use kube::core::Status;

use crate::management_api::error::EVICT;
use crate::management_api::object::send_guarded;
use crate::management_api::{ManagementApi, ManagementError};

/// The result of an eviction request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Evicted {
    /// The Pod is being deleted.
    Yes,
    /// A disruption budget blocks the eviction. Contains the API server's message.
    NotNow(String),
    /// The Pod no longer exists.
    Gone,
}

/// Evicts the Pod `name` if it still has this `uid`.
pub async fn evict(api: &ManagementApi, name: &str, uid: &str) -> Result<Evicted, ManagementError> {
    let pods = api.objects::<Pod>();
    // kube 5.0's `evict` serializes `delete_options` under the wrong name and loses the
    // precondition.
    let eviction = Eviction {
        metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        delete_options: Some(DeleteOptions {
            preconditions: Some(Preconditions { uid: Some(uid.to_owned()), resource_version: None }),
            ..DeleteOptions::default()
        }),
    };

    let parameters = PostParams::default();
    let request = pods.create_subresource::<_, Status>("eviction", name, &parameters, &eviction);
    match send_guarded::<Pod, _>(EVICT, api, name, request).await {
        Ok(_) => Ok(Evicted::Yes),
        Err(error) if error.is_too_many_requests() => Ok(Evicted::NotNow(error.summary())),
        // 409 means that the UID precondition failed.
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(Evicted::Gone),
        Err(error) => Err(error),
    }
}
