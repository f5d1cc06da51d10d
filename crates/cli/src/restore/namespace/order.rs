//! Sorts the missing objects into transactions, so that no controller acts on half of the namespace. No I/O.
//!
//! The garbage collector deletes an object whose owners are missing, so owners come first. An owner's
//! controller creates what it misses, so an owner and its dependents share a transaction if they fit.

use std::collections::{HashMap, HashSet, VecDeque};

use etcd_planner::stored::KeySpace;

use super::object::{Fate, Object, Obstacle};

/// The most keys of a batch. etcd's default limit for a transaction is 128, and the Namespace needs one.
pub(super) const MAX_KEYS: usize = 120;
/// The most bytes of a batch with several objects. etcd's default limit for a request is 1.5 MiB.
pub(super) const MAX_BYTES: usize = 1 << 20;
/// The built-in resources whose controllers start Pods, which use other objects by their names.
const WORKLOADS: [&str; 8] = [
    "cronjobs",
    "daemonsets",
    "deployments",
    "jobs",
    "pods",
    "replicasets",
    "replicationcontrollers",
    "statefulsets",
];

/// The order of the objects that have no missing owner.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    /// kube-controller-manager deletes the token of a missing ServiceAccount.
    Account,
    Passive,
    Active,
    /// Its owners are unknown, so it follows all that it could have.
    Opaque,
}

impl Turn {
    fn of(object: &Object) -> Self {
        if is_active(object) {
            Self::Active
        } else if object.resource == "serviceaccounts" {
            Self::Account
        } else if object.uid.is_none() {
            Self::Opaque
        } else {
            Self::Passive
        }
    }
}

/// Whether a controller may create other objects for `object`.
pub(super) fn is_active(object: &Object) -> bool {
    object.is_custom() || WORKLOADS.contains(&object.resource.as_str())
}

/// What is known about the owners of one missing object.
#[derive(Default, Clone)]
struct Ownership {
    /// The number of owners whose fate is open.
    undecided: usize,
    /// Whether an owner exists, or is created before the object.
    has_owner: bool,
    /// Whether an owner is left out. The controller that makes it again also makes its dependents.
    is_made_again: bool,
    /// The positions of the missing objects that this one owns.
    dependents: Vec<usize>,
}

impl Ownership {
    fn add_owner(&mut self, fate: &Fate) {
        self.has_owner |= *fate == Fate::Missing;
        self.is_made_again |= *fate == Fate::LeftOut;
    }
}

/// Returns the positions of the objects to create. Each tree has an object, and then what it owns. An object
/// that would have no owner gets another fate. `living` has the UIDs of the owners that the cluster has.
pub(super) fn trees(objects: &mut [Object], living: &HashSet<String>) -> Vec<Vec<usize>> {
    let mut ownerships = ownerships(objects, living);
    let missing = (0..objects.len()).filter(|position| objects[*position].fate == Fate::Missing);
    let mut roots: Vec<usize> = missing.filter(|position| ownerships[*position].undecided == 0).collect();
    roots.sort_by_key(|position| Turn::of(&objects[*position]));

    let mut trees = Vec::new();
    for root in roots {
        let mut tree = Vec::new();
        let mut decidable = VecDeque::from([root]);
        while let Some(position) = decidable.pop_front() {
            let object = &mut objects[position];
            let ownership = &mut ownerships[position];
            if object.owners.is_empty() || ownership.has_owner {
                tree.push(position);
            } else {
                object.fate = fate_without_owner(object, ownership);
            }

            for dependent in std::mem::take(&mut ownership.dependents) {
                let ownership = &mut ownerships[dependent];
                ownership.add_owner(&object.fate);
                ownership.undecided -= 1;
                if ownership.undecided == 0 {
                    decidable.push_back(dependent);
                }
            }
        }
        trees.push(tree);
    }

    // Objects that own each other have no first one.
    for (object, ownership) in objects.iter_mut().zip(&ownerships) {
        if ownership.undecided > 0 {
            object.fate = fate_without_owner(object, ownership);
        }
    }
    trees
}

fn ownerships(objects: &[Object], living: &HashSet<String>) -> Vec<Ownership> {
    let mut by_uid = HashMap::new();
    let mut opaque_by_name = HashMap::new();
    for (position, object) in objects.iter().enumerate() {
        match &object.uid {
            Some(uid) => by_uid.insert(uid, position),
            None => opaque_by_name.insert(&object.name, position),
        };
    }

    let mut ownerships = vec![Ownership::default(); objects.len()];
    for (position, object) in objects.iter().enumerate().filter(|(_, object)| object.fate == Fate::Missing) {
        for reference in &object.owners {
            if living.contains(&reference.uid) {
                ownerships[position].has_owner = true;
                continue;
            }

            let Some(&owner) = by_uid.get(&reference.uid).or(opaque_by_name.get(&reference.name)) else {
                continue;
            };
            match &objects[owner].fate {
                Fate::Missing => {
                    ownerships[position].undecided += 1;
                    ownerships[owner].dependents.push(position);
                }
                Fate::Exists | Fate::Differs => {
                    ownerships[position].has_owner |= objects[owner].uid.is_none();
                }
                fate => ownerships[position].add_owner(fate),
            }
        }
    }
    ownerships
}

fn fate_without_owner(object: &Object, ownership: &Ownership) -> Fate {
    if ownership.is_made_again {
        return Fate::LeftOut;
    }
    Fate::Blocked(Obstacle::OwnerGone(object.first_owner()))
}

/// The size of a part of a transaction.
#[derive(Clone, Copy, Default)]
struct Size {
    keys: usize,
    bytes: usize,
}

impl Size {
    fn of(object: &Object, keys: &KeySpace) -> Self {
        Self { keys: 1 + object.dependencies(keys).len(), bytes: object.bytes }
    }

    fn plus(self, other: Self) -> Self {
        Self { keys: self.keys + other.keys, bytes: self.bytes + other.bytes }
    }

    fn fits(self) -> bool {
        self.keys <= MAX_KEYS && self.bytes <= MAX_BYTES
    }
}

/// Divides `trees` into the batches that one transaction each creates. Only a tree that is too large for one
/// is split.
pub(super) fn batches(objects: &[Object], trees: &[Vec<usize>], keys: &KeySpace) -> VecDeque<Vec<usize>> {
    let mut batches = VecDeque::new();
    let mut batch = Vec::new();
    let mut used = Size::default();

    for tree in trees {
        let sizes: Vec<Size> = tree.iter().map(|position| Size::of(&objects[*position], keys)).collect();
        let whole = sizes.iter().copied().fold(Size::default(), Size::plus);

        for (index, (position, size)) in tree.iter().zip(sizes).enumerate() {
            let needed = if index == 0 { whole } else { size };
            if !batch.is_empty() && !used.plus(needed).fits() {
                batches.push_back(std::mem::take(&mut batch));
                used = Size::default();
            }
            batch.push(*position);
            used = used.plus(size);
        }
    }

    if !batch.is_empty() {
        batches.push_back(batch);
    }
    batches
}
