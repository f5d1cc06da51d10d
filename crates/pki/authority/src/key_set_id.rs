//! Identifies the CAs and shared key sets that are stored. No I/O.

use std::fmt;

use pki_certificates::{Authority, PublishedGenerations, RotationTarget, SharedKeySet};

/// A CA or shared key set with its own file or Secret. The cluster-signing set is not stored
/// separately, because it is the cluster CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KeySetId {
    Authority(Authority),
    Shared(SharedKeySet),
}

impl KeySetId {
    /// All stored key sets, in the order in which replicas create and rotate them.
    pub(crate) const ALL: &'static [Self; 7] = &[
        Self::Authority(Authority::Cluster),
        Self::Authority(Authority::Etcd),
        Self::Authority(Authority::EtcdPeer),
        Self::Authority(Authority::FrontProxy),
        Self::Authority(Authority::Internal),
        Self::Shared(SharedKeySet::ServiceAccount),
        Self::Shared(SharedKeySet::Encryption),
    ];

    /// The name in the manifest, in checksums and in file names.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Authority(authority) => authority.name(),
            Self::Shared(set) => set.name(),
        }
    }

    /// The name in the published generations.
    pub(crate) fn published_name(self) -> String {
        match self {
            Self::Authority(authority) => PublishedGenerations::of_authority(authority),
            Self::Shared(set) => set.name().to_owned(),
        }
    }

    /// The key sets that are rotated together for a target.
    pub(crate) const fn of(target: RotationTarget) -> &'static [Self] {
        // `ALL` lists the CAs first.
        let (authorities, _shared) = Self::ALL.split_at(Authority::ALL.len());
        match target {
            RotationTarget::CertificateAuthorities => authorities,
            RotationTarget::ServiceAccount => &[Self::Shared(SharedKeySet::ServiceAccount)],
            RotationTarget::Encryption => &[Self::Shared(SharedKeySet::Encryption)],
        }
    }
}

impl fmt::Display for KeySetId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Authority(authority) => write!(formatter, "{authority} CA"),
            Self::Shared(set) => write!(formatter, "{set} keys"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_set_belongs_to_exactly_one_rotation_target() {
        let all: Vec<KeySetId> = [
            RotationTarget::CertificateAuthorities,
            RotationTarget::ServiceAccount,
            RotationTarget::Encryption,
        ]
        .into_iter()
        .flat_map(|target| KeySetId::of(target).to_vec())
        .collect();
        assert_eq!(all, KeySetId::ALL);
        assert_eq!(KeySetId::of(RotationTarget::Encryption), [KeySetId::Shared(SharedKeySet::Encryption)]);
    }
}
