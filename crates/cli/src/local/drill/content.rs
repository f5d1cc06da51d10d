//! Counts the objects in a restored etcd, and decrypts the encrypted ones. No I/O.

use std::collections::BTreeMap;
use std::fmt;

use supervisor_flags::EncryptionKey;

use crate::stored_object::{ENCRYPTED, KMS, Keyring, resource};

/// The first bytes of an object in protobuf, JSON and CBOR.
const ENCODINGS: [&[u8]; 3] = [b"k8s\0", b"{", b"\xd9\xd9\xf7"];
/// The most unreadable objects that the report names.
const MAX_NAMED: usize = 20;

/// The findings so far. `Display` prints them, without any value.
#[derive(Default)]
pub(super) struct Content {
    keys: Keyring,
    resources: BTreeMap<String, u64>,
    secrets: Counts,
    /// The encrypted objects of other resources.
    others: Counts,
    unreadable: Vec<String>,
}

#[derive(Default, PartialEq)]
struct Counts {
    decrypted: u64,
    failed: u64,
    plain: u64,
    kms: u64,
}

impl Content {
    pub(super) fn new(keys: &[EncryptionKey]) -> Self {
        Self { keys: Keyring::new(keys), ..Self::default() }
    }

    /// Records one key under `/registry/`.
    pub(super) fn add(&mut self, key: &str, value: &[u8]) {
        let resource = resource(key.strip_prefix("/registry/").unwrap_or(key));
        let is_secret = resource == "secrets";
        *self.resources.entry(resource).or_default() += 1;
        if !is_secret && !value.starts_with(ENCRYPTED) {
            return;
        }
        let is_object = |bytes: &[u8]| ENCODINGS.iter().any(|start| bytes.starts_with(start));
        let counts = if is_secret { &mut self.secrets } else { &mut self.others };
        if value.starts_with(KMS) {
            counts.kms += 1;
        } else if is_object(value) {
            counts.plain += 1;
        } else if self.keys.decrypt(value).is_some_and(|plain| is_object(&plain)) {
            counts.decrypted += 1;
        } else {
            counts.failed += 1;
            if self.unreadable.len() < MAX_NAMED {
                self.unreadable.push(key.to_owned());
            }
        }
    }

    pub(super) fn is_usable(&self) -> bool {
        self.unreadable.is_empty() && self.resources.contains_key("namespaces")
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} decrypted, {} failed", self.decrypted, self.failed)?;
        for (count, text) in [(self.plain, "not encrypted"), (self.kms, "not checked (KMS)")] {
            if count > 0 {
                write!(formatter, ", {count} {text}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Content {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "Objects:    {}", self.resources.values().sum::<u64>())?;
        for (resource, count) in &self.resources {
            writeln!(formatter, "{count:>10}  {}", resource.escape_debug())?;
        }
        writeln!(formatter, "Secrets:    {}", self.secrets)?;
        if self.others != Counts::default() {
            writeln!(formatter, "Other encrypted objects: {}", self.others)?;
        }
        for key in &self.unreadable {
            writeln!(formatter, "Cannot decrypt {}", key.escape_debug())?;
        }
        formatter.write_str(if !self.unreadable.is_empty() {
            "The drill failed. Replace these objects in the source, or test an earlier time.\n"
        } else if !self.is_usable() {
            "The drill failed. This state has no namespaces, so test a later one.\n"
        } else if self.secrets.kms + self.others.kms > 0 {
            "The drill passed, but did not check the objects that need your KMS plugin.\n"
        } else {
            "The drill passed.\n"
        })
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn objects_are_counted_by_resource_and_an_empty_cluster_fails() {
        let mut content = Content::default();
        for key in ["minions/a", "example.com/widgets/shop/a", "services/specs/shop/a", "secrets/shop/a"] {
            content.add(&format!("/registry/{key}"), b"{}");
        }
        assert!(content.resources.keys().eq(["nodes", "secrets", "services", "widgets.example.com"]));
        assert!(!content.is_usable());
        content.add("/registry/namespaces/shop", b"{}");
        assert!(content.to_string().ends_with("0 failed, 1 not encrypted\nThe drill passed.\n"));
    }

    proptest! {
        #[test]
        fn a_value_that_no_key_has_encrypted_fails(
            resource in "secrets|configmaps",
            prefix in "k8s:enc:(secretbox|aescbc):v1:key[12]:",
            rest: Vec<u8>,
        ) {
            let mut content = Content::new(&[EncryptionKey { name: "key1".into(), secret: STANDARD.encode([7; 32]) }]);
            content.add("/registry/namespaces/shop", b"{}");
            content.add(&format!("/registry/{resource}/shop/a"), &[prefix.as_bytes(), &rest].concat());
            prop_assert!(!content.is_usable());
        }
    }
}
