//! Decrypts restored objects, and decides whether the API servers can read them. No I/O.

use std::collections::BTreeSet;

use etcd_planner::encryption::KmsPlugin;
use etcd_planner::stored::{
    Expected, Inventory, KeySpace, Objections, StoredValue, check, is_encrypted_resource,
};
use pki_certificates::sha256_hex;
use supervisor_flags::EncryptionKey;
use supervisor_runtime::config::Config;
use supervisor_runtime::records::{ApiServerSettings, KmsSettings};

use crate::stored_object::{Keyring, NONCE_BYTES};

/// The keys and the settings of the running cluster, and the keys of the restored state.
pub(super) struct Encryption {
    /// The key with which the API servers write.
    current_key: Keyring,
    /// The current keys, and those of the restored state.
    all_keys: Keyring,
    /// The API servers' part of the settings record, if it has one.
    api: Option<ApiServerSettings>,
    /// `apiServer.encryption.resources`.
    encrypted_resources: Vec<String>,
    /// The KMS keys that the operator has confirmed with `--kms-key-id`.
    confirmed_kms_keys: BTreeSet<String>,
    /// The SHA-256 of the ID of the plugin's current key, if it is known.
    pub(super) current_kms_key: Option<String>,
}

/// The result of [`Encryption::open`].
pub(super) enum Opened {
    /// The value is plain text, or only a KMS plugin decrypts it.
    Unchanged,
    /// The current key decrypts the value.
    Current { plain: Vec<u8> },
    /// Another local key decrypts the value, which `encrypted` must replace.
    Replaced { plain: Vec<u8>, encrypted: Vec<u8> },
    /// No key decrypts the value.
    Unreadable,
}

impl Opened {
    /// The plain text, if a local key has decrypted the value.
    pub(super) fn plain(&self) -> Option<&[u8]> {
        match self {
            Self::Current { plain } | Self::Replaced { plain, .. } => Some(plain),
            Self::Unchanged | Self::Unreadable => None,
        }
    }
}

/// What [`Encryption::check`] judges.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// All data of a cluster whose etcd serves.
    Cluster,
    /// All data of a cluster whose API is down already. A retired KMS key cannot make that worse.
    ClusterInOutage,
    /// Objects that are added to a cluster.
    Objects,
}

impl Encryption {
    /// `current` and `restored` are the encryption keys of the running cluster and of the restored
    /// state. `config` holds the values of cluster-bootstrap, which include the encrypted
    /// resources.
    pub(super) fn new(
        current: &[EncryptionKey],
        restored: &[EncryptionKey],
        api: Option<&ApiServerSettings>,
        config: Option<&Config>,
        confirmed_kms_keys: &[String],
    ) -> Self {
        let listed = config.into_iter().flat_map(|config| &config.api_server.encryption.resources);
        Self {
            current_key: Keyring::new(current.first()),
            all_keys: Keyring::new(current.iter().chain(restored)),
            api: api.cloned(),
            encrypted_resources: listed.map(|resource| resource.0.to_string()).collect(),
            confirmed_kms_keys: confirmed_kms_keys.iter().cloned().collect(),
            current_kms_key: None,
        }
    }

    /// The value of the API servers' `--etcd-prefix`.
    pub(super) fn etcd_prefix(&self) -> &str {
        self.api.as_ref().map_or(base_names::DEFAULT_ETCD_PREFIX, |api| &api.etcd_prefix)
    }

    pub(super) fn key_space(&self) -> KeySpace {
        KeySpace::new(self.etcd_prefix())
    }

    /// Returns the plain text of a value that a local key has encrypted.
    pub(super) fn decrypt(&self, value: &[u8]) -> Option<Vec<u8>> {
        self.all_keys.decrypt(value)
    }

    /// Decrypts a restored value, and encrypts it again if it has another local key than the current one.
    /// That includes keys that the API servers still have, because a rotation may be about to remove them.
    pub(super) fn open(&self, value: &[u8], nonce: [u8; NONCE_BYTES]) -> Opened {
        let stored = StoredValue::parse(value);
        if stored.needs_kms() || !matches!(stored, StoredValue::Encrypted { .. }) {
            return Opened::Unchanged;
        }
        if let Some(plain) = self.current_key.decrypt(value) {
            return Opened::Current { plain };
        }

        let Some(plain) = self.all_keys.decrypt(value) else { return Opened::Unreadable };
        match self.current_key.encrypt(&plain, nonce) {
            Some(encrypted) => Opened::Replaced { plain, encrypted },
            None => Opened::Unreadable,
        }
    }

    /// Whether an object has less protection than `apiServer.encryption` asks for.
    pub(super) fn needs_rotation(&self, resource: &str, stored: &StoredValue<'_>) -> bool {
        let kms_encrypts = self.kms().is_some_and(|kms| kms.encrypts);
        is_encrypted_resource(resource, &self.encrypted_resources) && stored.needs_rotation(kms_encrypts)
    }

    /// Checks that the API servers can use the restored `data`.
    pub(super) fn check(&self, data: &Inventory, scope: Scope) -> Result<(), Objections> {
        let secretbox = self.all_keys.names();
        let kms = self.kms();
        let expected = Expected {
            is_kubernetes: scope != Scope::Objects,
            secretbox: Some(&secretbox),
            kms: kms.map_or(KmsPlugin::Absent, |kms| KmsPlugin::Named(&kms.name)),
            kms_resources: kms.map(|kms| kms.resources.iter().cloned().collect()),
            kms_key_ids: (scope != Scope::ClusterInOutage).then(|| self.known_kms_keys(data).collect()),
            // The data is this cluster's own, so another default ServiceCIDR is only a tenant's edit.
            service_subnet: None,
            // The quota is compared with the size of the database, which only the etcd member knows.
            quota: None,
        };
        check(data, &expected)
    }

    fn kms(&self) -> Option<&KmsSettings> {
        self.api.as_ref()?.kms.as_ref()
    }

    pub(super) fn is_current_kms_key(&self, id: &str) -> bool {
        self.current_kms_key == Some(sha256_hex(id.as_bytes()))
    }

    /// Returns the keys of `data` that the KMS is known to have. An object in the running cluster proves
    /// nothing, because the API servers may not read it, or may have cached its data key.
    pub(super) fn known_kms_keys(&self, data: &Inventory) -> impl Iterator<Item = String> {
        let ids = data.kms_key_ids().iter();
        ids.filter(|id| self.is_current_kms_key(id) || self.confirmed_kms_keys.contains(*id)).cloned()
    }
}
