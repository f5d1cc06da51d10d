//! Lists the admission webhooks of the hosted cluster, and matches them against a request.

use kube::Client;
use kube::api::ListParams;
use serde_json::Value;

use super::selector::selects;
use crate::bounded::{Projected, Projection, Query};

/// The most bytes that are kept of one object.
pub(super) const MAX_OBJECT_BYTES: usize = 512 * 1024;
const KINDS: [&str; 2] = ["mutatingwebhookconfiguration", "validatingwebhookconfiguration"];
const FIELDS: [&str; 8] = [
    "metadata.name",
    "webhooks.name",
    "webhooks.clientConfig.service.name",
    "webhooks.rules",
    "webhooks.failurePolicy",
    "webhooks.namespaceSelector",
    "webhooks.objectSelector",
    "webhooks.matchConditions",
];

/// One entry of a webhook configuration.
pub(super) struct Webhook<'a> {
    /// The kind of the configuration, as kubectl takes it.
    pub(super) kind: &'static str,
    /// The name of the configuration.
    pub(super) configuration: &'a str,
    pub(super) entry: &'a Value,
}

/// Passes all webhooks to `each`, the mutating ones first.
pub(super) async fn list(client: &Client, each: &mut dyn FnMut(&Webhook<'_>)) -> kube::Result<()> {
    for kind in KINDS {
        let mut inspect = |object: Projected| {
            let configuration = object.text("/metadata/name");
            let entries = object.items("/webhooks");

            // The last webhook of a truncated object may lack its exemptions.
            let complete = entries.len().saturating_sub(usize::from(!object.is_complete));
            for entry in entries.iter().take(complete) {
                each(&Webhook { kind, configuration, entry });
            }
        };

        let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}s");
        let fields = Projection::new(&FIELDS, MAX_OBJECT_BYTES);
        Query::new(&path, ListParams::default(), fields).all(client, &mut inspect).await?;
    }
    Ok(())
}

/// A request that creates an object.
pub(super) struct Request<'a> {
    pub(super) group: &'static str,
    pub(super) resource: &'static str,
    /// `None` if the resource has no namespace.
    pub(super) namespace_labels: Option<&'a Value>,
    pub(super) labels: Option<&'a Value>,
}

impl Request<'_> {
    /// Returns whether the request fails while `webhook` is down. This follows
    /// `pkg/admission/plugin/webhook/predicates` of k8s.io/apiserver, but ignores the match conditions.
    pub(super) fn depends_on(&self, webhook: &Value) -> bool {
        webhook["failurePolicy"] != "Ignore"
            && items(&webhook["rules"]).iter().any(|rule| self.matches(rule))
            && selects(&webhook["objectSelector"], self.labels)
            && self.namespace_labels.is_none_or(|labels| selects(&webhook["namespaceSelector"], Some(labels)))
    }

    fn matches(&self, rule: &Value) -> bool {
        let (resource, subresource) = split(self.resource);
        let mut resources = items(&rule["resources"]).iter().filter_map(Value::as_str).map(split);
        let scope = if self.namespace_labels.is_some() { "Namespaced" } else { "Cluster" };

        any_covers(&rule["operations"], "CREATE")
            && any_covers(&rule["apiGroups"], self.group)
            && any_covers(&rule["apiVersions"], "v1")
            && rule["scope"].as_str().is_none_or(|it| covers(it, scope))
            && resources
                .any(|(pattern, subpattern)| covers(pattern, resource) && covers(subpattern, subresource))
    }
}

fn covers(pattern: &str, name: &str) -> bool {
    pattern == "*" || pattern == name
}

fn any_covers(patterns: &Value, name: &str) -> bool {
    items(patterns).iter().filter_map(Value::as_str).any(|it| covers(it, name))
}

/// Splits `pods/binding` into the resource and the subresource, which is empty if there is none.
fn split(resource: &str) -> (&str, &str) {
    resource.split_once('/').unwrap_or((resource, ""))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
