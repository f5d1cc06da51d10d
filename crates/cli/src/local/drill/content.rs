//! Counts the objects in a restored etcd, and decrypts the encrypted ones. No I/O.

use std::fmt;

use etcd_planner::encryption::KmsPlugin;
use etcd_planner::stored::{Expected, Inventory, KeySpace, Objections, SECRETS, StoredValue, check};
use supervisor_flags::EncryptionKey;

use crate::stored_object::Keyring;

/// The findings so far. `Display` prints the counts, and never the content of an object.
#[derive(Default)]
pub(super) struct Content {
    keys: Keyring,
    inventory: Inventory,
    secrets: Counts,
    /// The encrypted objects of other resources.
    others: Counts,
}

#[derive(Default, PartialEq)]
struct Counts {
    decrypted: u64,
    /// Objects that no key decrypts, and Secrets in an unknown format.
    failed: u64,
    /// Secrets that are not encrypted.
    plain: u64,
    /// Objects that only the KMS plugin can decrypt. The drill cannot check them.
    kms: u64,
}

impl Content {
    pub(super) fn new(keys: &[EncryptionKey], key_space: KeySpace) -> Self {
        Self { keys: Keyring::new(keys), inventory: Inventory::new(key_space), ..Self::default() }
    }

    /// Records one etcd key. It is counted only if it is a Kubernetes object.
    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) {
        let Some(resource) = self.inventory.add(key, value) else { return };
        let counts = if resource == SECRETS { &mut self.secrets } else { &mut self.others };

        match StoredValue::parse(value) {
            stored if stored.needs_kms() => counts.kms += 1,
            StoredValue::Encrypted { .. } if self.keys.decrypt(value).is_some() => counts.decrypted += 1,
            StoredValue::Encrypted { .. } => {
                counts.failed += 1;
                self.inventory.add_unreadable(key);
            }
            // Of the other resources, only the encrypted objects are counted.
            _ if resource != SECRETS => {}
            StoredValue::Unknown => counts.failed += 1,
            _ => counts.plain += 1,
        }
    }

    /// Checks all objects against the keys and the KMS settings. etcd's supervisor has checked the prefix.
    pub(super) fn check(
        &self,
        kms: KmsPlugin<'_>,
        kms_resources: Option<Vec<String>>,
    ) -> Result<(), Objections> {
        let names = self.keys.names();
        let expected = Expected {
            is_kubernetes: true,
            secretbox: Some(&names),
            kms,
            kms_resources,
            ..Expected::default()
        };
        check(&self.inventory, &expected)
    }

    /// Returns the last line of the report, for the result of [`Self::check`].
    pub(super) fn conclusion(&self, result: &Result<(), Objections>) -> String {
        match result {
            Err(objections) => format!("The drill failed: {objections}.\n"),
            Ok(()) if self.secrets.kms + self.others.kms > 0 => {
                "The drill passed, but did not check the objects that need your KMS plugin.\n".to_owned()
            }
            Ok(()) => "The drill passed.\n".to_owned(),
        }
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
        writeln!(formatter, "Prefix:     {}", self.inventory.keys())?;
        if let Some(subnet) = self.inventory.service_subnet() {
            writeln!(formatter, "Services:   {subnet}")?;
        }
        for id in self.inventory.kms_key_ids() {
            writeln!(formatter, "KMS key:    {}", id.escape_debug())?;
        }

        writeln!(formatter, "Objects:    {}", self.inventory.resources().values().sum::<u64>())?;
        for (resource, count) in self.inventory.resources() {
            writeln!(formatter, "{count:>10}  {resource}")?;
        }

        writeln!(formatter, "Secrets:    {}", self.secrets)?;
        if self.others != Counts::default() {
            writeln!(formatter, "Other encrypted objects: {}", self.others)?;
        }
        Ok(())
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
            content.add(format!("/registry/{key}").as_bytes(), b"{}");
        }

        assert!(content.inventory.resources().keys().eq([
            "nodes",
            "secrets",
            "services",
            "widgets.example.com"
        ]));
        assert!(content.check(KmsPlugin::Absent, None).is_err());

        content.add(b"/registry/namespaces/shop", b"{}");
        assert!(content.to_string().ends_with("0 failed, 1 not encrypted\n"));
        assert_eq!(content.check(KmsPlugin::Absent, None), Ok(()));
    }

    proptest! {
        #[test]
        fn a_value_that_no_key_has_encrypted_fails(
            resource in "secrets|configmaps",
            prefix in "k8s:enc:(secretbox|aescbc):v1:key[12]:",
            rest: Vec<u8>,
        ) {
            let key = EncryptionKey { name: "key1".into(), secret: STANDARD.encode([7; 32]) };
            let mut content = Content::new(&[key], KeySpace::default());
            content.add(b"/registry/namespaces/shop", b"{}");
            content.add(format!("/registry/{resource}/a").as_bytes(), &[prefix.as_bytes(), &rest].concat());
            prop_assert!(content.check(KmsPlugin::Absent, None).is_err());
        }
    }
}
