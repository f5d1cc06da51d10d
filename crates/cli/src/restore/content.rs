//! Checks the restored objects, encrypts them with the current key, and compares them with the running
//! cluster. No I/O.

use std::collections::BTreeMap;
use std::fmt;

use etcd_api::staging::Change;
use etcd_planner::stored::{Inventory, StoredValue};
use sha2::{Digest as _, Sha256};

use super::encryption::{Encryption, Opened, Scope};
use super::rules::Rejection;
use crate::stored_object::NONCE_BYTES;

/// Resources that the report omits. They change all the time, and would hide the differences that
/// matter.
const TRANSIENT: [&str; 4] = ["events", "leases", "masterleases", "peerserverleases"];
/// The objects of these resources are listed by name, because each contains many other objects, or
/// stands for a real machine or disk.
const NAMED: [&str; 3] = ["namespaces", "nodes", "persistentvolumes"];
const MAX_NAMES: usize = 10;
/// The most KMS key IDs that the undo command lists. The fence stores them in an annotation, and
/// each can have 1 KiB. An undo asks for consent to any further keys.
const MAX_UNDO_KMS_KEYS: usize = 32;
const KUBEADM_CONFIG: &str = "configmaps/kube-system/kubeadm-config";

/// What a restore does to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Deleted,
    Reverted,
    Recreated,
}

/// The number of objects of one resource, by their [`Effect`].
#[derive(Debug, Default)]
struct Counts {
    deleted: usize,
    reverted: usize,
    recreated: usize,
}

/// Compares the restored data with the running cluster. Call [`Self::add_current`] for all current
/// objects, then [`Self::add_restored`] for all restored ones, and then [`Self::finish`].
pub(super) struct Content {
    encryption: Encryption,
    /// Stays empty if etcd does not serve.
    running: Inventory,
    restored: Inventory,
    /// The hash of each current object that the restored data has not had so far, by its etcd key.
    unmatched: BTreeMap<Vec<u8>, [u8; 32]>,
    report: Report,
}

/// The result of the comparison. `Display` prints the notices and the differences.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) objects: usize,
    pub(super) decrypted: usize,
    pub(super) needing_kms: usize,
    /// The restored ConfigMap `kubeadm-config`, as etcd stores it.
    pub(super) kubeadm_config: Option<Vec<u8>>,
    /// The number of objects with less protection than `apiServer.encryption` asks for.
    needing_rotation: usize,
    /// The KMS keys of the restored data, other than the plugin's current key.
    returning_kms_keys: Vec<String>,
    /// The KMS keys that the running cluster uses, and that the KMS is known to have.
    pub(super) undo_kms_keys: Vec<String>,
    /// The differences, by resource.
    counts: BTreeMap<String, Counts>,
    /// The objects of the [`NAMED`] resources that the restore deletes or recreates.
    names: BTreeMap<(Effect, String), Vec<String>>,
}

impl Content {
    pub(super) fn new(encryption: Encryption) -> Self {
        Self {
            running: Inventory::new(encryption.key_space()),
            restored: Inventory::new(encryption.key_space()),
            encryption,
            unmatched: BTreeMap::new(),
            report: Report::default(),
        }
    }

    /// Records an object of the running cluster. The hash is that of the plain text, so that an
    /// object that differs only in its encryption key does not count as changed.
    pub(super) fn add_current(&mut self, object: &Change) {
        if let Some(value) = &object.value
            && self.running.add(&object.key, value).is_some()
        {
            let hash = Sha256::digest(self.encryption.decrypt(value).as_ref().unwrap_or(value));
            self.unmatched.insert(object.key.clone(), hash.into());
        }
    }

    /// Records a restored object. Ignores etcd keys that are not Kubernetes objects.
    ///
    /// If the object is encrypted with another local key than the current one, returns the write
    /// that encrypts it again.
    pub(super) fn add_restored(&mut self, object: &Change, nonce: [u8; NONCE_BYTES]) -> Option<Change> {
        let key = &object.key;
        let value = object.value.as_ref()?;
        let resource = self.restored.add(key, value)?;
        let stored = StoredValue::parse(value);
        let opened = self.encryption.open(value, nonce);

        self.report.objects += 1;
        self.report.needing_kms += usize::from(stored.needs_kms());
        self.report.decrypted += usize::from(opened.plain().is_some());
        self.report.needing_rotation += usize::from(self.encryption.needs_rotation(&resource, &stored));

        let plain = opened.plain().unwrap_or(value);
        self.record_difference(resource, key, plain);
        if self.restored.keys().path(key) == Some(KUBEADM_CONFIG.as_bytes()) {
            self.report.kubeadm_config = Some(plain.to_vec());
        }

        match opened {
            Opened::Replaced { encrypted, .. } => {
                return Some(Change { key: key.clone(), value: Some(encrypted), ttl: object.ttl });
            }
            Opened::Unreadable => self.restored.add_unreadable(key),
            Opened::Unchanged | Opened::Current { .. } => {}
        }
        None
    }

