//! What kube-scheduler says about a Pod that no node can take, in Kubernetes 1.35 to 1.38.
//!
//! A namespace cannot read Nodes, so this message is the only evidence about them.

/// The reason for a node that cannot reach a bound volume.
pub const VOLUME_CONFLICT: &str = "node(s) didn't match PersistentVolume's node affinity";
/// The reason for a cordoned node.
const CORDONED: &str = "node(s) were unschedulable";

/// Returns whether the Pod's volume may be on a cordoned node, as during a drain. The scheduler stops at a
/// node's first failed filter, so it does not check the volumes of such a node.
pub fn waits_for_cordoned_node(message: &str) -> bool {
    message.contains(CORDONED) && message.contains(VOLUME_CONFLICT)
}
