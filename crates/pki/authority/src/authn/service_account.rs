//! Authenticates Pods in a management cluster by their projected `ServiceAccount` tokens.
//!
//! A token is verified with the cluster's published keys or by a `TokenReview`, and then checked
//! against the live Pod and `ServiceAccount`.

mod decision;
mod error;
mod issuers;
mod jwt;
mod published_keys;
mod timing;
mod token_review;

#[cfg(test)]
mod properties;

use std::cell::RefCell;
use std::time::Duration;

use base_names::{Component, ReleaseObjects};
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use net::management_api::{ManagementApi, ManagementError, find};
use pki_certificates::pod_names;
use time::OffsetDateTime;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::decision::{Expected, ObservedPod, ObservedServiceAccount, check_claims, check_objects};
pub use self::error::TokenError;
use self::issuers::Issuers;
use self::jwt::{Claims, UnverifiedToken};
use self::published_keys::PublishedKeys;
pub use self::published_keys::PublishedKeysError;
use self::timing::AUTHN_TIMEOUT;
use self::token_review::{check_review, review};
use crate::authn::rate_limit::RateLimit;
use crate::authn::{Authenticator, AuthnError, Caller};

/// How the signature of a `ServiceAccount` token is verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenVerification {
    /// Locally, with the keys from `/openid/v1/jwks`. Needs no permission.
    PublishedKeys,
    /// By the management cluster. Needs the cluster-wide permission to create a `TokenReview`.
    TokenReview,
}

/// What is checked about a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    /// Only the token's signature and claims.
    Token,
    /// Also that its Pod and `ServiceAccount` still exist.
    TokenAndObjects,
}

/// Authenticates the Pods of one release by the tokens that kubelet mounts into them.
///
/// Every request for a certificate or a key is checked against the management cluster. Signing keys
/// are cached for at most 5 minutes, and the Pod and `ServiceAccount` are read each time. Polls for
/// changes need only a valid token. While the management API is down,
/// all callers get 503 and retry, because a deleted Pod could not be distinguished from a live Pod.
/// This is acceptable because certificates are renewed at half of their lifetime, so they outlast
/// any outage that the cluster itself survives.
///
/// A user who can create Pods or `ServiceAccount` tokens in the release's namespace can impersonate
/// any component, and therefore controls the control plane.
#[derive(Debug)]
pub(crate) struct ServiceAccountCallers {
    api: ManagementApi,
    objects: ReleaseObjects,
    audience: String,
    verification: TokenVerification,
    keys: PublishedKeys,
    rate: RefCell<RateLimit>,
    /// The origin of the rate limiter's times.
    started: Instant,
    /// Wakes [`Self::failed`].
    failed: Notify,
}

impl ServiceAccountCallers {
    /// Authenticates the Pods of the release `objects` in the namespace of `api`. Performs no I/O.
    pub(crate) fn new(api: ManagementApi, objects: ReleaseObjects, verification: TokenVerification) -> Self {
        let audience = objects.audience(api.namespace());
        let keys = PublishedKeys::new(api.clone());
        Self {
            api,
            objects,
            audience,
            verification,
            keys,
            rate: RefCell::default(),
            started: Instant::now(),
            failed: Notify::new(),
        }
    }

    /// Resolves after a caller could not be checked against the management cluster.
    pub(crate) async fn failed(&self) {
        self.failed.notified().await;
    }

    /// Checks that authentication would work, by making the same API requests for `own_pod`.
    ///
    /// The error names the object that cannot be read. A 403 means that an RBAC permission is
    /// missing.
    pub(crate) async fn self_check(&self, own_pod: &str) -> Result<(), Unavailable> {
        match self.verification {
            // Without a token, this only makes sure that the keys can be read.
            TokenVerification::PublishedKeys => drop(self.keys.find(None, OffsetDateTime::now_utc()).await?),
            // Only the permission matters, so the result of the review is ignored.
            TokenVerification::TokenReview => drop(review(&self.api, "self-check", &self.audience).await?),
        }

        find::<Pod>(&self.api, own_pod).await?;
        let own_account = self.objects.component(Component::CertificateAuthority);
        find::<ServiceAccount>(&self.api, &own_account).await?;
        Ok(())
    }

    /// Returns the claims of a token that a published key has signed, and the valid issuers.
    async fn verify_with_keys(
        &self,
        bearer: &str,
        now: OffsetDateTime,
    ) -> Result<(Claims, Issuers), AuthnError> {
        let token = UnverifiedToken::parse(bearer)?;

        let published =
            self.keys.find(Some(&token), now).await.map_err(|error| unavailable(&error.into()))?;
        let Some(key) = published.key else { return Err(TokenError::KeyUnknown.into()) };
        token.verify(&key)?;
        Ok((token.claims, published.issuers))
    }

