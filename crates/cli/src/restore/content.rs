//! Checks the restored objects, encrypts them with the current key, and compares them with the running
//! cluster. No I/O.

use std::collections::BTreeMap;
use std::fmt;

use etcd_api::staging::Change;
use sha2::{Digest as _, Sha256};
use supervisor_flags::EncryptionKey;
use supervisor_runtime::records::{ApiServerSettings, KmsSettings};

use super::rules::Rejection;
use crate::stored_object::{ENCRYPTED, KMS, Keyring, NONCE_BYTES, resource};

/// These change all the time, and would hide the differences that matter.
const TRANSIENT: [&str; 4] = ["events", "leases", "masterleases", "peerserverleases"];
/// The objects of these resources are listed by name, because they stand for much or for real machines.
const NAMED: [&str; 3] = ["namespaces", "nodes", "persistentvolumes"];
const MAX_NAMES: usize = 10;
const KUBEADM_CONFIG: &str = "configmaps/kube-system/kubeadm-config";

/// What a restore does to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Deleted,
    Reverted,
    Recreated,
}

/// Takes all current objects, and then all restored ones.
pub(super) struct Content {
    /// The key with which the API servers write.
    current_key: Keyring,
    all_keys: Keyring,
    prefix: String,
    kms: Option<KmsSettings>,
    /// The hash of each current object that the restored data has not had so far.
    current: BTreeMap<String, [u8; 32]>,
    has_namespaces: bool,
    report: Report,
}

/// The result of the comparison. `Display` prints the differences.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) objects: usize,
    pub(super) decrypted: usize,
    pub(super) needing_kms: usize,
    /// The restored ConfigMap `kubeadm-config`, as etcd stores it.
    pub(super) kubeadm_config: Option<Vec<u8>>,
    counts: BTreeMap<String, [usize; 3]>,
    names: BTreeMap<(Effect, String), Vec<String>>,
}

impl Content {
    pub(super) fn new(
        current: &[EncryptionKey],
        restored: &[EncryptionKey],
        api: Option<&ApiServerSettings>,
    ) -> Self {
        Self {
            current_key: Keyring::new(current.first()),
            all_keys: Keyring::new(current.iter().chain(restored)),
            prefix: format!("{}/", api.map_or("/registry", |api| api.etcd_prefix.trim_end_matches('/'))),
            kms: api.and_then(|api| api.kms.clone()),
            current: BTreeMap::new(),
            has_namespaces: false,
            report: Report::default(),
        }
    }

    fn path(&self, object: &Change) -> Option<String> {
        Some(String::from_utf8_lossy(object.key.strip_prefix(self.prefix.as_bytes())?).into_owned())
    }

    pub(super) fn add_current(&mut self, object: &Change) {
        if let Some((path, value)) = self.path(object).zip(object.value.as_ref()) {
            self.current
                .insert(path, Sha256::digest(self.all_keys.decrypt(value).as_ref().unwrap_or(value)).into());
        }
    }

    /// Returns the write that encrypts the object with the current key, if it has another one. A key that a
    /// rotation is about to remove counts as another one.
    pub(super) fn add_restored(
        &mut self,
        object: &Change,
        nonce: [u8; NONCE_BYTES],
    ) -> Result<Option<Change>, Rejection> {
        let Some((path, value)) = self.path(object).zip(object.value.as_ref()) else { return Ok(None) };
        let (mut decrypted, mut write) = (self.current_key.decrypt(value), None);
        if let Some(rest) = value.strip_prefix(KMS) {
            self.check_kms(&path, rest)?;
            self.report.needing_kms += 1;
        } else if decrypted.is_none() && value.starts_with(ENCRYPTED) {
            decrypted = self.all_keys.decrypt(value);
            let encrypted = decrypted.as_ref().and_then(|plain| self.current_key.encrypt(plain, nonce));
            let encrypted = encrypted.ok_or_else(|| Rejection::Undecryptable(path.clone()))?;
            write = Some(Change { key: object.key.clone(), value: Some(encrypted), ttl: object.ttl });
        }
        self.report.objects += 1;
        self.report.decrypted += usize::from(decrypted.is_some());
        let plain = decrypted.as_ref().unwrap_or(value);
        match self.current.remove(&path) {
            None => self.report.add(&path, Effect::Recreated),
            Some(hash) if hash[..] != Sha256::digest(plain)[..] => self.report.add(&path, Effect::Reverted),
            Some(_) => {}
        }
        self.has_namespaces |= path.starts_with("namespaces/");
        if path == KUBEADM_CONFIG {
            self.report.kubeadm_config = Some(plain.clone());
        }
        Ok(write)
    }

