//! The keys and the encryption with which kube-apiserver stores objects in etcd. No I/O.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use poly1305::Poly1305;
use poly1305::universal_hash::KeyInit as _;
use salsa20::XSalsa20;
use salsa20::cipher::{KeyIvInit as _, StreamCipher as _};
use supervisor_flags::EncryptionKey;

pub(crate) const ENCRYPTED: &[u8] = b"k8s:enc:";
pub(crate) const KMS: &[u8] = b"k8s:enc:kms:";
pub(crate) const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;

/// The resource of an etcd key after its prefix. A few resources are stored under historical names.
pub(crate) fn resource(key: &str) -> String {
    let mut parts = key.split('/');
    match (parts.next().unwrap_or_default(), parts.next().unwrap_or_default()) {
        ("minions", _) => "nodes".to_owned(),
        ("services", "endpoints") => "endpoints".to_owned(),
        (group, resource) if group.contains('.') => format!("{resource}.{group}"),
        (resource, _) => resource.to_owned(),
    }
}

/// Secretbox keys, each after the prefix of the values that it encrypts. A value continues with the nonce,
/// the tag and the ciphertext (<https://nacl.cr.yp.to/secretbox.html>).
#[derive(Default)]
pub(crate) struct Keyring(Vec<(String, Vec<u8>)>);

impl Keyring {
    pub(crate) fn new<'a>(keys: impl IntoIterator<Item = &'a EncryptionKey>) -> Self {
        let decode = |key: &EncryptionKey| {
            (format!("k8s:enc:secretbox:v1:{}:", key.name), STANDARD.decode(&key.secret).unwrap_or_default())
        };
        Self(keys.into_iter().map(decode).collect())
    }

    /// Returns `None` unless one of the keys has encrypted `value`.
    pub(crate) fn decrypt(&self, value: &[u8]) -> Option<Vec<u8>> {
        self.0.iter().find_map(|(prefix, key)| {
            let (nonce, rest) = value.strip_prefix(prefix.as_bytes())?.split_at_checked(NONCE_BYTES)?;
            let (tag, ciphertext) = rest.split_at_checked(TAG_BYTES)?;
            let (authenticator, plaintext) = apply_keystream(key, nonce, ciphertext)?;
            (authenticator.compute_unpadded(ciphertext)[..] == *tag).then_some(plaintext)
        })
    }

    /// Encrypts with the first key, if there is one. `nonce` must be random.
    pub(crate) fn encrypt(&self, plaintext: &[u8], nonce: [u8; NONCE_BYTES]) -> Option<Vec<u8>> {
        let (prefix, key) = self.0.first()?;
        let (authenticator, ciphertext) = apply_keystream(key, &nonce, plaintext)?;
        Some(
            [prefix.as_bytes(), &nonce, &authenticator.compute_unpadded(&ciphertext)[..], &ciphertext]
                .concat(),
        )
    }
}

/// The first 32 bytes of the key stream are the key of the tag.
fn apply_keystream(key: &[u8], nonce: &[u8], input: &[u8]) -> Option<(Poly1305, Vec<u8>)> {
    let mut buffer = [&[0; 32], input].concat();
    XSalsa20::new_from_slices(key, nonce).ok()?.apply_keystream(&mut buffer);
    let output = buffer.split_off(32);
    Some((Poly1305::new_from_slice(&buffer).ok()?, output))
}
