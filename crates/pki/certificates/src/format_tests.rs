//! Fixed samples of the documents that other versions of Pilothouse read and write
//! (`docs/design/settings.md#compatibility`).
//!
//! Never change a sample. A new field must be optional.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::*;

/// Asserts that `T` keeps every field of `sample`, and ignores a field from the future.
fn assert_stable<T: Serialize + DeserializeOwned>(sample: &Value) {
    let mut extended = sample.clone();
    extended["addedLater"] = true.into();
    assert_eq!(json!(T::deserialize(extended).unwrap()), *sample);
}

#[test]
fn format_1_of_the_api_is_stable() {
    assert_stable::<IssuedCertificate>(&json!({
        "certificate": "fake", "notBefore": "2026-12-01T12:00:00Z", "notAfter": "2026-12-02T12:00:00Z",
    }));
    assert_stable::<CertificatePreview>(&json!({
        "commonName": "etcd-0", "organization": "etcd", "usages": ["server", "client"],
        "names": ["localhost", "127.0.0.1"], "lifetimeSeconds": 60,
    }));
    assert_stable::<SharedKeys>(&json!({"generation": 2, "files": {"keys.json": "fake"}}));
    assert_stable::<BackupKeys>(&json!({
        "identity": "fake", "bundle": "ZmFrZQ==", "bundleId": "0a", "generations": {"encryption": 2},
        "recordId": "0b",
    }));
    assert_stable::<ErrorResponse>(&json!({"error": "denied", "remedy": "retry"}));
}

#[test]
fn format_1_of_the_key_numbers_is_stable() {
    assert_stable::<PublishedGenerations>(&json!({
        "keySets": {"ca-cluster": 1, "encryption": 2}, "signers": {"cluster": "16b8"}, "rewriteStored": 2,
        "encryptionKeys": ["key1"], "adminKubeconfig": 3, "restored": true,
    }));
    let desired = json!({"serviceAccountKey": 1, "encryptionKey": 2, "certificateAuthorities": 3, "adminKubeconfig": 4});
    assert_eq!(json!(serde_json::from_value::<DesiredKeys>(desired.clone()).unwrap()), desired);
}
