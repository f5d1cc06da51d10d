//! Compares a namespace in the backup with the running cluster, and finds what cannot come back. No I/O.

use std::collections::{BTreeMap, HashSet};

use etcd_api::Entry;
use etcd_planner::stored::objects::{self, Definition, Volume};
use etcd_planner::stored::{KeySpace, NodePorts, StoredValue, printable};
use sha2::{Digest as _, Sha256};

use super::hold_back::{hold_back, leave_out_ephemeral_claims};
use super::object::{Fate, Needs, Object, Obstacle};
use super::order;
use super::plan::{Plan, PlanError};
use crate::restore::encryption::Encryption;

/// Collects the facts for a [`Plan`]. Call its methods in the order of their definition.
pub(super) struct Survey<'a> {
    encryption: &'a Encryption,
    keys: KeySpace,
    namespace: Object,
    /// The objects of the backup, in the order of their keys.
    objects: Vec<Object>,
    /// The UIDs that those objects name as their owners.
    owners: HashSet<String>,
    /// The `owners` that the cluster has.
    living_owners: HashSet<String>,
    /// The positions of the missing objects, by the keys on which they depend.
    dependents: BTreeMap<Vec<u8>, Vec<usize>>,
    /// The current revisions of those keys, and of the Namespace.
    revisions: BTreeMap<Vec<u8>, i64>,
    node_ports: Option<NodePorts>,
}

impl<'a> Survey<'a> {
    /// `then` and `now` are the states of the Namespace in the backup and in the cluster.
    pub(super) fn new(
        encryption: &'a Encryption,
        name: &str,
        then: &Entry,
        now: &Entry,
    ) -> Result<Self, PlanError> {
        let name = name.to_owned();
        let found = then.value.as_ref().and_then(|value| Object::read(&then.key, value, encryption));
        let Some(mut namespace) = found else { return Err(PlanError::NotInBackup(name)) };
        if namespace.fate == Fate::LeftOut {
            return Err(PlanError::WasTerminating(name));
        }

        if let Some(plain) = plain_text(encryption, now) {
            let current = StoredValue::parse(&plain).decode::<objects::Object>();
            if current.is_some_and(|object| object.metadata.deletion_timestamp.is_some()) {
                return Err(PlanError::Terminating(name));
            }
            namespace.fate = compare(&namespace, &plain);
        }
        if let Fate::Blocked(obstacle) = &namespace.fate {
            return Err(PlanError::Blocked(name, obstacle.to_string()));
        }

        Ok(Self {
            encryption,
            keys: encryption.key_space(),
            owners: namespace.owners.iter().map(|owner| owner.uid.clone()).collect(),
            namespace,
            objects: Vec::new(),
            living_owners: HashSet::new(),
            dependents: BTreeMap::new(),
            revisions: [(now.key.clone(), now.revision)].into(),
            node_ports: None,
        })
    }

    /// Records an object of the namespace in the backup. The keys must come in order.
    pub(super) fn add_restored(&mut self, entry: &Entry) {
        let Some(value) = &entry.value else { return };
        let Some(object) = Object::read(&entry.key, value, self.encryption) else { return };
        self.owners.extend(object.owners.iter().map(|owner| owner.uid.clone()));
        self.objects.push(object);
    }

    /// Records an object of the cluster, which is in the namespace or cluster-scoped.
    pub(super) fn add_current(&mut self, entry: &Entry) {
        let Some(plain) = plain_text(self.encryption, entry) else { return };
        let position = self.objects.binary_search_by(|object| object.key.cmp(&entry.key));
        let restored = position.ok().map(|position| &mut self.objects[position]);

        let decoded = StoredValue::parse(&plain).decode::<objects::Object>();
        let is_terminating = decoded.as_ref().is_some_and(|it| it.metadata.deletion_timestamp.is_some());
        let uid = match decoded {
            _ if is_terminating => None,
            Some(object) => Some(object.metadata.uid),
            // An opaque object counts as the one that has had its name.
            None => restored.as_ref().and_then(|object| object.uid.clone()),
        };
        self.living_owners.extend(uid.filter(|uid| self.owners.contains(uid)));

        if let Some(object) = restored
            && object.fate != Fate::LeftOut
        {
            object.fate =
                if is_terminating { Fate::Blocked(Obstacle::Terminating) } else { compare(object, &plain) };
        }
    }

