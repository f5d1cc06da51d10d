//! Deletion of a volume claim.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Resource as _;
use kube::api::DeleteParams;
use kube::core::Request;

use crate::management_api::object::with_timeout;
use crate::management_api::{ManagementApi, ManagementError};

/// Deletes the claim `name`. Kubernetes keeps it for as long as a scheduled Pod uses it.
pub async fn delete_claim(api: &ManagementApi, name: &str) -> Result<(), ManagementError> {
    let claims = Request::new(PersistentVolumeClaim::url_path(&(), Some(api.namespace())));
    // `Api::delete` would add a parser for claims to the binary.
    let call = async {
        let request = claims.delete(name, &DeleteParams::default()).map_err(kube::Error::BuildRequest)?;
        api.client().request_text(request).await
    };
    with_timeout::<PersistentVolumeClaim, _>("delete", api, name, call).await.map(drop)
}