    /// `rest` begins with the version and the name of the plugin.
    fn check_kms(&self, path: &str, rest: &[u8]) -> Result<(), Rejection> {
        let plugin = String::from_utf8_lossy(rest.split(|byte| *byte == b':').nth(1).unwrap_or_default());
        let resource = resource(path);
        // The keys of built-in resources lack their group.
        let is_listed = |listed: &String| *listed == resource || listed.split('.').next() == Some(&resource);
        match &self.kms {
            Some(kms)
                if kms.name == plugin && (resource == "secrets" || kms.resources.iter().any(is_listed)) =>
            {
                Ok(())
            }
            _ => Err(Rejection::Kms { key: path.to_owned(), plugin: plugin.into_owned() }),
        }
    }

    pub(super) fn finish(mut self) -> Result<Report, Rejection> {
        self.current.keys().for_each(|path| self.report.add(path, Effect::Deleted));
        if self.has_namespaces { Ok(self.report) } else { Err(Rejection::Empty) }
    }
}

impl Report {
    fn add(&mut self, path: &str, effect: Effect) {
        // A tenant chooses the names, and could put terminal escape sequences into some.
        let path = path.escape_debug().to_string();
        let resource = resource(&path);
        if NAMED.contains(&resource.as_str()) && effect != Effect::Reverted {
            let name = path.rsplit('/').next().unwrap_or_default().to_owned();
            self.names.entry((effect, resource.clone())).or_default().push(name);
        }
        if !TRANSIENT.contains(&resource.as_str()) {
            self.counts.entry(resource).or_default()[effect as usize] += 1;
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.counts.is_empty() {
            return writeln!(formatter, "Only Events and Leases differ from the current state.");
        }
        writeln!(formatter, "DELETE  REVERT  RECREATE  RESOURCE")?;
        for (resource, [deleted, reverted, recreated]) in &self.counts {
            writeln!(formatter, "{deleted:>6}  {reverted:>6}  {recreated:>8}  {resource}")?;
        }
        if !self.names.is_empty() {
            writeln!(formatter)?;
        }
        for ((effect, resource), names) in &self.names {
            let verb = if *effect == Effect::Deleted { "Deletes" } else { "Recreates" };
            let more = if names.len() > MAX_NAMES { ", ..." } else { "" };
            writeln!(
                formatter,
                "{verb} {resource}: {}{more}",
                names[..names.len().min(MAX_NAMES)].join(", ")
            )?;
            if (*effect, resource.as_str()) == (Effect::Deleted, "nodes") {
                writeln!(formatter, "  Restart their kubelets afterward, so that they register again.")?;
            }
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
        let mut content = Content::new(&[], &[], None);
        for path in ["namespaces/default", "namespaces/new", "pods/a/same", "pods/a/changed", "leases/a/b"] {
            content.add_current(&object(path, b"1"));
        }
        for (path, value) in [
            ("namespaces/default", b"1"),
            ("namespaces/shop", b"1"),
            ("pods/a/same", b"1"),
            ("pods/a/changed", b"2"),
        ] {
            assert_eq!(content.add_restored(&object(path, value), NONCE), Ok(None));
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
        assert_eq!(Content::new(&[], &[], None).finish().unwrap_err(), Rejection::Empty);
    }

    #[test]
    fn a_kms_object_needs_its_plugin_and_its_resource() {
        let mut content = Content::new(&[], &[], None);
        let secret = object("secrets/a/b", b"k8s:enc:kms:v2:vault:data");
        assert!(content.add_restored(&secret, NONCE).is_err());
        let kms = serde_json::json!({"name": "vault", "resources": ["deployments.apps"], "encrypts": true});
        content.kms = serde_json::from_value(kms).unwrap();
        for (path, plugin, is_readable) in [
            ("secrets/a/b", "vault", true),
            ("secrets/a/b", "other", false),
            ("deployments/a/b", "vault", true),
            ("configmaps/a/b", "vault", false),
        ] {
            let object = object(path, format!("k8s:enc:kms:v2:{plugin}:data").as_bytes());
            assert_eq!(content.add_restored(&object, NONCE).is_ok(), is_readable, "{path} {plugin}");
        }
    }

    proptest! {
        #[test]
        fn an_accepted_object_needs_only_the_current_key(
            current in [key(), key()], restored in [key()], used in key(), plain: Vec<u8>,
        ) {
            let stored = object("secrets/a/b", &Keyring::new([&used]).encrypt(&plain, NONCE).unwrap());
            let result = Content::new(&current, &restored, None).add_restored(&stored, NONCE);
            prop_assert_eq!(result.is_ok(), current.contains(&used) || restored.contains(&used));
            if let Ok(write) = result {
                let after = write.unwrap_or(stored);
                prop_assert_eq!(after.ttl, Some(60));
                prop_assert_eq!(Keyring::new(current.first()).decrypt(&after.value.unwrap()), Some(plain));
            }
        }
    }
}
