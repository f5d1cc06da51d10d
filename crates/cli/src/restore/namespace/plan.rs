//! The transactions that create the missing objects of a namespace. No I/O.
//!
//! Each one applies only if its objects are still missing, and if what they depend on has not changed since
//! the survey. The Namespace comes last, because the API rejects the controllers' writes until it exists.

use std::collections::{BTreeMap, VecDeque};

use etcd_api::Entry;
use etcd_planner::stored::{KeySpace, NodePorts, printable};

use super::object::{Fate, Object};
use crate::restore::encryption::{Encryption, Opened};
use crate::stored_object::NONCE_BYTES;

/// etcd rounds values up to pages, and the controllers soon write many of the objects again.
const SPACE_PER_BYTE: u64 = 2;

/// Why no object of the namespace is created.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PlanError {
    #[error("that state has no namespace {0}; check the name, or choose a time before its deletion")]
    NotInBackup(String),
    #[error("the namespace {0} was already being deleted in that state; choose an earlier time")]
    WasTerminating(String),
    #[error(
        "the namespace {0} is still terminating, and Kubernetes would delete its objects again; wait until \
         `kubectl get namespace {0}` no longer finds it in the hosted cluster"
    )]
    Terminating(String),
    #[error(
        "the owner {1} of the namespace {0} is deleted or replaced, so the garbage collector would delete the \
         namespace again; create the namespace in the hosted cluster first"
    )]
    OwnerGone(String, String),
    #[error("the namespace {0} cannot come back: {1}")]
    Blocked(String, String),
    #[error(
        "the objects need {} MiB, but only {} MiB of etcd.quota are free, and a full etcd would stop all writes; \
         raise that value first",
        needed.div_ceil(1 << 20),
        free >> 20
    )]
    NoRoom { needed: u64, free: u64 },
    #[error("cannot decrypt {0}; choose another time")]
    Unreadable(String),
}

/// The result of a survey, and the progress of its writes.
pub(super) struct Plan {
    pub(super) keys: KeySpace,
    pub(super) namespace: Object,
    /// Whether the Namespace owns objects, and must therefore come first.
    pub(super) namespace_is_owner: bool,
    pub(super) objects: Vec<Object>,
    /// The positions of the objects that are not written yet, for each transaction.
    pub(super) batches: VecDeque<Vec<usize>>,
    /// The revisions of the Namespace, and of the keys on which the objects depend.
    pub(super) revisions: BTreeMap<Vec<u8>, i64>,
    /// The node ports that are in use, if a Service needs any.
    pub(super) node_ports: Option<NodePorts>,
    /// Whether one of the objects may have had dependents when it was deleted.
    pub(super) creates_owners: bool,
}

impl Plan {
    pub(super) fn has_writes(&self) -> bool {
        !self.batches.is_empty() || self.namespace.fate == Fate::Missing
    }

    /// The number of [lost](Object::is_lost) objects.
    pub(super) fn lost(&self) -> usize {
        self.objects.iter().filter(|object| object.is_lost()).count()
    }

    /// Fails unless the objects fit into the `free` bytes of etcd's quota.
    pub(super) fn check_room(&self, free: Option<u64>) -> Result<(), PlanError> {
        let bytes: usize = self.batches.iter().flatten().map(|position| self.objects[*position].bytes).sum();
        let needed = bytes as u64 * SPACE_PER_BYTE;
        match free {
            Some(free) if free < needed => Err(PlanError::NoRoom { needed, free }),
            _ => Ok(()),
        }
    }

    /// Returns the keys that the next transaction copies from the backup, or `None` after the last one.
    pub(super) fn next_keys(&self) -> Option<Vec<Vec<u8>>> {
        let mut keys = Vec::new();
        for object in self.next_objects() {
            keys.push(object.key.clone());
            keys.extend(object.address_keys(&self.keys));
        }
        if keys.is_empty() { None } else { Some(keys) }
    }

    /// Returns the next transaction. `restored` has the states of [`Self::next_keys`] in the backup.
    pub(super) fn next_transaction(
        &self,
        restored: Vec<Entry>,
        encryption: &Encryption,
        mut nonce: impl FnMut() -> [u8; NONCE_BYTES],
    ) -> Result<Vec<Entry>, PlanError> {
        let mut values = BTreeMap::from([(self.namespace.key.clone(), None)]);
        for object in self.next_objects() {
            values.extend(object.dependencies(&self.keys).into_iter().map(|key| (key, None)));
        }
        if let Some(ports) = self.next_node_ports() {
            values.insert(self.node_ports_key(), Some(ports.encode()));
        }

        // kube-apiserver adds an IPAddress that the backup lacks.
        for Entry { key, value, .. } in restored {
            let Some(value) = value else { continue };
            let value = match encryption.open(&value, nonce()) {
                Opened::Unchanged | Opened::Current { .. } => value,
                Opened::Replaced { encrypted, .. } => encrypted,
                Opened::Unreadable => return Err(PlanError::Unreadable(printable(&key))),
            };
            values.insert(key, Some(value));
        }

        // A key without a known revision must be missing.
        let entries = values.into_iter().map(|(key, value)| Entry {
            revision: self.revisions.get(&key).copied().unwrap_or(0),
            key,
            value,
        });
        Ok(entries.collect())
    }

    /// Records that etcd has applied the next transaction at `revision`. Returns the number of its objects.
    pub(super) fn advance(&mut self, revision: i64) -> usize {
        let created = self.next_objects().count();
        if let Some(ports) = self.next_node_ports() {
            self.node_ports = Some(ports);
            self.revisions.insert(self.node_ports_key(), revision);
        }

        if self.is_namespace_next() {
            self.namespace.fate = Fate::Exists;
            self.revisions.insert(self.namespace.key.clone(), revision);
        }
        self.batches.pop_front();
        created
    }

    fn is_namespace_next(&self) -> bool {
        self.namespace.fate == Fate::Missing && (self.namespace_is_owner || self.batches.len() <= 1)
    }

    fn next_objects(&self) -> impl Iterator<Item = &Object> {
        let batch = self.batches.front().into_iter().flatten().map(|position| &self.objects[*position]);
        batch.chain(self.is_namespace_next().then_some(&self.namespace))
    }

    /// Returns the node ports that are in use after the next transaction, if it takes any.
    fn next_node_ports(&self) -> Option<NodePorts> {
        let mut ports = self.node_ports.clone()?;
        for port in self.next_objects().flat_map(Object::ports) {
            ports.insert(*port);
        }
        (Some(&ports) != self.node_ports.as_ref()).then_some(ports)
    }

    fn node_ports_key(&self) -> Vec<u8> {
        self.keys.key(NodePorts::PATH).into()
    }
}
