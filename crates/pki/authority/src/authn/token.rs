//! Bearer tokens of callers on one machine: 32 random bytes in base64url. The registry stores only
//! their SHA-256.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::rand;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pki_certificates::sha256_hex;
use serde::{Deserialize, Serialize};

/// Number of random bytes in a token.
const LENGTH: usize = 32;

/// The SHA-256 of a token, in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct TokenHash(String);

/// Generates a token. Returns `None` if the random number generator fails.
pub(crate) fn fresh_token() -> Option<String> {
    let mut bytes = [0_u8; LENGTH];
    rand::fill(&mut bytes).ok()?;
    Some(URL_SAFE_NO_PAD.encode(bytes))
}

impl TokenHash {
    pub(crate) fn of(token: &str) -> Self {
        Self(sha256_hex(token.trim().as_bytes()))
    }

    /// Compares in constant time, so that timing does not reveal how much of a hash matches.
    pub(crate) fn is(&self, other: &Self) -> bool {
        verify_slices_are_equal(self.0.as_bytes(), other.0.as_bytes()).is_ok()
    }
}
