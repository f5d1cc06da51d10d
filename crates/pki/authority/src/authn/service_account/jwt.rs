//! Parses `ServiceAccount` tokens and verifies their signatures. No I/O.

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, JwkSet, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::TokenError;

/// Length of a 32-byte P-256 coordinate in unpadded base64.
const P256_COORDINATE_LENGTH: usize = 43;

/// A parsed token whose signature has not been verified.
pub(super) struct UnverifiedToken<'a> {
    pub(super) algorithm: Algorithm,
    pub(super) key_id: String,
    pub(super) claims: Claims,
    pub(super) encoded: &'a str,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct Claims {
    #[serde(rename = "iss")]
    pub(super) issuer: String,
    #[serde(rename = "sub")]
    pub(super) subject: String,
    #[serde(rename = "aud")]
    pub(super) audience: Audience,
    #[serde(rename = "exp")]
    pub(super) expires: i64,
    #[serde(rename = "nbf")]
    pub(super) not_before: i64,
    #[serde(rename = "kubernetes.io")]
    pub(super) kubernetes: KubernetesClaims,
}

/// The `aud` claim, which may be a string or a list.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
pub(super) enum Audience {
    One(String),
    Several(Vec<String>),
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct KubernetesClaims {
    pub(super) namespace: String,
    #[serde(rename = "serviceaccount")]
    pub(super) service_account: ObjectReference,
    pub(super) pod: Option<ObjectReference>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct ObjectReference {
    pub(super) name: String,
    pub(super) uid: String,
}

impl Claims {
    /// Reads a token's claims without looking at its signature.
    pub(super) fn unverified(encoded: &str) -> Result<Self, TokenError> {
        jsonwebtoken::dangerous::insecure_decode_claims(encoded)
            .map_err(|_| TokenError::Malformed("expected a JWT with Kubernetes claims"))
    }
}

impl<'a> UnverifiedToken<'a> {
    /// Parses a token. Accepts only RS256 and ES256, and requires a key ID.
    pub(super) fn parse(encoded: &'a str) -> Result<Self, TokenError> {
        let claims = Claims::unverified(encoded)?;
        let header = jsonwebtoken::decode_header(encoded).map_err(|_| TokenError::Algorithm)?;

        // RFC 7515, section 4.1.11: unknown critical extensions must be rejected.
        if header.crit.is_some() {
            return Err(TokenError::Malformed("the header has critical extensions"));
        }

        match (header.alg, header.kid) {
            (algorithm @ (Algorithm::RS256 | Algorithm::ES256), Some(key_id)) if !key_id.is_empty() => {
                Ok(Self { algorithm, key_id, claims, encoded })
            }
            _ => Err(TokenError::Algorithm),
        }
    }

    /// Verifies the signature. Fails if the token's algorithm does not match the key type.
    pub(super) fn verify(&self, key: &DecodingKey) -> Result<(), TokenError> {
        // The `decision` module checks the claims. It requires an exact audience, which the library
        // cannot express, and takes the time as an argument.
        let mut validation = Validation::new(self.algorithm);
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        validation.validate_aud = false;

        let verified = jsonwebtoken::decode::<IgnoredAny>(self.encoded, key, &validation);
        verified.map(drop).map_err(|_| TokenError::Signature)
    }
}

impl Audience {
    /// Whether `audience` is the token's only audience.
    pub(super) fn is_exactly(&self, audience: &str) -> bool {
        match self {
            Self::One(one) => one == audience,
            Self::Several(several) => matches!(several.as_slice(), [one] if one == audience),
        }
    }
}

/// Finds the RSA or P-256 signing key with the given ID.
pub(super) fn find_key(keys: &JwkSet, id: &str) -> Option<DecodingKey> {
    keys.keys
        .iter()
        .filter(|key| key.common.key_id.as_deref() == Some(id) && is_signing_key(key))
        .find_map(|key| DecodingKey::from_jwk(key).ok())
}

/// Whether `key` is an RSA or P-256 key for signatures. `DecodingKey::from_jwk` checks neither the
/// key's use nor its curve, and accepts HMAC secrets.
fn is_signing_key(key: &Jwk) -> bool {
    let is_supported = match &key.algorithm {
        AlgorithmParameters::RSA(_) => true,
        AlgorithmParameters::EllipticCurve(point) => {
            point.curve == EllipticCurve::P256
                && point.x.len() == P256_COORDINATE_LENGTH
                && point.y.len() == P256_COORDINATE_LENGTH
        }
        _ => false,
    };
    is_supported && matches!(key.common.public_key_use, None | Some(PublicKeyUse::Signature))
}
