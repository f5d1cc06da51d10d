//! The generation numbers of shared keys and CAs, published next to the trust bundles. No I/O.
//!
//! The document is as public as the bundles, so it must not contain secrets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Authority, SharedKeySet};

/// The published generations. An instance that sees a higher generation than its own fetches the
/// new keys from the certificate-authority.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PublishedGenerations {
    /// The current generation of each key set and of each CA (see [`Self::of_authority`]).
    pub key_sets: BTreeMap<String, u64>,
    /// Fingerprint of the signing certificate of each CA. Certificates from another signer are due
    /// for renewal. Changes only together with a generation.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub signers: BTreeMap<String, String>,
    /// While re-encryption is requested: the generation of the encryption keys with which all
    /// stored objects must be rewritten.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewrite_stored: Option<u64>,
    /// The names of the encryption keys, of which the first encrypts. etcd's supervisor checks a
    /// snapshot against them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub encryption_keys: Vec<String>,
    /// The sequence number of the valid admin kubeconfigs. It never decreases, so that
    /// `helm rollback` does not undo a revocation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_kubeconfig: Option<u64>,
    /// The sequence number of the newest CA that no instance trusts anymore. cluster-bootstrap
    /// removes it from the hosted cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retired_authority: Option<u64>,
    /// Whether the keys came from a backup, or were imported for a snapshot. Nodes already trust
    /// them, so etcd must not start empty.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restored: bool,
}

impl PublishedGenerations {
    /// The name under which cluster-bootstrap reports the generation that it has re-encrypted to.
    pub const REWRITTEN: &str = "stored-secrets";
    /// The status detail in which cluster-bootstrap reports why re-encryption fails.
    pub const REWRITE_FAILURE_DETAIL: &str = "reencryptionFailure";
    /// The name under which an API server reports the generation whose old keys no value in etcd needs.
    pub const SCANNED: &str = "scanned-etcd";
    /// The status detail that shows what that scan waits for. It completes the phrase "waiting for".
    pub const SCAN_DETAIL: &str = "oldEncryptionKey";
    /// The name under which instances report the admin kubeconfig number that they have applied.
    pub const ADMIN_KUBECONFIG: &str = "admin-kubeconfig";
    /// The name under which cluster-bootstrap reports the retired CA that it has removed.
    pub const RETIRED_AUTHORITY: &str = "retired-ca";

    /// The key of a CA in [`Self::key_sets`].
    pub fn of_authority(authority: Authority) -> String {
        format!("ca-{authority}")
    }

    /// Parses the published document. Malformed content counts as empty.
    pub fn parse(content: &[u8]) -> Self {
        serde_json::from_slice(content).unwrap_or_default()
    }

    /// Serializes the document for publishing.
    pub fn to_json(&self) -> String {
        // Numbers and names cannot fail to serialize.
        serde_json::to_string(self).unwrap_or_default() + "\n"
    }

    /// Whether this document should replace `published`. It must not be behind in any generation,
    /// and must have a higher number, another [`Self::restored`] or another re-encryption request.
    ///
    /// A published request for the current generation is never withdrawn. The replica that made it
    /// has waited longer, and the generation rises once re-encryption is complete.
    pub fn is_ahead_of(&self, published: &[u8]) -> bool {
        let published = Self::parse(published);
        if self.has_lower_number_than(&published) {
            return false;
        }
        // A different origin means that `published` describes earlier keys.
        if self.has_higher_number_than(&published) || self.restored != published.restored {
            return true;
        }

        let has_current_request = published.rewrite_stored.is_some()
            && published.rewrite_stored.as_ref() == self.key_sets.get(SharedKeySet::Encryption.name());
        self.rewrite_stored != published.rewrite_stored && !has_current_request
    }

    /// Whether `published` has a higher generation or admin kubeconfig number than this document.
    pub fn is_behind(&self, published: &[u8]) -> bool {
        self.has_lower_number_than(&Self::parse(published))
    }

    /// Compares the key sets that both documents list, and the admin kubeconfig number, for which
    /// `None` is lower than any number.
    ///
    /// The retired CA does not count: a replica that has not seen it retire is not behind.
    fn has_lower_number_than(&self, other: &Self) -> bool {
        other.key_sets.iter().any(|(set, number)| self.key_sets.get(set).is_some_and(|own| own < number))
            || self.admin_kubeconfig < other.admin_kubeconfig
    }

