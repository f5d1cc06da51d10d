//! Decrypts and encrypts objects as kube-apiserver's `secretbox` provider does. No I/O.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crypto_secretbox::aead::Aead as _;
use crypto_secretbox::{KeyInit as _, Nonce, XSalsa20Poly1305};
use etcd_planner::encryption::NeededKey;
use etcd_planner::stored::StoredValue;
use supervisor_flags::EncryptionKey;

pub(crate) const NONCE_BYTES: usize = XSalsa20Poly1305::NONCE_SIZE;

/// Secretbox keys. Several can have the same name, if they come from different installations.
#[derive(Default)]
pub(crate) struct Keyring(Vec<(NeededKey, XSalsa20Poly1305)>);

impl Keyring {
    /// `keys` must come from [`supervisor_flags::encryption_keys`], which rejects invalid ones.
    pub(crate) fn new<'a>(keys: impl IntoIterator<Item = &'a EncryptionKey>) -> Self {
        let decode = |key: &EncryptionKey| {
            let cipher = XSalsa20Poly1305::new_from_slice(&STANDARD.decode(&key.secret).ok()?).ok()?;
            Some((NeededKey::secretbox(&key.name), cipher))
        };
        Self(keys.into_iter().filter_map(decode).collect())
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.0.iter().map(|(key, _)| key.name.clone()).collect()
    }

    /// Returns `None` unless `value` is an object that one of the keys has encrypted.
    pub(crate) fn decrypt(&self, value: &[u8]) -> Option<Vec<u8>> {
        let (needed, ciphertext) = NeededKey::split(value)?;
        let (nonce, secretbox) = ciphertext.split_first_chunk::<NONCE_BYTES>()?;
        let mut candidates = self.0.iter().filter(|(key, _)| *key == needed);
        let plain = candidates.find_map(|(_, cipher)| cipher.decrypt(&Nonce::from(*nonce), secretbox).ok());
        // The plain text must also be in a format that an API server stores.
        plain.filter(|plain| StoredValue::parse(plain) != StoredValue::Unknown)
    }

    /// Encrypts with the first key, if there is one. `nonce` must be random.
    pub(crate) fn encrypt(&self, plaintext: &[u8], nonce: [u8; NONCE_BYTES]) -> Option<Vec<u8>> {
        let (key, cipher) = self.0.first()?;
        let secretbox = cipher.encrypt(&Nonce::from(nonce), plaintext).ok()?;
        Some(key.join(&[nonce.as_slice(), secretbox.as_slice()].concat()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A Secret as kube-apiserver 1.37.2 stored it, in base64. Each byte of its key is 7.
    const STORED: &str = "\
        azhzOmVuYzpzZWNyZXRib3g6djE6a2V5MTpJ0pw8sN6ZHUbmHdqE+o+avlk907CIwNSssqpclHqszAc2q9pGvOfoFnwpXMSf\
        BpYEtMGrLs0zALbPdTiYlwXsENW0bxI/uqHa2SiGvoGWa9/9PWZJKQjeXu6GyyQMc6PNkbAtkpjJeQz5eCFV49CRm/3GvKaW\
        UDCYiNdrJ4e92RR+2bq0BJrs+yMyzSn/1xShmKXijuQEoyHvj+CjcL4I1ST5tNWccT5JH857Sl59gfnMC3soQRKZLOMWvN6T\
        iiTt3f4JXxRPSS99P2Sr4Oo3a+RY1ItunDJZ9tyXyDDqTrbIwVw+miLcnf/A8MfpxUijx+O2DR54oKgXIjLF922z+T2ieLHc\
        v3w6";

    #[test]
    fn a_value_of_a_real_api_server_decrypts_and_encrypts_to_the_same_bytes() {
        let keys = Keyring::new([&EncryptionKey { name: "key1".into(), secret: STANDARD.encode([7; 32]) }]);
        let mut stored = STANDARD.decode(STORED).unwrap();
        let plain = keys.decrypt(&stored).unwrap();
        assert!(String::from_utf8_lossy(&plain).contains("correct horse"));

        let nonce = *NeededKey::split(&stored).unwrap().1.first_chunk::<NONCE_BYTES>().unwrap();
        assert_eq!(keys.encrypt(&plain, nonce).unwrap(), stored);

        *stored.last_mut().unwrap() ^= 1;
        assert_eq!(keys.decrypt(&stored), None);
    }
}
