//! Computes the keys of the next rotation stage. The planner decides when to enter that stage.

use std::collections::BTreeMap;
use std::time::Duration;

use pki_certificates::{Authority, CertificateInfo, SharedKeySet, SharedKeys, TokenAlgorithm, pem_blocks};
use time::OffsetDateTime;

use super::planner::Stage;
use super::stored::{Rotation, StoredKeys};
use crate::generate::{EncryptionKey, encryption_name, json, new_encryption_secret, next_authority};
use crate::key_set_id::KeySetId;
use crate::{GenerateError, token_key};

/// The keys of the next stage cannot be computed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransitionError {
    #[error(transparent)]
    Make(#[from] GenerateError),
    /// The stored keys lack something that their stage requires.
    #[error("cannot find {target} in the stored {id}; restore them from a backup")]
    Incomplete { id: KeySetId, target: &'static str },
    #[error("the numbers of the stored {0} cannot be raised; restore them from a backup")]
    Exhausted(KeySetId),
}

/// The operator's choices for new and old keys.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyPolicy {
    /// The algorithm of a new service account key. `None` keeps that of the current key.
    pub(crate) tokens: Option<TokenAlgorithm>,
    /// The minimum time for which a retired encryption key still decrypts.
    pub(crate) retention: Duration,
}

/// Like [`next_stage_with`], without any retention.
#[cfg(test)]
pub(crate) fn next_stage(
    id: KeySetId,
    before: &StoredKeys,
    to: Stage,
    manifest_hash: &str,
    now: OffsetDateTime,
    tokens: Option<TokenAlgorithm>,
) -> Result<StoredKeys, TransitionError> {
    next_stage_with(id, before, to, manifest_hash, now, KeyPolicy { tokens, retention: Duration::ZERO })
}

/// Returns the keys for stage `to`, which must be the stage after that of `before`.
pub(crate) fn next_stage_with(
    id: KeySetId,
    before: &StoredKeys,
    to: Stage,
    manifest_hash: &str,
    now: OffsetDateTime,
    policy: KeyPolicy,
) -> Result<StoredKeys, TransitionError> {
    let position = before.position();
    // Both numbers may be incremented below.
    if position.key == u64::MAX || position.generation == u64::MAX {
        return Err(TransitionError::Exhausted(id));
    }

    let next_signing_key = before.rotation.as_ref().and_then(|rotation| rotation.next_signing_key.clone());
    let mut keys = before.keys.clone();
    let mut rotation =
        Rotation { key: position.key, stage: to, since: now, checkpoint: None, next_signing_key };

    // The served keys do not change when entering Retiring or when leaving Dropped.
    if to != Stage::Retiring && position.stage != Stage::Dropped {
        keys.generation += 1;
    }

    match id {
        KeySetId::Authority(authority) => {
            advance_authority(&mut keys, &mut rotation, authority, to, &before.bundle(), now)?;
        }
        KeySetId::Shared(SharedKeySet::Encryption) => {
            advance_encryption(&mut keys, to, position.key, now, policy.retention)?;
        }
        KeySetId::Shared(_) => {
            advance_service_account(&mut keys, &mut rotation, to, policy.tokens)?;
        }
    }

    if to == Stage::Settled {
        rotation.key += 1;
    }
    Ok(StoredKeys::with_checksum(id, keys, rotation, manifest_hash))
}

/// Advances the service account keys. The newest public key comes last.
fn advance_service_account(
    keys: &mut SharedKeys,
    rotation: &mut Rotation,
    to: Stage,
    tokens: Option<TokenAlgorithm>,
) -> Result<(), TransitionError> {
    let missing =
        |target| TransitionError::Incomplete { id: KeySetId::Shared(SharedKeySet::ServiceAccount), target };
    let verify = keys.files.get(SharedKeySet::VERIFY).cloned().unwrap_or_default();
    let public_keys = public_keys(&verify);

    match to {
        Stage::Introduced => {
            // Prefer the requested algorithm, then that of the current key if it is supported.
            let algorithm = tokens.or_else(|| token_key::algorithm(keys)).unwrap_or_default();
            let next = token_key::generate(algorithm)?;
            let old_and_new = format!("{}{}", public_keys.concat(), next.public_key_pem());
            keys.files.insert(SharedKeySet::VERIFY.to_owned(), old_and_new);
            rotation.next_signing_key = Some(next.serialize_pem());
        }
        Stage::Used => {
            let next = rotation.next_signing_key.take().ok_or_else(|| missing("the next signing key"))?;
            keys.files.insert(SharedKeySet::SIGNING.to_owned(), next);
        }
        Stage::Rejoining | Stage::Retiring | Stage::Dropped => {}
        Stage::Settled => {
            let newest = public_keys.last().ok_or_else(|| missing("public keys"))?;
            keys.files.insert(SharedKeySet::VERIFY.to_owned(), newest.clone());
        }
    }
    Ok(())
}