    /// Compares the generations, the admin kubeconfig number and the retired CA. A number that
    /// `other` lacks counts as lower.
    fn has_higher_number_than(&self, other: &Self) -> bool {
        let others_generation = |set: &String| other.key_sets.get(set).copied().unwrap_or_default();
        self.key_sets.iter().any(|(set, own)| *own > others_generation(set))
            || self.admin_kubeconfig > other.admin_kubeconfig
            || self.retired_authority > other.retired_authority
    }

    /// Whether a generation of `set` higher than `known` is published. If the instance has no keys
    /// yet, every published generation is newer.
    pub(crate) fn has_newer(&self, set: SharedKeySet, known: Option<u64>) -> bool {
        self.key_sets.get(set.name()).is_some_and(|published| known.is_none_or(|known| known < *published))
    }

    /// Whether `offered` comes from a stale replica and would downgrade an instance that has
    /// `known`.
    ///
    /// If the lower generation is also the published generation, the downgrade is intended.
    pub fn is_outdated(&self, set: SharedKeySet, offered: u64, known: Option<u64>) -> bool {
        known.is_some_and(|known| offered < known) && self.has_newer(set, Some(offered))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_higher_generation_counts_as_newer() {
        let key_sets = BTreeMap::from([(SharedKeySet::ServiceAccount.name().to_owned(), 3)]);
        let published = PublishedGenerations { key_sets, ..PublishedGenerations::default() };
        let read = PublishedGenerations::parse(published.to_json().as_bytes());
        assert_eq!(read, published);

        let newer = |known| read.has_newer(SharedKeySet::ServiceAccount, known);
        assert_eq!([None, Some(2), Some(3), Some(4)].map(newer), [true, true, false, false]);
        assert!(!read.has_newer(SharedKeySet::Encryption, None));
        let outdated = |offered, known| read.is_outdated(SharedKeySet::ServiceAccount, offered, known);
        assert!(outdated(2, Some(3)) && outdated(2, Some(4)));
        assert!(!outdated(2, None) && !outdated(2, Some(1)) && !outdated(3, Some(4)));
        assert_eq!(PublishedGenerations::parse(b"{"), PublishedGenerations::default());

        let later = |number, rewrite_stored| {
            let key_sets = BTreeMap::from([(SharedKeySet::ServiceAccount.name().to_owned(), number)]);
            let later = PublishedGenerations { key_sets, rewrite_stored, ..PublishedGenerations::default() };
            later.is_ahead_of(published.to_json().as_bytes())
        };
        assert!(later(4, None) && later(3, Some(3)));
        assert!(!later(3, None) && !later(2, Some(2)));

        let encryption = |rewrite_stored| PublishedGenerations {
            key_sets: BTreeMap::from([(SharedKeySet::Encryption.name().to_owned(), 3)]),
            rewrite_stored,
            ..PublishedGenerations::default()
        };
        let withdraws = |request| encryption(None).is_ahead_of(encryption(request).to_json().as_bytes());
        assert!(!withdraws(Some(3)) && withdraws(Some(2)) && !withdraws(None));

        let behind = |content: &str| published.is_behind(content.as_bytes());
        assert!(behind("{\"keySets\":{\"service-account\":4}}"));
        assert!(!behind("{\"keySets\":{\"service-account\":3,\"unknown\":9}}") && !behind("{}"));
    }

    #[test]
    fn the_origin_of_earlier_keys_is_replaced() {
        let with = |restored| PublishedGenerations { restored, ..PublishedGenerations::default() };
        for (own, published) in [(false, false), (false, true), (true, false), (true, true)] {
            assert_eq!(with(own).is_ahead_of(with(published).to_json().as_bytes()), own != published);
        }
    }

    #[test]
    fn a_lower_admin_kubeconfig_number_is_never_published() {
        let with = |number, generation| PublishedGenerations {
            key_sets: BTreeMap::from([("encryption".to_owned(), generation)]),
            admin_kubeconfig: Some(number),
            ..PublishedGenerations::default()
        };
        let published = with(2, 1).to_json().into_bytes();
        assert!(with(3, 1).is_ahead_of(&published) && !with(2, 1).is_ahead_of(&published));
        assert!(!with(1, 5).is_ahead_of(&published) && with(1, 5).is_behind(&published));
    }

    #[test]
    fn a_replica_that_has_not_seen_a_ca_retire_leaves_the_request_alone() {
        let unaware = PublishedGenerations::default();
        let aware = PublishedGenerations { retired_authority: Some(1), ..unaware.clone() };
        assert!(aware.is_ahead_of(unaware.to_json().as_bytes()));
        let published = aware.to_json();
        assert!(!unaware.is_ahead_of(published.as_bytes()) && !unaware.is_behind(published.as_bytes()));
    }
}
