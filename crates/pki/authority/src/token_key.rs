//! Generates and recognizes the keys that sign `ServiceAccount` tokens.

use std::collections::BTreeMap;

use pki_certificates::{SharedKeySet, SharedKeys, TokenAlgorithm};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, RsaKeySize};

use crate::GenerateError;

/// Generates a signing key. RSA keys have 2048 bits, as kubeadm's do.
pub(crate) fn generate(algorithm: TokenAlgorithm) -> Result<KeyPair, GenerateError> {
    match algorithm {
        TokenAlgorithm::Es256 => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256),
        TokenAlgorithm::Rs256 => KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048),
    }
    .map_err(|source| GenerateError::Key { target: format!("an {algorithm} service-account key"), source })
}

/// Returns the first generation of a key set in which only `key` signs and verifies.
pub(crate) fn key_set(key: &KeyPair) -> SharedKeys {
    let files = BTreeMap::from([
        (SharedKeySet::VERIFY.to_owned(), key.public_key_pem()),
        (SharedKeySet::SIGNING.to_owned(), key.serialize_pem()),
    ]);
    SharedKeys { generation: 1, files }
}

/// Returns the algorithm of the key that signs, or `None` for any other type of key.
pub(crate) fn algorithm(keys: &SharedKeys) -> Option<TokenAlgorithm> {
    let key = KeyPair::from_pem(keys.files.get(SharedKeySet::SIGNING)?).ok()?;
    if key.algorithm() == &PKCS_ECDSA_P256_SHA256 {
        Some(TokenAlgorithm::Es256)
    } else if key.algorithm() == &PKCS_RSA_SHA256 {
        Some(TokenAlgorithm::Rs256)
    } else {
        None
    }
}
