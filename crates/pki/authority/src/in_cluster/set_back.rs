//! Whether keys in Secrets are of an earlier generation than what was published of them, as after somebody put back a backup. Pure.
//! Refuses to choose between the two: only a person knows which of them was meant.

use pki_certificates::PublishedGenerations;

use crate::AuthorityKeys;
use crate::kept::Kept;

/// One that is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SetBack {
    pub(super) kept: Kept,
    pub(super) stored: u64,
    pub(super) published: u64,
}

impl SetBack {
    /// The first of `keys` that `published` is ahead of. What is published is stored before: `keys` that were read after it can be
    /// behind for no other reason.
    pub(super) fn first(keys: &AuthorityKeys, published: &PublishedGenerations) -> Option<Self> {
        Kept::ALL.iter().find_map(|kept| {
            let stored = keys.stored(*kept)?.position().generation;
            let published = *published.key_sets.get(&kept.published_name())?;
            (stored < published).then_some(Self { kept: *kept, stored, published })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use pki_certificates::SharedKeySet;

    use super::*;
    use crate::founding::found_shared_keys;
    use crate::rotation::StoredKeys;

    #[test]
    fn a_lower_generation_than_the_published_one_is_named_with_both() {
        let kept = Kept::Shared(SharedKeySet::Encryption);
        let mut found = found_shared_keys(SharedKeySet::Encryption).unwrap();
        found.generation = 2;
        let stored = BTreeMap::from([(kept, StoredKeys::founded(found))]);
        let keys = AuthorityKeys::assemble(stored, String::new()).unwrap();
        let first = |published: &[(&str, u64)]| {
            let key_sets = published.iter().map(|(set, number)| ((*set).to_owned(), *number)).collect();
            SetBack::first(&keys, &PublishedGenerations { key_sets, ..PublishedGenerations::default() })
        };
        assert_eq!(first(&[("encryption", 3)]), Some(SetBack { kept, stored: 2, published: 3 }));
        assert_eq!(first(&[("encryption", 2)]), None);
        assert_eq!(first(&[("encryption", 1), ("service-account", 9), ("unknown", 9)]), None);
        assert_eq!(first(&[]), None);
    }
}
