//! The authenticated caller, and the trait that authenticates bearer tokens.

use std::future::Future;

use base_names::Component;
use pki_certificates::{Requester, SubjectAltName};
use time::OffsetDateTime;

use crate::authn::TokenError;

/// An authenticated caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The caller's component.
    pub component: Component,
    /// The caller's instance name.
    pub instance: String,
    /// Additional names for the caller's serving certificates.
    pub names: Vec<SubjectAltName>,
}

/// Authentication failed.
#[derive(Debug, thiserror::Error)]
pub enum AuthnError {
    /// The token is not in the registry: it is forged, belongs to another control plane, or its
    /// caller was removed.
    #[error("the token is not known to this certificate-authority{}", unusable_text(unusable))]
    Unknown {
        /// Errors of registry files that were skipped. For the log only, not for the caller.
        unusable: Vec<String>,
    },
    /// The token has expired.
    #[error("the token of {instance} expired at {expired}")]
    Expired {
        /// The token's owner.
        instance: String,
        /// The expiry time.
        expired: OffsetDateTime,
    },
    /// A `ServiceAccount` token was rejected.
    #[error(transparent)]
    Rejected(#[from] TokenError),
    /// The caller exceeded its rate limit.
    #[error("{instance} exceeded the rate limit")]
    RateLimited {
        /// The caller.
        instance: String,
    },
    /// The registry or the management API is unavailable.
    #[error("authentication is unavailable")]
    Unavailable(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Authenticates callers by bearer token. Implementations never store or log the token.
pub trait Authenticator {
    /// Returns the owner of `bearer` if the token is valid at `now`.
    fn authenticate(
        &self,
        bearer: &str,
        now: OffsetDateTime,
    ) -> impl Future<Output = Result<Caller, AuthnError>>;

    /// Like [`Self::authenticate`], but may accept a revoked token until it expires. Use this only
    /// for requests that grant nothing and disclose no secret.
    fn identify(
        &self,
        bearer: &str,
        now: OffsetDateTime,
    ) -> impl Future<Output = Result<Caller, AuthnError>> {
        self.authenticate(bearer, now)
    }
}

impl<I: Authenticator> Authenticator for std::rc::Rc<I> {
    async fn authenticate(&self, bearer: &str, now: OffsetDateTime) -> Result<Caller, AuthnError> {
        I::authenticate(self, bearer, now).await
    }

    async fn identify(&self, bearer: &str, now: OffsetDateTime) -> Result<Caller, AuthnError> {
        I::identify(self, bearer, now).await
    }
}

impl Caller {
    /// The parts of the caller's identity that go into a certificate.
    pub(crate) fn requester(&self) -> Requester<'_> {
        Requester { instance: &self.instance, names: &self.names }
    }
}

fn unusable_text(unusable: &[String]) -> String {
    if unusable.is_empty() { String::new() } else { format!("; skipped: {}", unusable.join("; ")) }
}
