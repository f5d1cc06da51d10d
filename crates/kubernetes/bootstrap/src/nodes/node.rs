//! The few fields of a Node that cluster-bootstrap needs, and what follows from them.
//!
//! A whole Node is mostly a list of images. A large cluster's Nodes would exceed the memory limit.

use base_names::labels::{NODE_API_ADDRESS, NODE_AUTHORITY};
use ipnet::IpNet;
use kube::api::ListParams;
use serde_json::json;
use supervisor_flags::Release;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::bounded::{Projected, Projection, Query, RequestError, failed, one_line};

pub(crate) const NODES: &str = "/api/v1/nodes";
/// The key of the taint on a Node that the outage guard has kept ready.
pub(crate) const GUARD_TAINT: &str = "pilothouse.io/unresponsive";
/// The most Nodes that are read. This is twice as many as Kubernetes supports.
pub(crate) const MAX_NODES: usize = 10_000;
/// The page size of kubectl. A page is parsed while it arrives, so its size costs no memory here.
pub(super) const PAGE_SIZE: u32 = 500;
/// Memory for the selected fields of one Node. It holds 1,000 addresses.
const MAX_NODE_BYTES: usize = 1024 * 1024;
/// A DNS name, a colon and a port.
const MAX_ADDRESS_BYTES: usize = 259;
/// An annotation that is longer cannot be the fingerprint of a CA.
const MAX_AUTHORITY_BYTES: usize = 128;
/// How many nodes a status message names before it only counts the rest.
const MAX_NAMED: usize = 5;
/// How long a new node may take to pull and start its network plugin and the add-ons.
const JOIN_TIME: time::Duration = time::Duration::minutes(5);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) ready: bool,
    pub(crate) created_at: Option<OffsetDateTime>,
    /// Like `created_at`, but `None` while no kubelet reports the status. A dead Node thus never
    /// counts as new.
    pub(crate) joined_at: Option<OffsetDateTime>,
    pub(crate) has_guard_taint: bool,
    /// The message of its `Ready` condition.
    pub(crate) message: String,
    /// The host names and IP addresses in its status.
    pub(crate) addresses: Vec<String>,
    /// `None` if no kubelet has registered the Node.
    pub(crate) kubelet: Option<Release>,
    /// The fingerprint of the CA that the node is known to have moved to.
    pub(crate) authority: Option<String>,
    /// The `HOST:PORT` at which the node is known to reach the API servers.
    pub(crate) api_address: Option<String>,
    /// At most one range per IP family.
    pub(crate) pod_cidrs: Vec<IpNet>,
}

/// The list of Nodes is incomplete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ListError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the cluster has more than {MAX_NODES} Nodes; delete the unused ones")]
    TooMany,
}

/// Passes all Nodes to `each`, and returns the resource version of the list.
pub(crate) async fn list(client: &kube::Client, each: &mut dyn FnMut(Node)) -> Result<String, ListError> {
    #[rustfmt::skip]
    let paths = [
        "metadata.name", "metadata.uid", "status.conditions.type", "status.conditions.status",
        "status.conditions.message", "status.addresses.address", "status.nodeInfo.kubeletVersion",
        "spec.taints.key", "spec.podCIDRs", "metadata.creationTimestamp",
    ];
    let annotations = json!({ "metadata": { "annotations": { NODE_AUTHORITY: "", NODE_API_ADDRESS: "" } } });
    let fields = Projection::new(&paths, MAX_NODE_BYTES).with_fields_of(&annotations);
    let query = Query::new(NODES, ListParams::default().limit(PAGE_SIZE), fields);

    let mut count = 0;
    let mut add = |object| {
        count += 1;
        if count <= MAX_NODES {
            each(Node::from(&object));
        }
    };
    let version = query.all(client, &mut add).await.map_err(|error| failed("list the Nodes", error))?;

    if count > MAX_NODES {
        return Err(ListError::TooMany);
    }
    Ok(version)
}

