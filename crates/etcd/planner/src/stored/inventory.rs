//! A summary of the data in etcd. Its size is limited, whatever the data holds. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use super::keys::{KeySpace, SECRETS, printable};
use super::value::{StoredValue, stored_service_subnet};
use crate::encryption::NeededKey;

/// The most entries of each collection. Clusters with many operators have about 1,000 resources.
pub(super) const MAX_ENTRIES: usize = 2048;
/// The most unreadable objects that are named.
const MAX_UNREADABLE: usize = 10;
/// kube-apiserver rejects a longer key ID (`KeyIDMaxSize`).
const MAX_KMS_KEY_ID_BYTES: usize = 1024;
/// Stands for all resources beyond [`MAX_ENTRIES`].
const OTHER_RESOURCES: &str = "(other resources)";

/// What the data needs from the control plane that serves it.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The size of the database file, or 0 if it is unknown.
    pub database_bytes: u64,
    keys: KeySpace,
    /// Another key space that has namespaces.
    pub(super) other_keys: Option<KeySpace>,
    pub(super) has_namespaces: bool,
    resources: BTreeMap<String, u64>,
    /// The number of encrypted objects, by their key and their resource.
    pub(super) encrypted: BTreeMap<(NeededKey, String), u64>,
    kms_key_ids: BTreeSet<String>,
    /// The etcd keys of the first unreadable objects.
    pub(super) unreadable: Vec<String>,
    service_subnet: Option<IpNet>,
}

impl Inventory {
    /// `keys` is where the API servers will look for their objects.
    pub fn new(keys: KeySpace) -> Self {
        Self { keys, ..Self::default() }
    }

    /// Records one etcd key, which can have any prefix. Returns the name of its resource if it is an
    /// object in [`Self::keys`].
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> Option<String> {
        if self.other_keys.is_none() {
            self.other_keys = KeySpace::of_default_namespace(key).filter(|found| *found != self.keys);
        }

        let resource = self.keys.resource(key)?.name;
        self.has_namespaces |= resource == "namespaces";
        if resource == "servicecidrs" && key == self.keys.default_service_cidr().as_bytes() {
            self.service_subnet = stored_service_subnet(value);
        }

        match StoredValue::parse(value) {
            StoredValue::Encrypted { key: needed, ciphertext } => {
                if let Some(id) = needed.kms_key_id(ciphertext) {
                    self.add_kms_key_id(id);
                }
                self.add_encrypted(key, needed, &resource);
            }
            // One Secret in an unknown format keeps every API server from becoming ready.
            StoredValue::Unknown if resource == SECRETS => self.add_unreadable(key),
            _ => {}
        }

        let counted_as =
            if has_room(&self.resources, &resource) { resource.as_str() } else { OTHER_RESOURCES };
        *self.resources.entry(counted_as.to_owned()).or_default() += 1;
        Some(resource)
    }

    fn add_kms_key_id(&mut self, id: String) {
        if self.kms_key_ids.len() < MAX_ENTRIES && id.len() <= MAX_KMS_KEY_ID_BYTES {
            self.kms_key_ids.insert(id);
        }
    }

    /// Counts the object at `etcd_key`, which is encrypted with `needed`.
    fn add_encrypted(&mut self, etcd_key: &[u8], needed: NeededKey, resource: &str) {
        let entry = (needed, resource.to_owned());
        if has_room(&self.encrypted, &entry) {
            *self.encrypted.entry(entry).or_default() += 1;
        } else {
            // The key that it needs cannot be checked, so the object counts as unreadable. A tenant
            // cannot fill the map: the operator chooses the keys and the encrypted resources.
            self.add_unreadable(etcd_key);
        }
    }

    /// Records that the object at `key` did not decrypt. [`Self::add`] only notes the name of its key.
    pub fn add_unreadable(&mut self, key: &[u8]) {
        if self.unreadable.len() < MAX_UNREADABLE {
            self.unreadable.push(printable(key));
        }
    }

    /// The key space of the recorded objects.
    pub fn keys(&self) -> &KeySpace {
        &self.keys
    }

    /// The number of recorded objects of each resource.
    pub fn resources(&self) -> &BTreeMap<String, u64> {
        &self.resources
    }

    /// The IDs of the keys that the KMS must have.
    pub fn kms_key_ids(&self) -> &BTreeSet<String> {
        &self.kms_key_ids
    }

    /// The first subnet of the default `ServiceCIDR`, if that object exists and is not encrypted.
    pub fn service_subnet(&self) -> Option<IpNet> {
        self.service_subnet
    }
}

/// Whether `entry` can be counted without exceeding [`MAX_ENTRIES`].
fn has_room<K: Ord>(counts: &BTreeMap<K, u64>, entry: &K) -> bool {
    counts.len() < MAX_ENTRIES || counts.contains_key(entry)
}
