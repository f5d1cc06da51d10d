//! The operator's recipients for which a timeline is written. No I/O.
//!
//! Each recipient can read the key of a timeline, so other recipients need another timeline.

use std::collections::BTreeSet;

use pki_age::{AgeError, Recipient};
use pki_certificates::sha256_hex;
use serde::{Deserialize, Serialize};

use crate::store::Timeline;

/// A set of age public keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recipients(BTreeSet<String>);

impl Recipients {
    pub(crate) fn new(keys: &[String]) -> Self {
        // An age public key may be written in either case.
        Self(keys.iter().map(|key| key.to_lowercase()).collect())
    }

    pub(crate) fn parse(&self) -> Result<Vec<Recipient>, AgeError> {
        self.0.iter().map(|key| key.parse()).collect()
    }

    /// Turns the certificate authority's ID of a bundle into the ID in its name, which also identifies the
    /// recipients.
    pub(crate) fn bundle_id(&self, id: &str) -> String {
        format!("{}{id:.48}", self.hash())
    }

    /// Whether the key bundles of `timeline` show that it is written for these recipients.
    pub(crate) fn are_those_of(&self, timeline: &Timeline) -> bool {
        let hash = self.hash();
        let bundles: Vec<_> = timeline.damaged_bundles().chain(timeline.bundles.clone()).collect();
        !bundles.is_empty() && bundles.iter().all(|bundle| bundle.id.starts_with(&hash))
    }

    /// 16 hexadecimal digits.
    fn hash(&self) -> String {
        let keys: Vec<_> = self.0.iter().map(String::as_str).collect();
        format!("{:.16}", sha256_hex(keys.join(" ").as_bytes()))
    }
}