    /// Whether a missing object has an owner outside the namespace. If so, [`Self::add_current`] also needs
    /// the cluster-scoped objects.
    pub(super) fn has_unknown_owners(&self) -> bool {
        let known: HashSet<&String> = self.objects.iter().filter_map(|object| object.uid.as_ref()).collect();
        let missing =
            self.objects.iter().chain([&self.namespace]).filter(|object| object.fate == Fate::Missing);
        missing.flat_map(|object| &object.owners).any(|owner| !known.contains(&owner.uid))
    }

    /// Returns the keys for [`Self::add_restored_definition`].
    pub(super) fn definitions_of_opaque_objects(&mut self) -> Vec<Vec<u8>> {
        self.index_dependents(|object| object.is_custom() && object.uid.is_none())
    }

    /// Records a definition of the backup. An opaque object can have any version that it has stored.
    pub(super) fn add_restored_definition(&mut self, entry: &Entry) {
        let plain = plain_text(self.encryption, entry).unwrap_or_default();
        let definition = StoredValue::parse(&plain).decode::<Definition>();

        for position in self.dependents.remove(&entry.key).unwrap_or_default() {
            let object = &mut self.objects[position];
            match &definition {
                Some(it) => object.needs = Needs::Definition { versions: it.status.stored_versions.clone() },
                None => object.fate = Fate::Blocked(Obstacle::Unchecked(object.resource.clone())),
            }
        }
    }

    /// Returns the keys for [`Self::add_dependency`].
    pub(super) fn dependencies(&mut self) -> Vec<Vec<u8>> {
        self.index_dependents(|_| true)
    }

    /// Records the current state of a key on which missing objects depend, and blocks those that it rules out.
    pub(super) fn add_dependency(&mut self, entry: &Entry) {
        self.revisions.insert(entry.key.clone(), entry.revision);
        let plain = plain_text(self.encryption, entry);
        let dependency = Dependency::of(&self.keys, &entry.key, plain.as_deref());

        let name = printable(entry.key.rsplit(|byte| *byte == b'/').next().unwrap_or_default());
        for position in self.dependents.remove(&entry.key).unwrap_or_default() {
            let object = &mut self.objects[position];
            if let Some(obstacle) = dependency.obstacle(object, name.clone()) {
                object.fate = Fate::Blocked(obstacle);
            }
        }

        if let Dependency::NodePorts(ports) = dependency {
            self.node_ports = Some(ports);
        }
    }

    pub(super) fn finish(mut self) -> Result<Plan, PlanError> {
        let namespace = &self.namespace;
        let mut namespace_is_owner = false;
        if namespace.fate == Fate::Missing {
            let has_owner = namespace.owners.iter().any(|owner| self.living_owners.contains(&owner.uid));
            if !namespace.owners.is_empty() && !has_owner {
                return Err(PlanError::OwnerGone(namespace.name.clone(), namespace.first_owner()));
            }

            namespace_is_owner = namespace.uid.as_ref().is_some_and(|uid| self.owners.contains(uid));
            self.living_owners.extend(namespace.uid.clone());
        }

        // An object that is held back takes its dependents with it, and one of those can be a claim.
        leave_out_ephemeral_claims(&mut self.objects);
        let mut trees = order::trees(&mut self.objects, &self.living_owners);
        while hold_back(&mut self.objects) {
            trees = order::trees(&mut self.objects, &self.living_owners);
        }

        let creates_owners = namespace_is_owner
            || trees.iter().flatten().any(|position| {
                let object = &self.objects[*position];
                order::is_active(object) || object.uid.as_ref().is_some_and(|uid| self.owners.contains(uid))
            });
        let batches = order::batches(&self.objects, &trees, &self.keys);

        let Self { keys, namespace, objects, revisions, node_ports, .. } = self;
        Ok(Plan {
            keys,
            namespace,
            namespace_is_owner,
            objects,
            batches,
            revisions,
            node_ports,
            creates_owners,
        })
    }

    fn missing(&self) -> impl Iterator<Item = (usize, &Object)> {
        self.objects.iter().enumerate().filter(|(_, object)| object.fate == Fate::Missing)
    }

