//! What the restore of a namespace knows about one object of the backup. No I/O.

use etcd_planner::recovery::CredentialUpdate;
use etcd_planner::stored::objects::{self, Claim, Metadata, OwnerReference, Service, ServiceSpec};
use etcd_planner::stored::{Inventory, KeySpace, NodePorts, StoredValue, printable};
use sha2::{Digest as _, Sha256};

use crate::restore::encryption::{Encryption, Scope};

/// kube-controller-manager sets this label on the Endpoints of a Service with a selector.
const MANAGED_ENDPOINTS: &str = "endpoints.kubernetes.io/managed-by";
/// kube-controller-manager publishes the current CA in this ConfigMap of each namespace.
const ROOT_CA: &str = "kube-root-ca.crt";

/// An object without its content, so that the size of the objects does not affect the memory use.
#[derive(Debug)]
pub(super) struct Object {
    pub(super) key: Vec<u8>,
    pub(super) resource: String,
    /// Escaped for messages.
    pub(super) name: String,
    /// The size of the key and the value.
    pub(super) bytes: usize,
    /// The hash of the plain text, or of the value if no local key decrypts it.
    pub(super) hash: [u8; 32],
    /// `None` if the object is opaque: only a KMS plugin decrypts it, or it is CBOR.
    pub(super) uid: Option<String>,
    pub(super) owners: Vec<OwnerReference>,
    pub(super) needs: Needs,
    /// Whether it has less protection than `apiServer.encryption` asks for.
    pub(super) needs_rotation: bool,
    pub(super) fate: Fate,
}

/// What an object needs outside its namespace.
#[derive(Debug)]
pub(super) enum Needs {
    Nothing,
    /// A Service needs its cluster IPs and its node ports to be free.
    Addresses {
        addresses: Vec<String>,
        ports: Vec<u16>,
    },
    /// A bound claim needs the `PersistentVolume` with this name.
    Volume(String),
    /// A custom resource needs a definition that stores these versions.
    Definition {
        versions: Vec<String>,
    },
}

/// What the restore does with an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fate {
    /// The object is created.
    Missing,
    /// The cluster has the object with the same content.
    Exists,
    /// The cluster has an object with this name and other content.
    Differs,
    /// A controller or a node makes the object again, or it was being deleted.
    LeftOut,
    Blocked(Obstacle),
}

/// Why an object cannot come back.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum Obstacle {
    #[error(
        "the cluster IP {0} is in use again; delete the Service that has it, or create this one with another"
    )]
    AddressInUse(String),
    #[error(
        "the node port {0} is in use again; delete the Service that has it, or create this one with another"
    )]
    PortInUse(u16),
    #[error("the CustomResourceDefinition {0} is deleted, or no longer namespaced; install it again")]
    DefinitionGone(String),
    #[error(
        "the CustomResourceDefinition {name} no longer stores the version {version}; choose a later time"
    )]
    VersionGone { name: String, version: String },
    #[error(
        "the PersistentVolume {0} is deleted; create the claim from a backup of the volume, or create an empty one"
    )]
    VolumeGone(String),
    #[error("the PersistentVolume {0} is about to be deleted; set its reclaim policy to Retain")]
    VolumeReclaimed(String),
    #[error(
        "the PersistentVolume {0} belongs to another claim; release it, or create this claim with another volume"
    )]
    VolumeTaken(String),
    #[error("it would start with an empty volume in place of the claim {0}; that claim has to exist first")]
    ClaimLost(String),
    #[error("its controller could generate another Secret {0}; that Secret has to exist first")]
    SecretLost(String),
    #[error("it is still being deleted; wait until it is gone")]
    Terminating,
    #[error("the owner {0} is missing or replaced, so the garbage collector would delete the object")]
    OwnerGone(String),
    #[error("the command cannot read {0} to check it, as with a KMS plugin; copy the object from a clone")]
    Unchecked(String),
    /// The objections of the data check.
    #[error("{0}")]
    Data(String),
}

impl Object {
    /// Reads an object of the backup. Returns `None` if `key` is not that of an object.
    pub(super) fn read(key: &[u8], value: &[u8], encryption: &Encryption) -> Option<Self> {
        let keys = encryption.key_space();
        let mut inventory = Inventory::new(keys.clone());
        let resource = inventory.add(key, value)?;

        let stored = StoredValue::parse(value);
        let decrypted = encryption.decrypt(value);
        let plain = decrypted.as_deref().unwrap_or(value);
        let content = StoredValue::parse(plain);
        let decoded = content.decode::<objects::Object>();
        let is_opaque = content.needs_kms() || content == StoredValue::Cbor;
        if decoded.is_none() && !is_opaque {
            inventory.add_unreadable(key);
        }

        let name = printable(key.rsplit(|byte| *byte == b'/').next().unwrap_or_default());
        let needs = Needs::of(&resource, &content, decoded.as_ref());
        let metadata = decoded.map(|object| object.metadata);
        // The bindings of scoped kubeconfigs may name revoked users. cluster-bootstrap makes them again.
        let may_be_revoked = !CredentialUpdate::new(keys, None, true).keeps(key);

        let fate = if may_be_revoked || is_left_out(&resource, &name, metadata.as_ref()) {
            Fate::LeftOut
        } else if let Err(objections) = encryption.check(&inventory, Scope::Objects) {
            Fate::Blocked(Obstacle::Data(objections.to_string()))
        } else if needs.is_none() {
            Fate::Blocked(Obstacle::Unchecked(resource.clone()))
        } else {
            Fate::Missing
        };

        let (uid, owners) = metadata.map(|it| (it.uid, it.owner_references)).unzip();
        Some(Self {
            key: key.to_vec(),
            name,
            bytes: key.len() + value.len(),
            hash: Sha256::digest(plain).into(),
            uid,
            owners: owners.unwrap_or_default(),
            needs: needs.unwrap_or(Needs::Nothing),
            needs_rotation: encryption.needs_rotation(&resource, &stored),
            resource,
            fate,
        })
    }

