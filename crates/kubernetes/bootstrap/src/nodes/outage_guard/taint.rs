//! The taint that steers new Pods away from guarded Nodes.
//!
//! Its effect is `PreferNoSchedule`. With `NoSchedule`, new Pods would preempt running ones, and a
//! taint that is left behind, as after a rollback, would make a healthy Node unusable.

use kube::Client;
use serde_json::json;

use crate::bounded::{self, Projection, RequestError, failed};
use crate::nodes::node::{GUARD_TAINT, NODES};

/// Memory for the taints of one Node. It holds about 50.
const MAX_TAINT_BYTES: usize = 64 * 1024;

/// Adds or removes the taint. Returns false if the Node has changed meanwhile, so that the caller
/// must try again. A Node that is missing or left alone counts as done.
pub(super) async fn set(client: &Client, name: &str, is_tainted: bool) -> Result<bool, RequestError> {
    let path = format!("{NODES}/{name}");
    let describe = |error| failed(&format!("change the taints of Node {name}"), error);
    let fields = Projection::new(&["metadata.resourceVersion", "spec.taints"], MAX_TAINT_BYTES);

    // The patch replaces the whole list, so a Node with too many taints is left alone.
    let node = bounded::get(client, &path, &fields).await.map_err(describe)?;
    let Some(node) = node.filter(|node| node.is_complete) else { return Ok(true) };

    let mut taints = node.items("/spec/taints").to_vec();
    taints.retain(|taint| taint["key"] != GUARD_TAINT);
    if is_tainted {
        taints.push(json!({"key": GUARD_TAINT, "effect": "PreferNoSchedule"}));
    }

    let change = json!({
        "metadata": {"resourceVersion": node.text("/metadata/resourceVersion")},
        "spec": {"taints": taints},
    });
    bounded::patch(client, &path, &change).await.map_err(describe)
}
