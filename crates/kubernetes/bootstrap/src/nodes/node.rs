//! The few fields of a Node that cluster-bootstrap needs, and what follows from them. No I/O.
//!
//! A whole Node is mostly a list of images. A large cluster's Nodes would exceed the memory limit.

use std::collections::BTreeMap;

use base_names::labels::NODE_AUTHORITY;
use serde::Deserialize;
use supervisor_flags::Release;

/// How many nodes a status message names before it only counts the rest.
const MAX_NAMED: usize = 5;

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Stored")]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) ready: bool,
    /// The host names and IP addresses in its status.
    pub(crate) addresses: Vec<String>,
    /// `None` if no kubelet has registered the Node.
    pub(crate) kubelet: Option<Release>,
    /// The fingerprint of the CA that the node is known to have moved to.
    pub(crate) authority: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stored {
    metadata: Metadata,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    uid: String,
    annotations: BTreeMap<String, String>,
}

/// The entries and `nodeInfo` are read as maps, of which only a few keys are used.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    addresses: Vec<serde_json::Value>,
    conditions: Vec<serde_json::Value>,
    node_info: serde_json::Value,
}

impl From<Stored> for Node {
    fn from(Stored { mut metadata, status }: Stored) -> Self {
        Self {
            name: metadata.name,
            uid: metadata.uid,
            ready: status.conditions.iter().any(|it| it["type"] == "Ready" && it["status"] == "True"),
            addresses: status
                .addresses
                .iter()
                .filter_map(|it| Some(it["address"].as_str()?.to_owned()))
                .collect(),
            kubelet: status.node_info["kubeletVersion"].as_str().and_then(|text| Release::parse(text).ok()),
            authority: metadata.annotations.remove(NODE_AUTHORITY),
        }
    }
}

impl Node {
    /// Returns whether the kubelet violates the version skew policy by having a newer minor version.
    pub(crate) fn is_newer_than(&self, control_plane: Release) -> bool {
        self.kubelet.is_some_and(|kubelet| kubelet >= control_plane.next_minor())
    }

    /// Returns whether a kubelet may still need an older CA than the one with this fingerprint.
    pub(crate) fn needs_older_ca(&self, newest: &str) -> bool {
        self.kubelet.is_some() && self.authority.as_deref() != Some(newest)
    }
}

/// Lists nodes for a status message. Returns an empty string if there are none.
pub(crate) fn names<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> String {
    let names: Vec<&str> = nodes.into_iter().map(|node| node.name.as_str()).collect();
    match names.split_at_checked(MAX_NAMED) {
        Some((first, others @ [_, ..])) => format!("{} and {} more", first.join(", "), others.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(version: &str, authority: &str) -> Node {
        let node = json!({
            "metadata": { "name": "a", "annotations": { NODE_AUTHORITY: authority } },
            "status": { "nodeInfo": { "kubeletVersion": version } },
        });
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn only_a_newer_minor_version_is_too_new() {
        let control_plane = Release::parse("1.36.3").unwrap();
        let too_new =
            ["v1.35.9", "v1.36.9", "v1.37.0", ""].map(|it| node(it, "").is_newer_than(control_plane));
        assert_eq!(too_new, [false, false, true, false]);
    }

    #[test]
    fn a_kubelet_needs_the_old_ca_until_it_is_marked_with_the_new_one() {
        assert!(node("v1.37.2", "old").needs_older_ca("new"));
        assert!(!node("v1.37.2", "new").needs_older_ca("new"));
        assert!(!node("", "").needs_older_ca("new"), "a Node without a kubelet has no credentials");
    }

    #[test]
    fn a_long_list_is_shortened() {
        let listed = |count| names(&vec![node("", ""); count]);
        assert_eq!([0, 5, 7].map(listed), ["", "a, a, a, a, a", "a, a, a, a, a and 2 more"]);
    }
}