    /// Reports a restored object that the running cluster lacks, or has with another content.
    fn record_difference(&mut self, resource: String, key: &[u8], plain: &[u8]) {
        match self.unmatched.remove(key) {
            None => self.report.add(resource, key, Effect::Recreated),
            Some(hash) if hash[..] != Sha256::digest(plain)[..] => {
                self.report.add(resource, key, Effect::Reverted);
            }
            Some(_) => {}
        }
    }

    /// Returns the report. Fails if the API servers could not use the restored objects.
    pub(super) fn finish(mut self) -> Result<Report, Rejection> {
        let encryption = &self.encryption;
        let etcd_serves = !self.running.resources().is_empty();
        encryption
            .check(&self.restored, if etcd_serves { Scope::Cluster } else { Scope::ClusterInOutage })?;

        // Only the objects that the restored data lacks are left.
        for key in self.unmatched.keys() {
            if let Some(resource) = self.running.keys().resource(key) {
                self.report.add(resource.name, key, Effect::Deleted);
            }
        }

        self.report.returning_kms_keys = self
            .restored
            .kms_key_ids()
            .iter()
            .filter(|id| !encryption.is_current_kms_key(id))
            .cloned()
            .collect();
        self.report.undo_kms_keys =
            encryption.known_kms_keys(&self.running).take(MAX_UNDO_KMS_KEYS).collect();
        Ok(self.report)
    }
}

impl Report {
    fn add(&mut self, resource: String, key: &[u8], effect: Effect) {
        if NAMED.contains(&resource.as_str()) && effect != Effect::Reverted {
            // A tenant chooses the names, and could put line breaks into some.
            let name = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default().escape_ascii().to_string();
            self.names.entry((effect, resource.clone())).or_default().push(name);
        }
        if !TRANSIENT.contains(&resource.as_str()) {
            let counts = self.counts.entry(resource).or_default();
            match effect {
                Effect::Deleted => counts.deleted += 1,
                Effect::Reverted => counts.reverted += 1,
                Effect::Recreated => counts.recreated += 1,
            }
        }
    }

