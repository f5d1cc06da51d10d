//! The policy for a token with a valid signature: checks its claims, then the Pod and
//! `ServiceAccount` that it is bound to. No I/O.

use base_names::{Component, ReleaseObjects};
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use time::OffsetDateTime;

use super::TokenError;
use super::issuers::Issuers;
use super::jwt::{Claims, ObjectReference};
use super::timing::LEEWAY;

/// The claims that a token of this release must have.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expected<'a> {
    pub(super) issuers: &'a Issuers,
    pub(super) audience: &'a str,
    pub(super) namespace: &'a str,
    pub(super) objects: &'a ReleaseObjects,
}

/// The identity that a token claims, before it is checked against the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Claimed<'a> {
    pub(super) component: Component,
    pub(super) pod: &'a ObjectReference,
    pub(super) service_account: &'a ObjectReference,
}

/// Checks the token's claims.
pub(super) fn check_claims<'a>(
    claims: &'a Claims,
    expected: &Expected<'_>,
    now: OffsetDateTime,
) -> Result<Claimed<'a>, TokenError> {
    let now = now.unix_timestamp();
    let account = &claims.kubernetes.service_account;
    let namespace = &claims.kubernetes.namespace;

    if !expected.issuers.accepts(claims) {
        return Err(TokenError::Issuer {
            found: claims.issuer.clone(),
            expected: expected.issuers.current().to_owned(),
        });
    }
    if !claims.audience.is_exactly(expected.audience) {
        return Err(TokenError::Audience { expected: expected.audience.to_owned() });
    }

    if now >= claims.expires.saturating_add(LEEWAY) {
        return Err(TokenError::Expired);
    }
    if now < claims.not_before.saturating_sub(LEEWAY) {
        return Err(TokenError::NotYetValid);
    }

    if namespace != expected.namespace {
        return Err(TokenError::Namespace { found: namespace.clone() });
    }
    if claims.subject != format!("system:serviceaccount:{namespace}:{}", account.name) {
        return Err(TokenError::Malformed("the subject does not match the ServiceAccount"));
    }

    let Some(component) = expected.objects.component_of_service_account(&account.name) else {
        return Err(TokenError::ServiceAccount {
            found: account.name.clone(),
            release: expected.objects.release().to_owned(),
        });
    };
    let pod = claims.kubernetes.pod.as_ref().ok_or(TokenError::NotBoundToPod)?;
    Ok(Claimed { component, pod, service_account: account })
}

/// Checks the claimed identity against the live Pod and `ServiceAccount`. `None` means that the
/// object does not exist.
pub(super) fn check_objects(
    claimed: Claimed<'_>,
    pod: Option<&ObservedPod>,
    service_account: Option<&ObservedServiceAccount>,
    now: OffsetDateTime,
) -> Result<(), TokenError> {
    check_pod(claimed, pod, now)?;

    let name = || claimed.service_account.name.clone();
    let Some(account) = service_account else {
        return Err(TokenError::ServiceAccountNotFound { name: name() });
    };
    if account.uid != claimed.service_account.uid {
        return Err(TokenError::ServiceAccountReplaced { name: name() });
    }
    Ok(())
}

/// Checks that the token's Pod still runs, and runs as the token's `ServiceAccount`.
fn check_pod(claimed: Claimed<'_>, pod: Option<&ObservedPod>, now: OffsetDateTime) -> Result<(), TokenError> {
    let name = || claimed.pod.name.clone();
    let Some(pod) = pod else { return Err(TokenError::PodNotFound { pod: name() }) };
    if pod.uid != claimed.pod.uid {
        return Err(TokenError::PodReplaced { pod: name() });
    }
    if pod.service_account != claimed.service_account.name {
        return Err(TokenError::PodAccountMismatch { pod: name() });
    }

    if pod.terminated {
        return Err(TokenError::PodTerminated { pod: name() });
    }
    // The deletion timestamp is the end of the grace period, so a terminating Pod can still renew.
    if pod.deleted_at.is_some_and(|at| now.unix_timestamp() > at.saturating_add(LEEWAY)) {
        return Err(TokenError::PodDeleted { pod: name() });
    }
    Ok(())
}

/// The fields of a Pod that matter for authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ObservedPod {
    pub(super) uid: String,
    pub(super) service_account: String,
    /// Whether the phase is Succeeded or Failed.
    pub(super) terminated: bool,
    /// The end of the grace period in Unix seconds, if the Pod has been deleted.
    pub(super) deleted_at: Option<i64>,
}

/// The fields of a `ServiceAccount` that matter for authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ObservedServiceAccount {
    pub(super) uid: String,
}

impl From<&Pod> for ObservedPod {
    fn from(pod: &Pod) -> Self {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        let service_account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.clone());
        Self {
            uid: pod.metadata.uid.clone().unwrap_or_default(),
            service_account: service_account.unwrap_or_default(),
            terminated: matches!(phase, Some("Succeeded" | "Failed")),
            deleted_at: pod.metadata.deletion_timestamp.as_ref().map(|at| at.0.as_second()),
        }
    }
}

impl From<&ServiceAccount> for ObservedServiceAccount {
    fn from(account: &ServiceAccount) -> Self {
        Self { uid: account.metadata.uid.clone().unwrap_or_default() }
    }
}
