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

    let mut has_unschedulable_pod = false;
    let mut check_pod = |pod: Projected| {
        has_unschedulable_pod |=
            pod.items("/status/conditions").iter().any(|it| it["reason"] == "Unschedulable");
    };
    let without_node = ListParams::default().labels(&format!("k8s-app={KUBE_DNS}")).fields("spec.nodeName=");
    Query::new(PODS, without_node, fields.clone()).page(client, &mut check_pod).await?;

    let mut has_second_budget = false;
    let mut check_budget = |budget: Projected| {
        has_second_budget |= selects_core_dns(&budget.value["spec"]["selector"]);
    };
    let other_budgets = ListParams::default().fields(&format!("metadata.name!={BUDGET}"));
    Query::new(BUDGETS, other_budgets, fields).page(client, &mut check_budget).await?;

    Ok(has_unschedulable_pod || has_second_budget)
}

/// Returns whether a budget with this selector covers CoreDNS. Without a selector, it covers no Pod.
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
