//! Decides whether a webhook can block a request that a new konnectivity agent needs. No I/O.

use pki_certificates::identities::KONNECTIVITY_USER;
use serde_json::{Value, json};

use crate::nodes::webhooks::Request;

/// From this minor version on, webhooks get no token reviews
/// (`ExcludeAdmissionWebhookVirtualResources`).
const REVIEWS_EXEMPT_SINCE: u32 = 37;
const MAX_NAME_LENGTH: usize = 253;

/// Returns the requests without which no new agent connects, given the labels of kube-system and
/// of an agent's Pod.
pub(super) fn requests<'a>(namespace: &'a Value, pod: &'a Value, minor: u32) -> Vec<Request<'a>> {
    let core = |resource, labels| Request { group: "", resource, namespace_labels: Some(namespace), labels };
    let mut all =
        vec![core("pods", Some(pod)), core("pods/binding", None), core("serviceaccounts/token", None)];
    if minor < REVIEWS_EXEMPT_SINCE {
        let group = "authentication.k8s.io";
        all.push(Request { group, resource: "tokenreviews", namespace_labels: None, labels: None });
    }
    all
}

/// Returns the command that applies the [`exemption`], or `None` unless both names are DNS names.
/// An operator pastes the command into a shell. Kubernetes validates the names, but a tenant's
/// `APIService` can respond in its place.
pub(super) fn exemption_command(kind: &str, configuration: &str, webhook: &str) -> Option<String> {
    if !is_dns_name(configuration) || !is_dns_name(webhook) {
        return None;
    }
    Some(format!("kubectl patch {kind} {configuration} -p '{}'", exemption(webhook)))
}

fn is_dns_name(name: &str) -> bool {
    name.len() <= MAX_NAME_LENGTH
        && name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-.".contains(&it))
}

/// Returns a strategic merge patch that exempts all [`requests`] from a webhook. It has no spaces,
/// so that the status never breaks it across lines.
fn exemption(webhook: &str) -> Value {
    let expression = format!(
        r#"request.?namespace.orValue("")!="kube-system"&&request.userInfo.username!="{KONNECTIVITY_USER}""#
    );
    let condition = json!({"name": "konnectivity", "expression": expression});
    json!({"webhooks": [{"name": webhook, "matchConditions": [condition]}]})
}

/// Returns whether `request` fails while `webhook` is down. CEL is not evaluated: a match condition
/// counts as an exemption if it mentions kube-system or konnectivity.
pub(super) fn blocks(webhook: &Value, request: &Request<'_>) -> bool {
    let conditions = webhook["matchConditions"].to_string();
    let exempts_namespace = request.namespace_labels.is_some() && conditions.contains("kube-system");
    request.depends_on(webhook) && !exempts_namespace && !conditions.contains("konnectivity")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn webhook(resource: &str) -> Value {
        json!({"rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource]}]})
    }

    fn blocked(webhook: &Value, minor: u32) -> String {
        let (namespace, pod) = (json!({"name": "kube-system"}), json!({"app": "agent"}));
        let all = requests(&namespace, &pod, minor);
        all.iter().filter(|it| blocks(webhook, it)).map(|it| it.resource).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_command_has_only_dns_names() {
        assert!(exemption_command("kind", "policy-1", "check.example.com").is_some());
        for name in ["", "a;id", "a'$(id)'", "a b", "--all", "a".repeat(254).as_str()] {
            assert_eq!(exemption_command("kind", name, "a"), None);
            assert_eq!(exemption_command("kind", "a", name), None);
        }
    }

    #[test]
    fn rules_match_as_in_kubernetes() {
        assert_eq!(blocked(&webhook("*"), 37), "pods");
        assert_eq!(blocked(&webhook("*"), 36), "pods tokenreviews");
        assert_eq!(blocked(&webhook("pods/*"), 37), "pods pods/binding");
        assert_eq!(blocked(&webhook("*/token"), 37), "serviceaccounts/token");

        for (field, value) in [
            ("operations", json!(["UPDATE"])),
            ("apiGroups", json!(["apps"])),
            ("resources", json!(["pods/exec"])),
            ("scope", json!("Cluster")),
        ] {
            let mut other = webhook("pods");
            other["rules"][0][field] = value;
            assert_eq!(blocked(&other, 37), "", "{field}");
        }
    }

    #[test]
    fn an_exemption_covers_only_its_own_requests() {
        let not_system = json!({"key": "name", "operator": "NotIn", "values": ["kube-system"]});
        for (field, value, expected) in [
            ("failurePolicy", json!("Ignore"), ""),
            ("namespaceSelector", json!({"matchExpressions": [not_system]}), "tokenreviews"),
            ("objectSelector", json!({"matchLabels": {"app": "agent"}}), "pods"),
            ("objectSelector", json!({"matchLabels": {"inject": "true"}}), ""),
            ("matchConditions", json!([{"expression": "true"}]), "pods tokenreviews"),
            ("matchConditions", exemption("a")["webhooks"][0]["matchConditions"].clone(), ""),
        ] {
            let mut changed = webhook("*");
            changed[field] = value;
            assert_eq!(blocked(&changed, 36), expected, "{changed}");
        }
    }
}
