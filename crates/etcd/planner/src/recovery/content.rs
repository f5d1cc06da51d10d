//! Decides whether the API servers can use the Kubernetes objects in a restored database.

use std::collections::BTreeMap;

use crate::encryption::{DecryptionKeys, KmsPlugin, NeededKey};
use crate::protobuf::protobuf_field;

/// Counts the stored Secrets whose key the API servers lack. One such Secret keeps every API server
/// from becoming ready.
#[derive(Debug)]
pub struct UnreadableSecrets<'a> {
    keys: DecryptionKeys<'a>,
    /// The number of Secrets that need each missing key.
    counts: BTreeMap<NeededKey, u64>,
}

impl<'a> UnreadableSecrets<'a> {
    /// `known` holds the names of the control plane's secretbox keys.
    #[must_use]
    pub fn new(known: &'a [String], kms: KmsPlugin<'a>) -> Self {
        Self { keys: DecryptionKeys { secretbox: known, kms }, counts: BTreeMap::new() }
    }

    /// Checks one stored value. Keys and KMS providers are compared only by name.
    pub fn check(&mut self, value: &[u8]) {
        if let Some(key) = self.keys.missing(value) {
            *self.counts.entry(key).or_default() += 1;
        }
    }

    /// Returns the problem and its remedy, if any Secret is unreadable.
    #[must_use]
    pub fn rejection(&self) -> Option<String> {
        let (key, count) = self.counts.first_key_value()?;
        let remedy = if key.provider == "secretbox" {
            format!(
                "this control plane has {}; restore the keys from the time of the snapshot first, or \
                 decrypt the Secrets in the source cluster and take a new snapshot",
                self.keys.secretbox.join(" and ")
            )
        } else if key.is_kms() {
            "configure a KMS v2 plugin with that name in apiServer.encryption.kms, \
             or decrypt them in the source cluster and take a new snapshot"
                .to_owned()
        } else {
            "decrypt them in the source cluster and take a new snapshot".to_owned()
        };
        Some(format!("{count} Secrets in the snapshot are encrypted with {key}: {remedy}"))
    }
}

/// Returns the first subnet of a `ServiceCIDR` object as etcd stores it.
#[must_use]
pub fn stored_service_subnet(stored: &[u8]) -> Option<&str> {
    // The fields are `raw` of runtime.Unknown, `spec` and `cidrs`.
    let object = protobuf_field(stored.strip_prefix(b"k8s\0")?, 2)?;
    str::from_utf8(protobuf_field(protobuf_field(object, 2)?, 1)?).ok()
}

/// Returns why the stored default `ServiceCIDR` object rules out the Service subnet `expected`.
#[must_use]
pub fn service_subnet_rejection(stored: &[u8], expected: &str) -> Option<String> {
    let found = stored_service_subnet(stored)?;
    (found != expected).then(|| {
        format!(
            "the snapshot has the Service subnet {found}, but {expected} is configured; set \
             network.serviceSubnets to {found}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejection(values: &[&[u8]]) -> Option<String> {
        rejection_with(KmsPlugin::Unknown, values)
    }

    fn rejection_with(kms: KmsPlugin<'_>, values: &[&[u8]]) -> Option<String> {
        let known = ["key2".to_owned(), "key3".to_owned()];
        let mut secrets = UnreadableSecrets::new(&known, kms);
        for value in values {
            secrets.check(value);
        }
        secrets.rejection()
    }

    #[test]
    fn only_secrets_with_an_unknown_key_are_rejected() {
        assert_eq!(
            rejection(&[b"k8s\0plain", b"k8s:enc:secretbox:v1:key3:\xff", b"k8s:enc:kms:v2:vault:"]),
            None
        );
        let old = rejection(&[b"k8s:enc:secretbox:v1:key1:a", b"k8s:enc:secretbox:v1:key1:b"]).unwrap();
        assert!(
            old.starts_with("2 Secrets") && old.contains("\"key1\"") && old.contains("key2 and key3"),
            "{old}"
        );
        let other = rejection(&[b"k8s:enc:aescbc:v1:key2:a"]).unwrap();
        assert!(other.contains("aescbc") && other.contains("decrypt them"), "{other}");
    }

    #[test]
    fn secrets_of_a_kms_plugin_need_a_plugin_with_that_name() {
        let stored: &[u8] = b"k8s:enc:kms:v2:vault:data";
        assert_eq!(rejection_with(KmsPlugin::Named("vault"), &[stored]), None);
        for kms in [KmsPlugin::Absent, KmsPlugin::Named("other")] {
            let message = rejection_with(kms, &[stored]).unwrap();
            assert!(message.contains("kms key \"vault\": configure a KMS v2 plugin"), "{message}");
        }
        assert!(rejection_with(KmsPlugin::Named("vault"), &[b"k8s:enc:kms:v1:vault:data"]).is_some());
    }

    #[test]
    fn only_the_first_service_subnet_must_match() {
        let field = |number: u8, value: &[u8]| {
            let length = [value.len() as u8 | 0x80, (value.len() >> 7) as u8];
            [&[(number << 3) | 2][..], &length, value].concat()
        };
        // A tenant's label can look like a subnet.
        let metadata = [field(1, b"kubernetes"), field(11, &field(1, b"10.9.0.0/16")), field(12, &[0; 200])];
        let spec = [field(1, b"10.96.0.0/12"), field(1, b"fd00::/112")];
        let object = [field(1, &metadata.concat()), field(2, &spec.concat())].concat();
        let stored = &[b"k8s\0".to_vec(), field(1, b"type"), field(2, &object)].concat();
        assert_eq!(service_subnet_rejection(stored, "10.96.0.0/12"), None);
        for other in ["10.96.0.0/16", "fd00::/112"] {
            assert!(service_subnet_rejection(stored, other).unwrap().ends_with("to 10.96.0.0/12"));
        }
    }
}