/// Advances a CA. In a bundle with two certificates, the old certificate comes first.
fn advance_authority(
    keys: &mut SharedKeys,
    rotation: &mut Rotation,
    authority: Authority,
    to: Stage,
    bundle: &str,
    now: OffsetDateTime,
) -> Result<(), TransitionError> {
    let missing = |target| TransitionError::Incomplete { id: KeySetId::Authority(authority), target };
    let newest = || certificates(bundle).pop().ok_or_else(|| missing("certificates"));

    match to {
        Stage::Introduced => {
            let pem = keys.files.get(SharedKeySet::CERTIFICATE).map_or("", String::as_str);
            let present = CertificateInfo::parse(pem.as_bytes(), None, None);
            let valid_from = present.map_err(|_| missing("the signing certificate"))?.not_before;
            let (certificate, key) = next_authority(authority, rotation.key + 1, valid_from, now)?;
            keys.files.insert(StoredKeys::BUNDLE.to_owned(), format!("{bundle}{certificate}"));
            rotation.next_signing_key = Some(key);
        }
        Stage::Used => {
            let next = rotation.next_signing_key.take().ok_or_else(|| missing("the next CA's key"))?;
            keys.files.insert(SharedKeySet::CERTIFICATE.to_owned(), newest()?);
            keys.files.insert(SharedKeySet::CERTIFICATE_KEY.to_owned(), next);
        }
        Stage::Dropped => {
            keys.files.insert(StoredKeys::BUNDLE.to_owned(), newest()?);
        }
        Stage::Rejoining | Stage::Retiring | Stage::Settled => {}
    }
    Ok(())
}

fn public_keys(verify: &str) -> Vec<String> {
    pem_blocks(verify, "PUBLIC KEY")
}

fn certificates(bundle: &str) -> Vec<String> {
    pem_blocks(bundle, "CERTIFICATE")
}

/// Advances the encryption keys. `old` is the number of the key that is being replaced.
fn advance_encryption(
    keys: &mut SharedKeys,
    to: Stage,
    old: u64,
    now: OffsetDateTime,
    retention: Duration,
) -> Result<(), TransitionError> {
    let missing =
        |target| TransitionError::Incomplete { id: KeySetId::Shared(SharedKeySet::Encryption), target };
    let text = keys.files.get(SharedKeySet::ENCRYPTION).map_or("", String::as_str);
    let mut list: Vec<EncryptionKey> = serde_json::from_str(text).map_err(|_| missing("a list of keys"))?;

    match to {
        Stage::Introduced => {
            list.push(EncryptionKey {
                name: encryption_name(old + 1),
                secret: new_encryption_secret()?,
                retired_at: None,
            });
        }
        // The first key in the list encrypts, so make the new key the first one.
        Stage::Used if list.len() >= 2 => list.rotate_right(1),
        Stage::Used => return Err(missing("the next key")),
        Stage::Rejoining | Stage::Retiring | Stage::Dropped => {}
        Stage::Settled => retire_and_prune(&mut list, now, retention),
    }

    let content = String::from_utf8_lossy_owned(json(&list));
    keys.files = BTreeMap::from([(SharedKeySet::ENCRYPTION.to_owned(), content)]);
    Ok(())
}