    /// Whether the object cannot come back. One that only lacks its owner does not count, because the cluster
    /// has no use for it, unless it is the claim of a volume.
    pub(super) fn is_lost(&self) -> bool {
        match self.fate {
            Fate::Blocked(Obstacle::OwnerGone(_)) => matches!(self.needs, Needs::Volume(_)),
            Fate::Blocked(_) => true,
            _ => false,
        }
    }

    /// Returns `KIND/NAME`, escaped for messages.
    pub(super) fn first_owner(&self) -> String {
        self.owners
            .first()
            .map_or_default(|owner| printable(format!("{}/{}", owner.kind, owner.name).as_bytes()))
    }

    /// Only the name of a custom resource has a group, and thus a dot.
    pub(super) fn is_custom(&self) -> bool {
        self.resource.contains('.')
    }

    /// The keys of the cluster-scoped objects on which [`Self::needs`] depends.
    pub(super) fn dependencies(&self, keys: &KeySpace) -> Vec<Vec<u8>> {
        let path = match &self.needs {
            Needs::Addresses { ports, .. } if !ports.is_empty() => Some(NodePorts::PATH.to_owned()),
            Needs::Addresses { .. } | Needs::Nothing => None,
            Needs::Volume(name) => Some(format!("persistentvolumes/{name}")),
            Needs::Definition { .. } => {
                Some(format!("apiextensions.k8s.io/customresourcedefinitions/{}", self.resource))
            }
        };
        self.address_keys(keys).chain(path.map(|path| keys.key(&path).into())).collect()
    }

    /// The keys of the `IPAddress` objects that reserve the cluster IPs of a Service.
    pub(super) fn address_keys(&self, keys: &KeySpace) -> impl Iterator<Item = Vec<u8>> {
        let addresses = match &self.needs {
            Needs::Addresses { addresses, .. } => addresses.as_slice(),
            _ => &[],
        };
        addresses.iter().map(|address| keys.key(&format!("ipaddresses/{address}")).into())
    }

    /// The node ports of a Service.
    pub(super) fn ports(&self) -> &[u16] {
        match &self.needs {
            Needs::Addresses { ports, .. } => ports,
            _ => &[],
        }
    }
}

impl Needs {
    /// Returns `None` if the answer, or the decision to leave the object out, depends on content that
    /// cannot be read.
    fn of(resource: &str, content: &StoredValue<'_>, decoded: Option<&objects::Object>) -> Option<Self> {
        match resource {
            "services" => Some(Self::of_service(content.decode::<Service>()?.spec)),
            "persistentvolumeclaims" => {
                let volume = content.decode::<Claim>()?.spec.volume_name;
                Some(if volume.is_empty() { Self::Nothing } else { Self::Volume(volume) })
            }
            "pods" => decoded.map(|_| Self::Nothing),
            custom if custom.contains('.') => {
                let version = decoded.and_then(|object| object.api_version.rsplit('/').next());
                Some(Self::Definition { versions: Vec::from_iter(version.map(str::to_owned)) })
            }
            _ => Some(Self::Nothing),
        }
    }

    fn of_service(spec: ServiceSpec) -> Self {
        // A headless Service has the address `None`.
        let mut addresses =
            if spec.cluster_ips.is_empty() { vec![spec.cluster_ip] } else { spec.cluster_ips };
        addresses.retain(|address| address.parse::<std::net::IpAddr>().is_ok());

        let numbers = spec.ports.iter().map(|port| port.node_port).chain([spec.health_check_node_port]);
        let ports = numbers.flat_map(u16::try_from).filter(|port| *port != 0).collect();
        Self::Addresses { addresses, ports }
    }
}

/// Whether a controller or a node makes the object again, or the object was already being deleted.
fn is_left_out(resource: &str, name: &str, metadata: Option<&Metadata>) -> bool {
    if metadata.is_some_and(|it| it.deletion_timestamp.is_some()) {
        return true;
    }

    match resource {
        "events" | "leases" | "podcertificaterequests" | "csistoragecapacities" => true,
        "pods" | "endpointslices" => {
            metadata.is_some_and(|it| it.owner_references.iter().any(|owner| owner.controller == Some(true)))
        }
        "endpoints" => metadata.is_some_and(|it| it.labels.contains_key(MANAGED_ENDPOINTS)),
        "configmaps" => name == ROOT_CA,
        _ => false,
    }
}
