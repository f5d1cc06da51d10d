//! Remembers the machines whose Node objects a restore has removed or set back
//! (`docs/design/backup.md#missing-nodes`). No I/O.
//!
//! A Node that disappears within one epoch of etcd's data was deleted on purpose. A Node that
//! disappears together with a change of the epoch was removed by a restore, and its machine
//! probably still runs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use etcd_planner::recovery::DEFAULT_BUMP_REVISION;
use supervisor_runtime::records::{NodeAddresses, NodeInventory};

use super::node::Node;

/// The space for names and addresses, which is enough for about 200 nodes. A tenant chooses the
/// names, and a restore passes up to 18 records with their keys through one ConfigMap of 1 MiB.
const MAX_BYTES: usize = 16 * 1024;
/// The indentation, quotes and separators of one entry in a key bundle.
const ENTRY_OVERHEAD_BYTES: usize = 24;
/// Stands for the missing nodes that the inventory had no space for.
const UNNAMED: &str = "possibly nodes whose names are not recorded";

/// Returns the epoch of a list with this resource version. Every restore skips at least one epoch's
/// revisions. The list must be a consistent read, because a watch cache can be from before the restore.
pub(super) fn epoch(resource_version: &str) -> u64 {
    resource_version.parse::<u64>().unwrap_or_default() / DEFAULT_BUMP_REVISION
}

/// Returns the inventory after `nodes` were listed in `epoch`.
///
/// `forgets_missing` is the operator's consent to stop waiting for removed Nodes. `address_of`
/// returns the address that a Node object stands for, if that is a known one.
pub(super) fn next_inventory(
    recorded: NodeInventory,
    nodes: &[Node],
    epoch: u64,
    forgets_missing: bool,
    address_of: impl Fn(&Node) -> Option<String>,
) -> NodeInventory {
    let kubelets: BTreeMap<&str, &Node> =
        with_kubelet(nodes).map(|node| (node.name.as_str(), node)).collect();

    let is_restored = epoch != recorded.epoch;
    let has_unnamed = recorded.awaits_unnamed || (is_restored && may_have_lost_unnamed(&recorded, &kubelets));
    let awaits_unnamed = has_unnamed && !forgets_missing;

    // After a restore, each recorded machine is awaited until its Node is found to be intact.
    let mut awaited = recorded.awaited;
    if is_restored {
        awaited.extend(recorded.joined);
    }
    awaited.retain(|name, address| {
        is_still_awaited(kubelets.get(name.as_str()).copied(), address.as_deref(), forgets_missing)
    });

    // The space that is left goes to the newest Nodes, because a restore removes those first.
    let mut current: Vec<&Node> =
        with_kubelet(nodes).filter(|node| !awaited.contains_key(&node.name)).collect();
    current.sort_by_key(|node| Reverse(node.created_at));

    let mut bytes: usize = awaited.iter().map(|(name, address)| entry_bytes(name, address.as_deref())).sum();
    let mut joined = NodeAddresses::new();
    for node in &current {
        let address = address_of(node);
        bytes += entry_bytes(&node.name, address.as_deref());
        if bytes > MAX_BYTES {
            break;
        }
        joined.insert(node.name.clone(), address);
    }

    let is_truncated = joined.len() < current.len();
    NodeInventory { epoch, joined, awaited, is_truncated, awaits_unnamed }
}

/// Returns whether a restore may have removed Nodes for whose names `recorded` had no space.
/// `kubelets` are the Nodes after the restore.
fn may_have_lost_unnamed(recorded: &NodeInventory, kubelets: &BTreeMap<&str, &Node>) -> bool {
    if !recorded.is_truncated {
        return false;
    }
    // The awaited machines took all the space, so no named Node shows how far the restore went back.
    if recorded.joined.is_empty() {
        return true;
    }

    // A restore removes the newest Nodes first. If all named ones remain, the older ones do too.
    recorded.joined.keys().any(|name| !kubelets.contains_key(name.as_str()))
}

