//! Decides which key a value in etcd needs, and whether the API servers have that key
//! (`docs/design/keys.md#three-rules`).
//! Keys and KMS providers are compared by name. No I/O.

use std::fmt;

use prost::Message;

/// An encrypted value starts with `k8s:enc:PROVIDER:VERSION:NAME:`.
const ENCRYPTED: &[u8] = b"k8s:enc:";
/// The most bytes of one part of that prefix. It keeps a damaged value out of messages.
const MAX_PART: usize = 253;

/// The ciphertext of a KMS v2 value (k8s.io/apiserver, `envelope/kmsv2/v2/api.proto`).
#[derive(Message)]
struct EncryptedObject {
    #[prost(string, tag = "2")]
    key_id: String,
}

/// The KMS v2 plugin of the API servers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KmsPlugin<'a> {
    /// The supervisor was not told, so the values of any plugin pass.
    #[default]
    Unknown,
    /// The API servers have no plugin.
    Absent,
    /// The API servers have a plugin with this provider name.
    Named(&'a str),
}

/// The key that an encrypted value names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NeededKey {
    /// For example `secretbox` or `kms`.
    pub provider: String,
    /// The name of the key, or of the KMS plugin.
    pub name: String,
    version: String,
}

impl NeededKey {
    /// Splits a stored value into its key and its ciphertext. Returns `None` if it is not encrypted.
    pub fn split(value: &[u8]) -> Option<(Self, &[u8])> {
        let mut parts = value.strip_prefix(ENCRYPTED)?.splitn(4, |byte| *byte == b':');
        let provider = prefix_part(parts.next());
        let version = prefix_part(parts.next());
        let name = prefix_part(parts.next());
        let ciphertext = parts.next().unwrap_or_default();
        Some((Self { provider, name, version }, ciphertext))
    }

    /// Returns the secretbox key with this name.
    pub fn secretbox(name: &str) -> Self {
        Self { provider: "secretbox".to_owned(), name: name.to_owned(), version: "v1".to_owned() }
    }

    /// Builds a stored value. This is the inverse of [`Self::split`].
    pub fn join(&self, ciphertext: &[u8]) -> Vec<u8> {
        let Self { provider, name, version } = self;
        [ENCRYPTED, format!("{provider}:{version}:{name}:").as_bytes(), ciphertext].concat()
    }

    /// Returns the ID of the key in the KMS that `ciphertext` needs. Only KMS v2 stores one.
    pub fn kms_key_id(&self, ciphertext: &[u8]) -> Option<String> {
        if !self.is_kms() || self.version != "v2" {
            return None;
        }
        EncryptedObject::decode(ciphertext).ok().map(|object| object.key_id)
    }

    /// Returns whether a KMS plugin holds the key.
    pub fn is_kms(&self) -> bool {
        self.provider == "kms"
    }
}

/// Returns one part of a value's prefix as text. A part that a truncated value lacks is empty.
fn prefix_part(part: Option<&[u8]>) -> String {
    let part = part.unwrap_or_default();
    String::from_utf8_lossy(&part[..part.len().min(MAX_PART)]).into_owned()
}

impl fmt::Display for NeededKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the {} key {:?}", self.provider, self.name)
    }
}

/// The keys with which an API server decrypts.
#[derive(Debug, Clone, Copy)]
pub struct DecryptionKeys<'a> {
    /// The names of the secretbox keys, of which the first encrypts.
    pub secretbox: &'a [String],
    /// The KMS plugin.
    pub kms: KmsPlugin<'a>,
}

impl DecryptionKeys<'_> {
    /// Returns whether these keys can read the values that need `key`.
    pub fn contain(&self, key: &NeededKey) -> bool {
        match (key.provider.as_str(), self.kms) {
            ("secretbox", _) => self.secretbox.contains(&key.name),
            ("kms", KmsPlugin::Unknown) => true,
            ("kms", KmsPlugin::Named(name)) => key.version == "v2" && key.name == name,
            _ => false,
        }
    }

    /// Returns the key that `value` needs, unless it is one of these keys.
    pub fn missing(&self, value: &[u8]) -> Option<NeededKey> {
        NeededKey::split(value).map(|(key, _)| key).filter(|key| !self.contain(key))
    }

    /// Returns the key that `value` needs, if that key may be removed after a rotation.
    /// `kms_encrypts_with` says whether the plugin encrypts new values with a key ID.
    ///
    /// A value of any other plugin counts, because another API server may have that plugin.
    pub fn retiring(&self, value: &[u8], kms_encrypts_with: impl Fn(&[u8]) -> bool) -> Option<NeededKey> {
        let (key, ciphertext) = NeededKey::split(value)?;
        let is_retiring = if key.is_kms() {
            let is_current = self.contain(&key)
                && key.kms_key_id(ciphertext).is_some_and(|id| kms_encrypts_with(id.as_bytes()));
            !is_current
        } else {
            let is_current = self.secretbox.first() == Some(&key.name);
            self.contain(&key) && !is_current
        };
        is_retiring.then_some(key)
    }
}

/// Returns how many objects a re-encryption may write before it checks the size of etcd's file again
/// (`docs/design/keys.md#room-for-re-encryption`).
pub fn rewritable_objects(file_bytes: u64, quota_bytes: u64) -> u32 {
    /// The most that one object adds: etcd's default limit of 1.5 MiB, plus the pages of its index.
    const OBJECT_BYTES: u64 = 2 << 20;
    /// Re-encryption pauses at this share of the quota. etcd's leader defragments at a lower share, so
    /// the pause can end automatically.
    const PAUSE_PERCENT: u64 = 85;
    /// Re-encryption never fills more of the quota. The rest stays free for other clients.
    const LIMIT_PERCENT: u64 = 95;

    let percent = quota_bytes / 100;
    if file_bytes >= percent * PAUSE_PERCENT {
        return 0;
    }
    u32::try_from((percent * LIMIT_PERCENT - file_bytes) / OBJECT_BYTES).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(crate::proptest_config::config(2000))]

        #[test]
        fn a_batch_fits_the_quota_and_is_empty_only_where_the_leader_defragments(
            quota in (100_u64 << 20)..(8 << 30), percent in 0..110_u64,
        ) {
            let file = quota * percent / 100;
            match u64::from(rewritable_objects(file, quota)) {
                0 => prop_assert!(percent > crate::defragmentation::NEAR_QUOTA_PERCENT),
                objects => prop_assert!(file + objects * (1536 << 10) < quota),
            }
        }

        #[test]
        fn a_rotation_waits_for_exactly_the_values_that_would_become_unreadable(
            prefix in "k8s\\x00|k8s:enc:(secretbox:v1|kms:v2|aescbc:v1):key(1|10|2):",
            key_id in "old|new",
            kms_encrypts in any::<bool>(),
        ) {
            let value = format!("{prefix}\x0a\x03a:b\x12\x03{key_id}").into_bytes();
            let names = ["key10".to_owned(), "key1".to_owned()];
            let before = DecryptionKeys { secretbox: &names, kms: KmsPlugin::Named("key1") };
            let kms = if kms_encrypts && key_id == "new" { before.kms } else { KmsPlugin::Absent };
            let after = DecryptionKeys { secretbox: &names[..1], kms };
            let awaited = before.retiring(&value, |id| kms_encrypts && id == b"new");
            match before.missing(&value) {
                None => prop_assert_eq!(awaited, after.missing(&value)),
                Some(key) => prop_assert_eq!(awaited.is_some(), key.is_kms()),
            }
        }
    }
}
