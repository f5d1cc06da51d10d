//! Finds out whether the disruption budget of CoreDNS would block a drain forever
//! (`docs/design/nodes.md#manifests`).

use kube::Client;
use kube::api::ListParams;
use serde_json::{Value, json};

use super::selector::selects;
use crate::addons::core_dns::{BUDGET, KUBE_DNS};
use crate::bounded::{Projected, Projection, Query};

const PODS: &str = "/api/v1/namespaces/kube-system/pods";
const BUDGETS: &str = "/apis/policy/v1/namespaces/kube-system/poddisruptionbudgets";
const MAX_OBJECT_BYTES: usize = 64 * 1024;

/// Returns true if no node can take a replacement Pod, or if the tenant has a budget for the same
/// Pods. The API server never evicts a Pod that has two budgets.
pub(super) async fn would_block(client: &Client) -> kube::Result<bool> {
    let fields = Projection::new(&["spec.selector", "status.conditions.reason"], MAX_OBJECT_BYTES);
    let mut blocks = false;
    let mut check = |object: Projected| {
        blocks |= object.items("/status/conditions").iter().any(|it| it["reason"] == "Unschedulable")
            || selects_core_dns(&object.value["spec"]["selector"]);
    };

    let without_node = ListParams::default().labels(&format!("k8s-app={KUBE_DNS}")).fields("spec.nodeName=");
    let other_budgets = ListParams::default().fields(&format!("metadata.name!={BUDGET}"));
    for (path, selection) in [(PODS, without_node), (BUDGETS, other_budgets)] {
        Query::new(path, selection, fields.clone()).page(client, &mut check).await?;
    }
    Ok(blocks)
}

fn selects_core_dns(selector: &Value) -> bool {
    !selector.is_null() && selects(selector, Some(&json!({ "k8s-app": KUBE_DNS })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_selector_selects_all_pods_and_a_missing_one_none() {
        let app = |name| json!({"matchLabels": {"k8s-app": name}});
        let found = [json!({}), app(KUBE_DNS), app("other"), Value::Null].map(|it| selects_core_dns(&it));
        assert_eq!(found, [true, true, false, false]);
    }
}
