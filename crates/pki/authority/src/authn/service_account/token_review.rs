//! Asks the management cluster to verify a token with a `TokenReview`. This is the alternative for
//! clusters whose published keys cannot be used to verify tokens.

use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, TokenReviewStatus};
use kube::api::{Api, PostParams};
use net::management_api::{ManagementApi, ManagementError};

use super::TokenError;
use super::timing::AUTHN_TIMEOUT;

/// Sends a `TokenReview` and returns its result. Needs the cluster-wide permission to create one.
pub(super) async fn review(
    api: &ManagementApi,
    token: &str,
    audience: &str,
) -> Result<TokenReviewStatus, ManagementError> {
    let spec = TokenReviewSpec { token: Some(token.to_owned()), audiences: Some(vec![audience.to_owned()]) };
    let request = TokenReview { spec, ..TokenReview::default() };
    let reviews = Api::<TokenReview>::all(api.client());
    let parameters = PostParams::default();

    let action = "create";
    let object = "a TokenReview".to_owned();
    match tokio::time::timeout(AUTHN_TIMEOUT, reviews.create(&parameters, &request)).await {
        // A missing status becomes "not authenticated", which `check_review` rejects.
        Ok(Ok(review)) => Ok(review.status.unwrap_or_default()),
        Ok(Err(source)) => Err(ManagementError::Call { action, object, source: Box::new(source) }),
        Err(_elapsed) => Err(ManagementError::Timeout { action, object, limit: AUTHN_TIMEOUT }),
    }
}

/// Checks that the management cluster accepted the token as `subject`, for `audience`.
///
/// The user name shows that the `ServiceAccount` authenticator accepted the token. Another
/// authenticator, such as an OIDC provider, would not vouch for its Kubernetes claims.
pub(super) fn check_review(
    status: &TokenReviewStatus,
    subject: &str,
    audience: &str,
) -> Result<(), TokenError> {
    let user = status.user.as_ref().and_then(|user| user.username.as_deref());
    let is_for_audience = status.audiences.iter().flatten().any(|accepted| accepted == audience);
    if status.authenticated == Some(true) && user == Some(subject) && is_for_audience {
        return Ok(());
    }

    let reason = status.error.as_deref().unwrap_or("it is not a valid ServiceAccount token for this release");
    Err(TokenError::Review { reason: reason.to_owned() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_review_must_confirm_the_subject_and_the_audience() {
        let accepts = |authenticated: bool, user: &str, audiences: &[&str]| {
            let status = json!({ "authenticated": authenticated, "user": { "username": user }, "audiences": audiences });
            check_review(&serde_json::from_value(status).unwrap(), "subject", "ours").is_ok()
        };

        assert!(accepts(true, "subject", &["ours"]));
        assert!(!accepts(false, "subject", &["ours"]));
        assert!(!accepts(true, "oidc:subject", &["ours"]));
        assert!(!accepts(true, "subject", &["https://kubernetes.default.svc"]));
        assert!(!accepts(true, "subject", &[]));
        assert!(check_review(&TokenReviewStatus::default(), "subject", "ours").is_err());
    }
}
