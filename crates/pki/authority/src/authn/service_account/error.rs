//! The reasons for rejecting a `ServiceAccount` token.
//!
//! The messages go to the caller and to the log, so they quote only claims with a valid signature.

/// Why a `ServiceAccount` token is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants and their fields")]
pub enum TokenError {
    #[error("the token is not a ServiceAccount token: {0}")]
    Malformed(&'static str),
    #[error("the token's header has no key ID, or its algorithm is neither RS256 nor ES256")]
    Algorithm,
    #[error("the management cluster does not publish a key with the token's key ID")]
    KeyUnknown,
    #[error("the token's signature is invalid")]
    Signature,
    #[error("the token's issuer is {found:?}, but the management cluster's issuer is {expected:?}")]
    Issuer { found: String, expected: String },
    #[error(
        "the token's audience is not exactly {expected:?}; mount a projected token with only that audience"
    )]
    Audience { expected: String },
    #[error("the management cluster rejected the token in a TokenReview: {reason}")]
    Review { reason: String },
    #[error("the token is not valid yet; check the node clocks")]
    NotYetValid,
    #[error("the token has expired; reread the token file, which kubelet renews, and check the node clocks")]
    Expired,
    #[error("the token is from namespace {found:?}, not from the namespace of this release")]
    Namespace { found: String },
    #[error("ServiceAccount {found:?} does not belong to release {release:?}")]
    ServiceAccount { found: String, release: String },
    #[error("the token is not bound to a Pod; use a projected token")]
    NotBoundToPod,
    #[error("Pod {pod} does not exist")]
    PodNotFound { pod: String },
    #[error("Pod {pod} was recreated after the token was issued")]
    PodReplaced { pod: String },
    #[error("Pod {pod} does not run as the token's ServiceAccount")]
    PodAccountMismatch { pod: String },
    #[error("Pod {pod} has terminated")]
    PodTerminated { pod: String },
    #[error("Pod {pod} was deleted and its grace period has expired")]
    PodDeleted { pod: String },
    #[error("ServiceAccount {name} does not exist")]
    ServiceAccountNotFound { name: String },
    #[error("ServiceAccount {name} was recreated after the token was issued")]
    ServiceAccountReplaced { name: String },
}

impl TokenError {
    /// Whether the published keys could not verify the token. A valid token has this result if the
    /// management cluster signs with keys, an algorithm or an issuer that it does not publish.
    pub(crate) const fn is_unverifiable(&self) -> bool {
        matches!(self, Self::Algorithm | Self::KeyUnknown | Self::Signature | Self::Issuer { .. })
    }
}