    /// Returns the claims of a token that the management cluster accepts, and the token's issuer.
    async fn verify_by_review(&self, bearer: &str) -> Result<(Claims, Issuers), AuthnError> {
        let claims = Claims::unverified(bearer)?;

        // Anyone can send a forged token, and each review is a request to the management API. One
        // limit per component bounds that load, and keeps a busy component from starving others.
        let component = self.objects.component_of_service_account(&claims.kubernetes.service_account.name);
        let sender = component.map_or("an unknown ServiceAccount", Component::name);
        if !self.rate.borrow_mut().try_spend(sender, self.started.elapsed()) {
            return Err(AuthnError::RateLimited { instance: sender.to_owned() });
        }

        let status =
            review(&self.api, bearer, &self.audience).await.map_err(|error| unavailable(&error.into()))?;
        check_review(&status, &claims.subject, &self.audience)?;

        // The management cluster has accepted the issuer, so the later check of the claims accepts
        // it too.
        let issuers = Issuers::of(claims.issuer.clone());
        Ok((claims, issuers))
    }

    /// Like [`Self::verify`], with a timeout. Wakes [`Self::failed`] if authentication is
    /// unavailable.
    async fn verify_in_time(
        &self,
        bearer: &str,
        now: OffsetDateTime,
        check: Check,
    ) -> Result<Caller, AuthnError> {
        let verified = tokio::time::timeout(AUTHN_TIMEOUT, self.verify(bearer, now, check)).await;
        let result = verified.unwrap_or_else(|_elapsed| {
            let server = self.api.server().to_owned();
            Err(unavailable(&Unavailable::Timeout { server, timeout: AUTHN_TIMEOUT }))
        });
        if matches!(result, Err(AuthnError::Unavailable(_))) {
            self.failed.notify_one();
        }
        result
    }

    /// Checks the signature, the claims, the rate and, depending on `check`, the live objects.
    async fn verify(&self, bearer: &str, now: OffsetDateTime, check: Check) -> Result<Caller, AuthnError> {
        let (claims, issuers) = match self.verification {
            TokenVerification::PublishedKeys => self.verify_with_keys(bearer, now).await?,
            TokenVerification::TokenReview => self.verify_by_review(bearer).await?,
        };

        let expected = Expected {
            issuers: &issuers,
            audience: &self.audience,
            namespace: self.api.namespace(),
            objects: &self.objects,
        };
        let claimed = check_claims(&claims, &expected, now)?;

        // Limit the rate before reading the Pod, so that even a valid token cannot overload the
        // API.
        if !self.rate.borrow_mut().try_spend(&claimed.pod.uid, self.started.elapsed()) {
            return Err(AuthnError::RateLimited { instance: claimed.pod.name.clone() });
        }

        if check == Check::TokenAndObjects {
            let (pod, account) = tokio::try_join!(
                find::<Pod>(&self.api, &claimed.pod.name),
                find::<ServiceAccount>(&self.api, &claimed.service_account.name)
            )
            .map_err(|error| unavailable(&error.into()))?;
            let pod = pod.as_ref().map(ObservedPod::from);
            let account = account.as_ref().map(ObservedServiceAccount::from);
            check_objects(claimed, pod.as_ref(), account.as_ref(), now)?;
        }

        let component = claimed.component;
        let instance = claimed.pod.name.clone();
        let names = pod_names(component, &instance, self.api.namespace(), &self.objects)
            .map_err(|error| unavailable(&Unavailable::Names(error)))?;
        Ok(Caller { component, instance, names })
    }
}

/// The management cluster cannot be queried to authenticate a caller.
#[derive(Debug, thiserror::Error)]
pub enum Unavailable {
    /// The signing keys cannot be read.
    #[error(transparent)]
    Keys(#[from] PublishedKeysError),
    /// A Pod or `ServiceAccount` cannot be read, or a `TokenReview` cannot be created.
    #[error(transparent)]
    Object(#[from] ManagementError),
    /// The management API did not respond in time.
    #[error("the management API at {server} did not respond within {timeout:?}")]
    Timeout {
        /// The API's URL.
        server: String,
        /// The timeout.
        timeout: Duration,
    },
    /// The Pod's name is not a valid DNS name. Kubernetes does not allow such names.
    #[error("the Pod's names are not valid in a certificate")]
    Names(#[source] pki_certificates::InvalidName),
}

impl Unavailable {
    /// A one-line summary that includes the API's own message, if there is one.
    pub fn summary(&self) -> String {
        match self {
            // After a timeout there is no API message to append.
            Self::Object(error @ ManagementError::Timeout { .. }) => error.to_string(),
            Self::Object(error) => format!("{error}: {}", error.summary()),
            other => base_telemetry::error_chain(other),
        }
    }
}

fn unavailable(error: &Unavailable) -> AuthnError {
    AuthnError::Unavailable(error.summary().into())
}

impl Authenticator for ServiceAccountCallers {
    async fn authenticate(&self, bearer: &str, now: OffsetDateTime) -> Result<Caller, AuthnError> {
        self.verify_in_time(bearer, now, Check::TokenAndObjects).await
    }

    async fn identify(&self, bearer: &str, now: OffsetDateTime) -> Result<Caller, AuthnError> {
        self.verify_in_time(bearer, now, Check::Token).await
    }
}
