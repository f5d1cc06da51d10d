//! Asks for more space in the claims that are too small, and notes a rejection on the claim.
//!
//! A namespace cannot read storage classes, so only the attempt shows whether a class allows an expansion.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use net::management_api::{ManagementApi, ManagementError, find, merge_patch};
use serde_json::json;

use crate::fit::{EXPANSION_ERROR, Fit, NOT_EXPANDABLE, Template, capacity};

/// The end of the only message with which the admission plugin `PersistentVolumeClaimResize` rejects a class.
/// A quota's rejection has the same status code and reason.
const CLASS_REJECTS: &str = "must support resize";

/// The claim of one desired member.
#[derive(Debug)]
pub struct MemberClaim {
    /// The name of the member.
    pub member: String,
    /// The claim as it was last read or written.
    pub claim: PersistentVolumeClaim,
    /// What it still needs.
    pub fit: Fit,
}

impl MemberClaim {
    /// Whether the claim has a volume.
    pub fn is_bound(&self) -> bool {
        capacity(&self.claim).is_some()
    }
}

/// Expands the claims of the desired members where that is needed. Returns those that exist.
pub async fn expand_claims(
    api: &ManagementApi,
    template: &Template,
) -> Result<Vec<MemberClaim>, ManagementError> {
    let mut claims = Vec::new();
    for (member, name) in template.claims() {
        let Some(mut claim) = find::<PersistentVolumeClaim>(api, &name).await? else { continue };
        if template.tries_expansion(&claim) {
            claim = Box::pin(expand(api, claim, &template.storage.size)).await?;
        }
        claims.push(MemberClaim { member, fit: template.fit(&claim), claim });
    }
    Ok(claims)
}

/// Returns the claim with its new request, or with the note of the rejection.
async fn expand(
    api: &ManagementApi,
    claim: PersistentVolumeClaim,
    size: &str,
) -> Result<PersistentVolumeClaim, ManagementError> {
    let name = claim.name_any();
    let expansion = json!({
        "metadata": {"uid": claim.uid(), "annotations": {NOT_EXPANDABLE: null, EXPANSION_ERROR: null}},
        "spec": {"resources": {"requests": {"storage": size}}},
    });
    let rejection = match merge_patch(api, &name, None, &expansion).await {
        Ok(expanded) => {
            tracing::info!(claim = name, size, "expanding a volume claim");
            return Ok(expanded);
        }
        Err(error) if error.is_rejection() => error.summary(),
        Err(error) => return Err(error),
    };

    let (note, other) = if rejection.contains(CLASS_REJECTS) {
        (NOT_EXPANDABLE, EXPANSION_ERROR)
    } else {
        (EXPANSION_ERROR, NOT_EXPANDABLE)
    };
    if claim.annotations().get(note) == Some(&rejection) {
        return Ok(claim);
    }
    let noted = json!({"metadata": {"uid": claim.uid(), "annotations": {note: rejection, other: null}}});
    merge_patch(api, &name, None, &noted).await
}