    /// Notes the keys on which the selected missing objects depend, and returns them.
    fn index_dependents(&mut self, is_selected: impl Fn(&Object) -> bool) -> Vec<Vec<u8>> {
        let mut dependents: BTreeMap<Vec<u8>, Vec<usize>> = BTreeMap::new();
        for (position, object) in self.missing().filter(|(_, object)| is_selected(object)) {
            for key in object.dependencies(&self.keys) {
                dependents.entry(key).or_default().push(position);
            }
        }

        self.dependents = dependents;
        self.dependents.keys().cloned().collect()
    }
}

/// The current state of a cluster-scoped object on which a missing object depends.
enum Dependency {
    Address {
        is_taken: bool,
    },
    NodePorts(NodePorts),
    Volume(Option<Volume>),
    Definition(Option<Definition>),
    /// The object of this resource cannot be read.
    Opaque(String),
}

impl Dependency {
    fn of(keys: &KeySpace, key: &[u8], plain: Option<&[u8]>) -> Self {
        let resource = keys.resource(key).map_or_default(|resource| resource.name);
        let content = plain.map(StoredValue::parse);

        let decoded = match (resource.as_str(), content) {
            ("ipaddresses", content) => Some(Self::Address { is_taken: content.is_some() }),
            ("ranges", _) => plain.and_then(NodePorts::decode).map(Self::NodePorts),
            ("persistentvolumes", None) => Some(Self::Volume(None)),
            ("persistentvolumes", Some(content)) => content.decode().map(Some).map(Self::Volume),
            (_, None) => Some(Self::Definition(None)),
            (_, Some(content)) => content.decode().map(Some).map(Self::Definition),
        };
        decoded.unwrap_or(Self::Opaque(resource))
    }

    /// Returns why `object` cannot come back. `name` is that of the dependency.
    fn obstacle(&self, object: &Object, name: String) -> Option<Obstacle> {
        match self {
            Self::Address { is_taken } => is_taken.then_some(Obstacle::AddressInUse(name)),
            Self::NodePorts(used) => {
                object.ports().iter().copied().find(|port| used.contains(*port)).map(Obstacle::PortInUse)
            }
            Self::Volume(volume) => volume_obstacle(volume.as_ref(), object, name),
            Self::Definition(definition) => definition_obstacle(definition.as_ref(), object, name),
            Self::Opaque(resource) => Some(Obstacle::Unchecked(resource.clone())),
        }
    }
}

fn volume_obstacle(volume: Option<&Volume>, claim: &Object, name: String) -> Option<Obstacle> {
    let Some(volume) = volume.filter(|volume| volume.metadata.deletion_timestamp.is_none()) else {
        return Some(Obstacle::VolumeGone(name));
    };

    // Kubernetes binds a free volume to the claim that names it.
    let bound_to = volume.spec.claim_ref.as_ref()?;
    let is_reserved = claim.key.ends_with(format!("/{}/{}", bound_to.namespace, bound_to.name).as_bytes());
    if is_reserved && bound_to.uid.is_empty() {
        return None;
    }
    if Some(&bound_to.uid) != claim.uid.as_ref() {
        return Some(Obstacle::VolumeTaken(name));
    }
    (volume.spec.persistent_volume_reclaim_policy != "Retain").then_some(Obstacle::VolumeReclaimed(name))
}

/// One object in a version that the definition lacks would fail every list of its resource.
fn definition_obstacle(definition: Option<&Definition>, object: &Object, name: String) -> Option<Obstacle> {
    let usable =
        definition.filter(|it| it.metadata.deletion_timestamp.is_none() && it.spec.scope == "Namespaced");
    let Some(definition) = usable else { return Some(Obstacle::DefinitionGone(name)) };

    let Needs::Definition { versions } = &object.needs else { return None };
    let version = versions.iter().find(|version| !definition.status.stored_versions.contains(version))?;
    Some(Obstacle::VersionGone { name, version: printable(version.as_bytes()) })
}

/// Returns the value of `entry`, decrypted if a local key can do that.
fn plain_text(encryption: &Encryption, entry: &Entry) -> Option<Vec<u8>> {
    let value = entry.value.as_ref()?;
    Some(encryption.decrypt(value).unwrap_or_else(|| value.clone()))
}

/// Returns the fate of an object whose name exists in the cluster with the content `plain`.
fn compare(object: &Object, plain: &[u8]) -> Fate {
    if object.hash[..] == Sha256::digest(plain)[..] { Fate::Exists } else { Fate::Differs }
}
