//! Decides whether a control plane can use restored or imported data. No I/O.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::inventory::Inventory;
use super::keys::{KeySpace, is_encrypted_resource};
use crate::encryption::{DecryptionKeys, KmsPlugin, NeededKey};

/// The most objections about keys. The response to `recover` is limited to 16 KiB.
const MAX_KEY_OBJECTIONS: usize = 3;

/// What the control plane offers to the data. A field that is `None` is unknown, and is not checked.
#[derive(Debug, Default)]
pub struct Expected<'a> {
    /// Whether API servers will use the data. A standalone etcd need not hold Kubernetes objects.
    pub is_kubernetes: bool,
    /// The names of the secretbox keys.
    pub secretbox: Option<&'a [String]>,
    /// The KMS plugin.
    pub kms: KmsPlugin<'a>,
    /// The resources that the plugin decrypts in addition to Secrets.
    pub kms_resources: Option<Vec<String>>,
    /// The IDs of the keys that the KMS is known to have.
    pub kms_key_ids: Option<BTreeSet<String>>,
    /// The first entry of `network.serviceSubnets`.
    pub service_subnet: Option<IpNet>,
    /// `etcd.quota` in bytes.
    pub quota: Option<u64>,
}

impl Expected<'_> {
    /// Whether the API servers are known to be unable to read the values that need `key`.
    fn is_known_to_lack(&self, key: &NeededKey) -> bool {
        if self.secretbox.is_none() && !key.is_kms() {
            return false;
        }
        let keys = DecryptionKeys { secretbox: self.secretbox.unwrap_or_default(), kms: self.kms };
        !keys.contain(key)
    }

    /// Whether the KMS plugin is known not to be used for `resource`.
    fn is_known_to_omit(&self, resource: &str) -> bool {
        self.kms_resources.as_ref().is_some_and(|listed| !is_encrypted_resource(resource, listed))
    }
}

/// A reason not to use the data. Each message ends with a remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    /// The objects are in this key space, so the API servers would see an empty cluster.
    #[error(
        "the data has the etcd prefix {0}, which the API servers do not use; in a new control plane, set \
         --etcd-prefix={0} in apiServer.extraArgs"
    )]
    OtherPrefix(KeySpace),
    /// The data is not that of a Kubernetes cluster that has started.
    #[error(
        "the data has no namespaces, so nodes would stop all their Pods; choose a later time, or a snapshot \
         of the etcd that the API servers used"
    )]
    NoNamespaces,
    /// The API servers lack a key or a KMS plugin.
    #[error("{objects} of the {resource} are encrypted with {key}, which is missing; {}", key_remedy(key))]
    MissingKey {
        /// The missing key.
        key: NeededKey,
        /// The resource that needs it.
        resource: String,
        /// The number of objects that need it.
        objects: u64,
    },
    /// The API servers have the KMS plugin, but do not use it for this resource.
    #[error(
        "some {0} are encrypted with the KMS plugin; add that resource to apiServer.encryption.resources"
    )]
    UnlistedResource(String),
    /// The KMS may have retired the keys with these IDs.
    #[error(
        "the data needs KMS keys that are not known to be current, and the API stays down if they were \
         retired; check that your KMS still decrypts with them, and add {}",
        Objection::kms_key_flags(.0)
    )]
    UnconfirmedKmsKeys(Vec<String>),
    /// The values of these etcd keys are damaged, or need another key with the same name.
    #[error(
        "cannot decrypt or decode {}; choose another time, or replace these objects in the source cluster",
        .0.join(", ")
    )]
    Unreadable(Vec<String>),
    /// Pods would use an address of the API that the API servers' certificates lack.
    #[error(
        "the data has the Service subnet {found}, but {configured} is configured; in a new control plane, \
         set network.serviceSubnets to {found}"
    )]
    OtherSubnet {
        /// The subnet in the data.
        found: IpNet,
        /// The subnet of the API servers.
        configured: IpNet,
    },
    /// The database has this many bytes, so etcd would reject all writes.
    #[error("the data has {} MiB, which exceeds etcd.quota; raise that value first", .0.div_ceil(1 << 20))]
    AboveQuota(u64),
}

impl Objection {
    /// Returns the flags of `pilothouse restore` that confirm these KMS keys, quoted for a shell.
    pub fn kms_key_flags(ids: &[String]) -> String {
        let flag = |id: &String| {
            format!("--kms-key-id='{}'", id.replace(char::is_control, "?").replace('\'', r"'\''"))
        };
        ids.iter().map(flag).collect::<Vec<_>>().join(" ")
    }
}

fn key_remedy(key: &NeededKey) -> &'static str {
    match key.provider.as_str() {
        "secretbox" => {
            "restore the encryption keys from the time of this data first, choose another time, or decrypt \
             the objects in the source cluster"
        }
        "kms" => {
            "configure a KMS v2 plugin with that name in apiServer.encryption.kms (for a drill, pass \
             --kms-name), or decrypt the objects in the source cluster"
        }
        _ => "decrypt them in the source cluster and take a new snapshot",
    }
}

/// All reasons not to use the data. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(". Also, "))]
pub struct Objections(pub Vec<Objection>);

/// Checks that a control plane with the `expected` settings can serve the data.
pub fn check(inventory: &Inventory, expected: &Expected<'_>) -> Result<(), Objections> {
    let mut objections = Vec::new();
    if expected.is_kubernetes && !inventory.has_namespaces {
        objections.push(match &inventory.other_keys {
            Some(other_keys) => Objection::OtherPrefix(other_keys.clone()),
            None => Objection::NoNamespaces,
        });
    }

    objections.extend(check_encryption(inventory, expected));

    if let (Some(found), Some(configured)) = (inventory.service_subnet(), expected.service_subnet)
        && found.trunc() != configured.trunc()
    {
        objections.push(Objection::OtherSubnet { found, configured });
    }

    if expected.quota.is_some_and(|quota| inventory.database_bytes > quota) {
        objections.push(Objection::AboveQuota(inventory.database_bytes));
    }

    if objections.is_empty() { Ok(()) } else { Err(Objections(objections)) }
}

fn check_encryption(inventory: &Inventory, expected: &Expected<'_>) -> Vec<Objection> {
    let mut objections = Vec::new();
    for ((key, resource), &objects) in &inventory.encrypted {
        if expected.is_known_to_lack(key) {
            objections.push(Objection::MissingKey { key: key.clone(), resource: resource.clone(), objects });
        } else if key.is_kms() && expected.is_known_to_omit(resource) {
            objections.push(Objection::UnlistedResource(resource.clone()));
        }
    }

    // A missing key also causes the objections below, and has the better remedy.
    if !objections.is_empty() {
        objections.truncate(MAX_KEY_OBJECTIONS);
        return objections;
    }

    if !inventory.unreadable.is_empty() {
        objections.push(Objection::Unreadable(inventory.unreadable.clone()));
    }
    if let Some(known) = &expected.kms_key_ids
        && !inventory.kms_key_ids().is_subset(known)
    {
        objections.push(Objection::UnconfirmedKmsKeys(
            inventory.kms_key_ids().difference(known).cloned().collect(),
        ));
    }
    objections
}
