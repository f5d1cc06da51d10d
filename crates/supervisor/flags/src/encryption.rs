//! The `EncryptionConfiguration`, which encrypts Secrets and other resources with secretbox or a
//! KMS plugin. The first key encrypts and all keys decrypt. Key material never appears in errors or
//! in `Debug` output.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};

/// Length of a secretbox key, in bytes.
const KEY_BYTES: usize = 32;

/// One key as the certificate authority issues it.
#[derive(Clone, PartialEq, Eq, Deserialize)]
pub struct EncryptionKey {
    /// The unique name that prefixes every object encrypted with this key.
    pub name: String,
    /// 32 bytes in base64.
    pub secret: String,
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("EncryptionKey").field("name", &self.name).finish_non_exhaustive()
    }
}

/// What is encrypted, and with which provider.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EncryptionSettings {
    /// Resources to encrypt in addition to Secrets, as `resource` or `resource.group`.
    pub resources: Vec<String>,
    /// A KMS v2 plugin.
    pub kms: Option<KmsPlugin>,
}

/// A KMS v2 plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KmsPlugin {
    /// The name that prefixes every object encrypted with this plugin.
    pub name: String,
    /// The absolute path of its Unix socket.
    pub socket: PathBuf,
    /// The timeout of each request.
    pub timeout: Duration,
    /// Whether secretbox still encrypts. This is the step between no plugin and an encrypting one.
    pub decrypt_only: bool,
}

/// An invalid set of keys.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum EncryptionKeyError {
    /// Not a JSON list of keys.
    #[error(
        "the encryption keys are not a JSON list of {{\"name\", \"secret\"}} (line {line}, column {column})"
    )]
    // serde_json's message may quote the secret, so only the position is reported.
    Unreadable {
        /// Line of the error, starting at 1.
        line: usize,
        /// Column of the error, starting at 1.
        column: usize,
    },
    /// There is no key to encrypt with.
    #[error("the list of encryption keys is empty")]
    Empty,
    /// A name is empty, is used twice, or contains a colon, which ends the name in a stored value.
    #[error("encryption key name {name:?} is empty, used twice, or contains a colon")]
    Name { name: String },
    /// Wrong length or encoding.
    #[error("encryption key {name:?} is not {KEY_BYTES} bytes in base64")]
    Secret { name: String },
}

/// Parses and validates `keys.json`.
pub fn encryption_keys(bytes: &[u8]) -> Result<Vec<EncryptionKey>, EncryptionKeyError> {
    let keys: Vec<EncryptionKey> = serde_json::from_slice(bytes)
        .map_err(|error| EncryptionKeyError::Unreadable { line: error.line(), column: error.column() })?;
    if keys.is_empty() {
        return Err(EncryptionKeyError::Empty);
    }

    let mut names = BTreeSet::new();
    for key in &keys {
        let is_duplicate = !names.insert(&key.name);
        if key.name.is_empty() || key.name.contains(':') || is_duplicate {
            return Err(EncryptionKeyError::Name { name: key.name.clone() });
        }
        let decoded = STANDARD.decode(&key.secret);
        if decoded.map(|bytes| bytes.len()) != Ok(KEY_BYTES) {
            return Err(EncryptionKeyError::Secret { name: key.name.clone() });
        }
    }
    Ok(keys)
}

/// Renders the file. The first provider encrypts. `identity` keeps unencrypted objects readable.
///
/// A second entry covers all other resources. They are written unencrypted, but can be decrypted with
/// the keys. Otherwise a change of `settings.resources` would make objects unreadable: for old replicas
/// during the rollout, and for all replicas after a removal. That entry lacks the KMS plugin, because
/// kube-apiserver does not accept the same plugin twice.
pub fn encryption_configuration(keys: &[EncryptionKey], settings: &EncryptionSettings) -> Value {
    let keys: Vec<Value> = keys.iter().map(|key| json!({ "name": key.name, "secret": key.secret })).collect();
    let secretbox = json!({ "secretbox": { "keys": keys } });
    let identity = json!({ "identity": {} });

    let providers = match &settings.kms {
        None => json!([secretbox, identity]),
        Some(kms) if kms.decrypt_only => json!([secretbox, kms_provider(kms), identity]),
        Some(kms) => json!([kms_provider(kms), secretbox, identity]),
    };

    let resources: BTreeSet<&str> =
        settings.resources.iter().map(String::as_str).chain(["secrets"]).collect();
    json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [
            { "resources": resources, "providers": providers },
            { "resources": ["*.*"], "providers": [identity, secretbox] },
        ],
    })
}

fn kms_provider(kms: &KmsPlugin) -> Value {
    let plugin = json!({
        "apiVersion": "v2",
        "name": kms.name,
        "endpoint": format!("unix://{}", kms.socket.display()),
        "timeout": crate::apiserver::go_duration(kms.timeout),
    });
    json!({ "kms": plugin })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_order_and_their_secrets_stay_out_of_debug() {
        let secret = STANDARD.encode([7_u8; KEY_BYTES]);
        let json =
            format!(r#"[{{"name":"key2","secret":"{secret}"}},{{"name":"key1","secret":"{secret}"}}]"#);
        let keys = encryption_keys(json.as_bytes()).unwrap();
        assert_eq!(keys.iter().map(|key| key.name.as_str()).collect::<Vec<_>>(), ["key2", "key1"]);
        assert!(!format!("{keys:?}").contains(&secret));
    }

    #[test]
    fn invalid_keys_are_rejected_without_showing_them() {
        let secret = STANDARD.encode([7_u8; KEY_BYTES]);
        for (json, message) in [
            ("[]".to_owned(), "the list of encryption keys is empty"),
            (format!(r#"{{"secret":"{secret}"}}"#), "not a JSON list"),
            (format!(r#"[{{"name":"","secret":"{secret}"}}]"#), "is empty, used twice"),
            (r#"[{"name":"a","secret":"c2hvcnQ="}]"#.to_owned(), "\"a\" is not 32 bytes"),
            (
                format!(r#"[{{"name":"a","secret":"{secret}"}},{{"name":"a","secret":"{secret}"}}]"#),
                "used twice",
            ),
        ] {
            let error = encryption_keys(json.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
            assert!(!error.contains(&secret));
        }
    }
}