/// Returns whether a machine has yet to recover from a restore. `node` is its current Node object.
fn is_still_awaited(node: Option<&Node>, recorded_address: Option<&str>, forgets_missing: bool) -> bool {
    match (node, recorded_address) {
        (None, _) => !forgets_missing,
        // The restore may have set the Node's address annotation back. The machine is awaited until
        // `recorder.rs` has written the recorded address there again.
        (Some(node), Some(recorded)) => node.api_address.as_deref() != Some(recorded),
        (Some(_), None) => false,
    }
}

/// Returns the names of the machines that have no Node object because of a restore.
pub(super) fn missing_nodes(inventory: &NodeInventory, nodes: &[Node]) -> Vec<String> {
    let present: BTreeSet<&str> = with_kubelet(nodes).map(|node| node.name.as_str()).collect();
    let named = inventory.awaited.keys().map(String::as_str).filter(|name| !present.contains(name));
    named.chain(inventory.awaits_unnamed.then_some(UNNAMED)).map(str::to_owned).collect()
}

fn with_kubelet(nodes: &[Node]) -> impl Iterator<Item = &Node> {
    nodes.iter().filter(|node| node.kubelet.is_some())
}

fn entry_bytes(name: &str, address: Option<&str>) -> usize {
    name.len() + address.map_or(0, str::len) + ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use supervisor_flags::Release;
    use time::OffsetDateTime;

    use super::*;

    fn node(number: i64, address: Option<&str>) -> Node {
        Node {
            name: format!("worker-{number}"),
            created_at: OffsetDateTime::from_unix_timestamp(number).ok(),
            kubelet: Release::parse("1.37.2").ok(),
            api_address: address.map(str::to_owned),
            ..Node::default()
        }
    }

    fn next(recorded: NodeInventory, nodes: &[Node], epoch: u64, forgets: bool) -> NodeInventory {
        next_inventory(recorded, nodes, epoch, forgets, |node| node.api_address.clone())
    }

    #[test]
    fn the_recorded_address_outlasts_a_restored_or_missing_annotation() {
        let moved = [node(1, Some("new.example:443"))];
        let before = next(NodeInventory::default(), &moved, 0, false);
        for annotation in [Some("old.example:443"), None] {
            let restored = next(before.clone(), &[node(1, annotation)], 1, false);
            assert_eq!(restored.awaited, before.joined);
            assert_eq!(next(restored, &moved, 1, false), NodeInventory { epoch: 1, ..before.clone() });
        }
    }

    #[test]
    fn a_large_cluster_has_a_bounded_record_and_needs_consent_after_losing_nodes() {
        let nodes: Vec<_> = (0..5000).map(|number| node(number, Some("api.example:443"))).collect();
        let before = next(NodeInventory::default(), &nodes, 0, false);
        assert_eq!(missing_nodes(&next(before.clone(), &nodes, 1, false), &nodes), [""; 0]);

        let restored = next(before, &nodes[..2000], 1, false);
        assert!(serde_json::to_string_pretty(&restored).unwrap().len() <= MAX_BYTES);
        let returned = next(restored, &nodes, 1, false);
        assert_eq!(missing_nodes(&returned, &nodes), [UNNAMED]);
        assert_eq!(missing_nodes(&next(returned, &nodes, 1, true), &nodes), [""; 0]);
    }

    proptest! {
        /// Each step has the existing Nodes, whether a restore led to them, and whether the operator consents.
        #[test]
        fn a_node_is_missing_from_its_removal_by_a_restore_until_it_returns_or_is_forgotten(
            steps in prop::collection::vec((prop::collection::btree_set(0..6_i64, 0..5), any::<(bool, bool)>()), 1..12),
        ) {
            let (mut inventory, mut epoch) = (NodeInventory::default(), 0);
            let (mut previous, mut expected) = (BTreeSet::<i64>::new(), BTreeSet::<i64>::new());
            for (numbers, (is_restore, forgets)) in steps {
                if is_restore {
                    epoch += 1;
                    expected.extend(&previous);
                }
                expected.retain(|number| !forgets && !numbers.contains(number));
                let nodes: Vec<_> = numbers.iter().map(|number| node(*number, None)).collect();
                inventory = next(inventory, &nodes, epoch, forgets);
                let names: Vec<_> = expected.iter().map(|number| node(*number, None).name).collect();
                prop_assert_eq!(missing_nodes(&inventory, &nodes), names);
                previous = numbers;
            }
        }
    }
}
