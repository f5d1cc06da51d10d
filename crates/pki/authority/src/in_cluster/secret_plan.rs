//! Decides from the existing key Secrets whether to read them, create the rest or fail. No I/O.

use std::collections::BTreeSet;

use base_names::ReleaseObjects;

use crate::key_set_id::KeySetId;

/// The order in which all replicas create the Secrets. During bootstrap, only a suffix of this list
/// can be missing.
pub(super) const ORDER: [KeySetId; KeySetId::ALL.len()] = *KeySetId::ALL;

/// The next step for the key Secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step<'a> {
    /// All Secrets and the manifest exist.
    Read,
    /// All Secrets exist, but the manifest does not.
    WriteManifest,
    /// Create these Secrets, in order.
    Create(&'a [KeySetId]),
    /// These Secrets were deleted and must not be regenerated.
    Fail(Vec<KeySetId>),
}

/// Returns the next step, given the existing Secrets and whether the manifest exists.
pub(super) fn step(present: &BTreeSet<KeySetId>, has_manifest: bool) -> Step<'static> {
    let created = ORDER.iter().take_while(|id| present.contains(id)).count();
    let missing: Vec<KeySetId> = ORDER.into_iter().filter(|id| !present.contains(id)).collect();
    if missing.is_empty() {
        return if has_manifest { Step::Read } else { Step::WriteManifest };
    }

    // A manifest or a gap in the order shows that the missing Secrets once existed.
    let has_gap = present.len() != created;
    if has_manifest || has_gap { Step::Fail(missing) } else { Step::Create(&ORDER[created..]) }
}

impl KeySetId {
    /// The name of the key set's Secret.
    pub(super) fn secret(self, objects: &ReleaseObjects) -> String {
        match self {
            Self::Authority(authority) => objects.authority_secret(authority.name()),
            Self::Shared(set) => objects.shared_key_secret(set.name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn present(bits: u8) -> BTreeSet<KeySetId> {
        ORDER.into_iter().enumerate().filter(|(index, _)| bits & 1 << index != 0).map(|(_, id)| id).collect()
    }

    #[test]
    fn only_a_suffix_of_the_list_is_ever_created() {
        for bits in 0..1 << ORDER.len() {
            let existing = present(bits);
            let is_prefix = ORDER.iter().take(existing.len()).all(|id| existing.contains(id));
            match step(&existing, false) {
                Step::Create(missing) => {
                    assert!(is_prefix && missing == &ORDER[existing.len()..], "{existing:?}");
                }
                Step::Fail(_) => assert!(!is_prefix, "{existing:?}"),
                Step::WriteManifest | Step::Read => assert_eq!(existing.len(), ORDER.len()),
            }

            match step(&existing, true) {
                Step::Read => assert_eq!(existing.len(), ORDER.len()),
                Step::Fail(missing) => assert_eq!(missing.len(), ORDER.len() - existing.len()),
                other => panic!("a complete set is never recreated: {existing:?} {other:?}"),
            }
        }
    }
}