/// Retires all keys but the first, and removes those whose retention is over.
///
/// This happens only at the end of a rotation, and not on a timer. A restore of etcd can bring back
/// data that needs a retired key, and only a rotation scans etcd for such data.
fn retire_and_prune(list: &mut Vec<EncryptionKey>, now: OffsetDateTime, retention: Duration) {
    let now = now.unix_timestamp();
    let mut keys = std::mem::take(list).into_iter();
    let encrypting = keys.next();
    list.extend(encrypting);

    for mut key in keys {
        let retired_at = *key.retired_at.get_or_insert(now);
        // A time in the future counts as no time at all.
        let age = u64::try_from(now.saturating_sub(retired_at)).unwrap_or(0);
        if age < retention.as_secs() {
            list.push(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rcgen::KeyPair;
    use time::macros::datetime;

    use super::*;
    use crate::generate::{generate_authority, generate_shared_keys};
    use crate::keys::SigningAuthority;

    const NOW: OffsetDateTime = datetime!(2026-11-22 12:00 UTC);
    const MANIFEST_HASH: &str = "this control plane";

    /// The stored keys at each stage of a complete rotation, starting with the initial keys.
    fn rotated(set: SharedKeySet) -> Vec<StoredKeys> {
        let mut history = vec![StoredKeys::initial(generate_shared_keys(set, None).unwrap())];
        let set = KeySetId::Shared(set);
        for to in [Stage::Introduced, Stage::Used, Stage::Retiring, Stage::Settled] {
            let next = next_stage(set, history.last().unwrap(), to, MANIFEST_HASH, NOW, None).unwrap();
            assert_eq!(next.verify_checksum(set, MANIFEST_HASH), Some(true));
            history.push(next);
        }
        history
    }

    #[test]
    fn a_service_account_key_is_trusted_before_it_signs() {
        let history = rotated(SharedKeySet::ServiceAccount);
        let signer = |stored: &StoredKeys| {
            KeyPair::from_pem(&stored.keys.files[SharedKeySet::SIGNING]).unwrap().public_key_pem()
        };
        let trusted = |stored: &StoredKeys| public_keys(&stored.keys.files[SharedKeySet::VERIFY]);

        let (old, new) = (signer(&history[0]), signer(&history[4]));
        assert_ne!(old, new);
        assert_eq!(
            history.iter().map(signer).collect::<Vec<_>>(),
            [&old, &old, &new, &new, &new].map(Clone::clone)
        );
        let both = vec![old.clone(), new.clone()];
        assert_eq!(
            history.iter().map(trusted).collect::<Vec<_>>(),
            [vec![old], both.clone(), both.clone(), both, vec![new]]
        );

        assert_eq!(history.iter().map(|it| it.keys.generation).collect::<Vec<_>>(), [1, 2, 3, 3, 4]);
        assert_eq!(history.iter().map(|it| it.position().in_use()).collect::<Vec<_>>(), [1, 1, 2, 2, 2]);
        let held_back =
            |it: &StoredKeys| it.rotation.as_ref().is_some_and(|it| it.next_signing_key.is_some());
        assert_eq!(history.iter().map(held_back).collect::<Vec<_>>(), [false, true, false, false, false]);
    }

    #[test]
    fn a_rotation_changes_the_token_algorithm_only_on_request() {
        use TokenAlgorithm::{Es256, Rs256};
        let id = KeySetId::Shared(SharedKeySet::ServiceAccount);
        let mut stored =
            StoredKeys::initial(generate_shared_keys(SharedKeySet::ServiceAccount, None).unwrap());
        for (requested, old, new) in
            [(Some(Rs256), Es256, Rs256), (None, Rs256, Rs256), (Some(Es256), Rs256, Es256)]
        {
            let signers = [Stage::Introduced, Stage::Used, Stage::Retiring, Stage::Settled].map(|to| {
                stored = next_stage(id, &stored, to, MANIFEST_HASH, NOW, requested).unwrap();
                token_key::algorithm(&stored.keys).unwrap()
            });
            assert_eq!(signers, [old, new, new, new]);
        }
    }

    #[test]
    fn an_encryption_key_decrypts_before_it_encrypts() {
        let names = |stored: &StoredKeys| {
            let list: Vec<EncryptionKey> =
                serde_json::from_str(&stored.keys.files[SharedKeySet::ENCRYPTION]).unwrap();
            list.into_iter().map(|key| key.name).collect::<Vec<_>>().join(" ")
        };
        let history = rotated(SharedKeySet::Encryption);
        assert_eq!(
            history.iter().map(names).collect::<Vec<_>>(),
            ["key1", "key1 key2", "key2 key1", "key2 key1", "key2"]
        );

        let again = next_stage(
            KeySetId::Shared(SharedKeySet::Encryption),
            &history[4],
            Stage::Introduced,
            MANIFEST_HASH,
            NOW,
            None,
        )
        .unwrap();
        assert_eq!(names(&again), "key2 key3");
    }

    proptest! {
        #[test]
        fn a_retired_encryption_key_stays_until_a_rotation_after_its_retention(
            pauses in proptest::collection::vec(0_u64..10, 1..6),
            retention in 0_u64..20,
        ) {
            let id = KeySetId::Shared(SharedKeySet::Encryption);
            let policy = KeyPolicy { tokens: None, retention: Duration::from_secs(retention) };
            let mut stored = rotated(SharedKeySet::Encryption).remove(0);
            let (mut seconds, mut retired) = (0_u64, Vec::new());
            for (old, pause) in (1_u64..).zip(pauses) {
                seconds += pause;
                let now = NOW + Duration::from_secs(seconds);
                for to in [Stage::Introduced, Stage::Used, Stage::Retiring, Stage::Settled] {
                    stored = next_stage_with(id, &stored, to, MANIFEST_HASH, now, policy).unwrap();
                }
                retired.insert(0, (old, seconds));
                let kept = retired.iter().filter(|it| seconds - it.1 < retention).map(|it| it.0);
                let expected: Vec<_> = std::iter::once(old + 1).chain(kept).map(encryption_name).collect();
                let list: Vec<EncryptionKey> =
                    serde_json::from_str(&stored.keys.files[SharedKeySet::ENCRYPTION]).unwrap();
                prop_assert_eq!(list.into_iter().map(|key| key.name).collect::<Vec<_>>(), expected);
            }
        }
    }

    #[test]
    fn a_ca_is_trusted_before_it_signs() {
        let id = KeySetId::Authority(Authority::Etcd);
        let (certificate, key) = generate_authority(Authority::Etcd, NOW).unwrap();
        let mut history = vec![StoredKeys::initial_authority(certificate, key)];
        for to in [Stage::Introduced, Stage::Used, Stage::Retiring, Stage::Dropped, Stage::Settled] {
            let next = next_stage(id, history.last().unwrap(), to, MANIFEST_HASH, NOW, None).unwrap();
            assert_eq!(next.verify_checksum(id, MANIFEST_HASH), Some(true));
            history.push(next);
        }

        let signing: Vec<_> = history.iter().map(|it| SigningAuthority::of(it).unwrap()).collect();
        let (old, new) = (signing[0].fingerprint.clone(), signing[5].fingerprint.clone());
        assert_ne!(old, new);
        let signers: Vec<&String> = signing.iter().map(|it| &it.fingerprint).collect();
        assert_eq!(signers, [&old, &old, &new, &new, &new, &new]);
        let trusted: Vec<Vec<String>> = signing.iter().map(|it| it.trusted.clone()).collect();
        let both = vec![old.clone(), new.clone()];
        assert_eq!(trusted, [vec![old], both.clone(), both.clone(), both, vec![new.clone()], vec![new]]);

        assert_eq!(history.iter().map(|it| it.keys.generation).collect::<Vec<_>>(), [1, 2, 3, 3, 4, 4]);
        assert_eq!(history.iter().map(|it| it.position().in_use()).collect::<Vec<_>>(), [1, 1, 2, 2, 2, 2]);

        let again = next_stage(id, &history[5], Stage::Introduced, MANIFEST_HASH, NOW, None).unwrap();
        let names: Vec<String> = certificates(&again.bundle())
            .iter()
            .map(|pem| CertificateInfo::parse(pem.as_bytes(), None, None).unwrap().contents.common_name)
            .collect();
        assert_eq!(names, ["pilothouse etcd CA 2", "pilothouse etcd CA 3"]);
    }

    #[test]
    fn a_ca_from_a_fast_clock_can_sign_after_the_clock_is_corrected() {
        let id = KeySetId::Authority(Authority::Etcd);
        let (certificate, key) = generate_authority(Authority::Etcd, NOW).unwrap();
        let initial = StoredKeys::initial_authority(certificate, key);
        let ahead = NOW + time::Duration::days(400);
        let introduced = next_stage(id, &initial, Stage::Introduced, MANIFEST_HASH, ahead, None).unwrap();
        let used = next_stage(id, &introduced, Stage::Used, MANIFEST_HASH, NOW, None).unwrap();
        let [old, new] = [initial, used].map(|stored| SigningAuthority::of(&stored).unwrap());
        assert_ne!(new.fingerprint, old.fingerprint);
        assert_eq!(new.not_before, old.not_before);
    }

    #[test]
    fn the_wrong_clock_message_is_stable_across_retries() {
        let id = KeySetId::Authority(Authority::Etcd);
        let (certificate, key) = generate_authority(Authority::Etcd, NOW).unwrap();
        let initial = StoredKeys::initial_authority(certificate, key);
        let message = |now| {
            next_stage(id, &initial, Stage::Introduced, MANIFEST_HASH, now, None).unwrap_err().to_string()
        };
        let started = OffsetDateTime::UNIX_EPOCH;
        assert!(message(started).contains("clock says 1970-01-01"));
        assert_eq!(message(started), message(started + time::Duration::SECOND));
    }

    #[test]
    fn a_checksum_covers_the_content_the_key_set_and_the_control_plane() {
        let stored = rotated(SharedKeySet::ServiceAccount).pop().unwrap();
        assert_eq!(
            stored.verify_checksum(KeySetId::Shared(SharedKeySet::Encryption), MANIFEST_HASH),
            Some(false)
        );
        assert_eq!(
            stored.verify_checksum(KeySetId::Shared(SharedKeySet::ServiceAccount), "another"),
            Some(false)
        );

        let mut edited = stored.clone();
        edited.keys.generation += 1;
        assert_eq!(
            edited.verify_checksum(KeySetId::Shared(SharedKeySet::ServiceAccount), MANIFEST_HASH),
            Some(false)
        );

        let written: StoredKeys = serde_json::from_slice(&json(&stored)).unwrap();
        assert_eq!(written, stored);
        assert!(!format!("{stored:?}").contains("PRIVATE"));
    }
}