    /// Says what the operator has to do about the encryption of the restored objects.
    fn write_notices(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ROTATE: &str = "Rotate the encryption key after the restore.";
        if self.needing_rotation > 0 {
            let count = self.needing_rotation;
            writeln!(formatter, "Notice: {count} objects come back as plain text or with a local key.")?;
            writeln!(formatter, "  That is less than apiServer.encryption asks for. {ROTATE}\n")?;
        }
        if !self.returning_kms_keys.is_empty() {
            writeln!(
                formatter,
                "Notice: the copy works only while the KMS has {:?}.",
                self.returning_kms_keys
            )?;
            writeln!(formatter, "  {ROTATE}\n")?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_notices(formatter)?;

        if self.counts.is_empty() {
            return writeln!(formatter, "Only Events and Leases differ from the current state.");
        }

        writeln!(formatter, "DELETE  REVERT  RECREATE  RESOURCE")?;
        for (resource, Counts { deleted, reverted, recreated }) in &self.counts {
            writeln!(formatter, "{deleted:>6}  {reverted:>6}  {recreated:>8}  {resource}")?;
        }

        if !self.names.is_empty() {
            writeln!(formatter)?;
        }
        for ((effect, resource), names) in &self.names {
            let verb = if *effect == Effect::Deleted { "Deletes" } else { "Recreates" };
            let more = if names.len() > MAX_NAMES { ", ..." } else { "" };
            let shown = names[..names.len().min(MAX_NAMES)].join(", ");
            writeln!(formatter, "{verb} {resource}: {shown}{more}")?;
            if *effect == Effect::Deleted && resource == "nodes" {
                writeln!(formatter, "  Restart their kubelets afterward, so that they register again.")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use pki_certificates::sha256_hex;
    use proptest::prelude::*;
    use supervisor_flags::EncryptionKey;
    use supervisor_runtime::config::{Config, Document};
    use supervisor_runtime::records::{ApiServerSettings, KmsSettings};

    use super::*;
    use crate::stored_object::Keyring;

    const NONCE: [u8; NONCE_BYTES] = [1; NONCE_BYTES];

    fn object(path: &str, value: &[u8]) -> Change {
        Change { key: format!("/registry/{path}").into(), value: Some(value.into()), ttl: Some(60) }
    }

    /// Two installations can have different keys with the same name.
    fn key() -> impl Strategy<Value = EncryptionKey> {
        ("key[12]", 0..2_u8)
            .prop_map(|(name, byte)| EncryptionKey { name, secret: STANDARD.encode([byte; 32]) })
    }

    #[test]
    fn the_report_lists_what_differs_and_an_empty_cluster_is_rejected() {
        let mut content = Content::new(Encryption::new(&[], &[], None, None, &[]));
        for path in ["namespaces/default", "namespaces/new", "pods/a/same", "pods/a/changed", "leases/a/b"] {
            content.add_current(&object(path, b"1"));
        }
        for (path, value) in [
            ("namespaces/default", b"1"),
            ("namespaces/shop", b"1"),
            ("pods/a/same", b"1"),
            ("pods/a/changed", b"2"),
        ] {
            assert_eq!(content.add_restored(&object(path, value), NONCE), None);
        }

        let expected = [
            "DELETE  REVERT  RECREATE  RESOURCE",
            "     1       0         1  namespaces",
            "     0       1         0  pods",
            "",
            "Deletes namespaces: new",
            "Recreates namespaces: shop\n",
        ];
        assert_eq!(content.finish().unwrap().to_string(), expected.join("\n"));

        assert!(
            Content::new(Encryption::new(&[], &[], None, None, &[]))
                .finish()
                .unwrap_err()
                .to_string()
                .contains("no namespaces")
        );
    }

    #[test]
    fn a_kms_key_other_than_the_current_one_needs_consent() {
        let mut api = ApiServerSettings::of(&Config::new(&Document::default()).unwrap(), &[]);
        api.kms = Some(KmsSettings { name: "vault".into(), resources: BTreeSet::new(), encrypts: true });
        let secret =
            |id: &str| object("secrets/a/b", format!("k8s:enc:kms:v2:vault:\x12\x03{id}").as_bytes());
        let restore = |current: Option<&str>, confirmed: &[String]| {
            let mut encryption = Encryption::new(&[], &[], Some(&api), None, confirmed);
            encryption.current_kms_key = current.map(|id| sha256_hex(id.as_bytes()));
            let mut content = Content::new(encryption);
            if current.is_some() {
                content.add_current(&secret("old"));
            }
            for restored in [object("namespaces/a", b"{}"), secret("old"), object("secrets/a/c", b"{}")] {
                content.add_restored(&restored, NONCE);
            }
            content.finish().map(|report| report.to_string())
        };

        assert!(restore(Some("old"), &[]).unwrap().starts_with("Notice: 1 objects come back as plain text"));
        assert!(restore(Some("new"), &[]).unwrap_err().to_string().ends_with("add --kms-key-id='old'"));
        assert!(restore(Some("new"), &["old".into()]).is_ok());
        assert!(restore(None, &[]).unwrap().contains(r#"only while the KMS has ["old"]"#));
    }

    #[test]
    fn a_replaced_default_service_cidr_does_not_prevent_a_restore() {
        let api = ApiServerSettings::of(&Config::new(&Document::default()).unwrap(), &[]);
        let mut content = Content::new(Encryption::new(&[], &[], Some(&api), None, &[]));
        let replaced = object("servicecidrs/kubernetes", br#"{"spec": {"cidrs": ["10.7.0.0/16"]}}"#);
        content.add_restored(&object("namespaces/default", b"{}"), NONCE);
        content.add_restored(&replaced, NONCE);
        content.finish().unwrap();
    }

    proptest! {
        #[test]
        fn an_accepted_object_needs_only_the_current_key(
            current in [key(), key()], restored in [key()], used in key(), message: Vec<u8>,
        ) {
            let plain = [b"k8s\0".to_vec(), message].concat();
            let stored = object("secrets/a/b", &Keyring::new([&used]).encrypt(&plain, NONCE).unwrap());
            let mut content = Content::new(Encryption::new(&current, &restored, None, None, &[]));

            content.add_restored(&object("namespaces/a", b"{}"), NONCE);
            let after = content.add_restored(&stored, NONCE).unwrap_or(stored);
            let is_accepted = content.finish().is_ok();

            prop_assert_eq!(is_accepted, current.contains(&used) || restored.contains(&used));
            if is_accepted {
                prop_assert_eq!(after.ttl, Some(60));
                prop_assert_eq!(Keyring::new(current.first()).decrypt(&after.value.unwrap()), Some(plain));
            }
        }
    }
}