impl From<&Projected> for Node {
    fn from(object: &Projected) -> Self {
        let ready = object.items("/status/conditions").iter().find(|it| it["type"] == "Ready");
        let message = ready.and_then(|it| it["message"].as_str()).unwrap_or("no kubelet has reported");
        let has_reports = ready.is_some_and(|it| it["status"] != "Unknown");
        let created_at = OffsetDateTime::parse(object.text("/metadata/creationTimestamp"), &Rfc3339).ok();

        let addresses = object.items("/status/addresses").iter().filter_map(|it| it["address"].as_str());
        let pod_cidrs = object.items("/spec/podCIDRs").iter().filter_map(|it| it.as_str()?.parse().ok());

        Self {
            name: object.text("/metadata/name").to_owned(),
            uid: object.text("/metadata/uid").to_owned(),
            ready: ready.is_some_and(|it| it["status"] == "True"),
            created_at,
            joined_at: if has_reports { created_at } else { None },
            has_guard_taint: object.items("/spec/taints").iter().any(|taint| taint["key"] == GUARD_TAINT),
            message: one_line(message),
            addresses: addresses.map(str::to_owned).collect(),
            kubelet: Release::parse(object.text("/status/nodeInfo/kubeletVersion")).ok(),
            authority: annotation(object, NODE_AUTHORITY, MAX_AUTHORITY_BYTES),
            api_address: annotation(object, NODE_API_ADDRESS, MAX_ADDRESS_BYTES),
            pod_cidrs: pod_cidrs.take(2).collect(),
        }
    }
}

/// Returns the value of an annotation, unless it is longer than `max_bytes`.
fn annotation(object: &Projected, key: &str, max_bytes: usize) -> Option<String> {
    let value = object.value["metadata"]["annotations"][key].as_str()?;
    (value.len() <= max_bytes).then(|| value.to_owned())
}

impl Node {
    /// Returns whether it is normal that the node or its add-ons are not ready yet.
    pub(crate) fn is_new(&self, now: OffsetDateTime) -> bool {
        self.joined_at.is_some_and(|at| (now - at).abs() < JOIN_TIME)
    }

    /// Returns whether the kubelet violates the version skew policy by having a newer minor version.
    pub(crate) fn is_newer_than(&self, control_plane: Release) -> bool {
        self.kubelet.is_some_and(|kubelet| kubelet >= control_plane.next_minor())
    }

    /// Returns whether a kubelet has joined, and its Node does not yet say at which address.
    pub(crate) fn needs_address_annotation(&self) -> bool {
        self.kubelet.is_some() && self.api_address.is_none()
    }

    /// Returns whether a kubelet may still need an older CA than the one with this fingerprint.
    pub(crate) fn needs_older_ca(&self, newest: &str) -> bool {
        self.kubelet.is_some() && self.authority.as_deref() != Some(newest)
    }
}

/// Lists nodes for a status message. Returns an empty string if there are none.
pub(crate) fn names<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> String {
    list_names(nodes.into_iter().map(|node| node.name.as_str()))
}

/// Like [`names`], for nodes of which only the name is known.
pub(crate) fn list_names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.into_iter().collect();
    if names.len() <= MAX_NAMED {
        return names.join(", ");
    }

    let (first, others) = names.split_at(MAX_NAMED);
    format!("{} and {} more", first.join(", "), others.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(version: &str, authority: &str) -> Node {
        let node = json!({
            "metadata": { "name": "a", "annotations": { NODE_AUTHORITY: authority } },
            "status": { "nodeInfo": { "kubeletVersion": version } },
        });
        Node::from(&Projected { value: node, is_complete: true })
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

    #[test]
    fn a_node_is_new_for_five_minutes_unless_its_kubelet_stops_reporting() {
        let is_new = |status: &str, minutes| {
            let value = json!({
                "metadata": {"creationTimestamp": "1970-01-01T00:00:00Z"},
                "status": {"conditions": [{"type": "Ready", "status": status}]},
            });
            let now = OffsetDateTime::UNIX_EPOCH + time::Duration::minutes(minutes);
            Node::from(&Projected { value, is_complete: true }).is_new(now)
        };
        assert!(is_new("False", 4) && is_new("True", 4));
        assert!(!is_new("False", 5) && !is_new("Unknown", 1));
    }
}
