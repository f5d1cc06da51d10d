//! Finds an unavailable webhook that a Deployment's objects must pass, with dry runs in the
//! namespace `default`.

use std::collections::BTreeSet;

use http::Method;
use kube::{Client, Error};
use serde_json::{Value, json};

use crate::bounded::{self, Projection, api_path, one_line};
use crate::nodes::webhooks::{self, MAX_OBJECT_BYTES, Request, Webhook};

const NAME: &str = "pilothouse-dry-run";
/// How the API server begins the error for a webhook that it cannot call. The webhook's name follows. A
/// webhook's own rejection begins with "admission webhook", whatever its text.
const FAILED_CALL: &str = "Internal error occurred: failed calling webhook \"";
/// How that error goes on if the webhook has sent no response. The URL and the cause follow, as in Go's
/// `url.Error`.
const NO_RESPONSE: &str = "failed to call webhook: Post \"";

/// An object that a controller creates for a Deployment.
struct Step {
    group: &'static str,
    resource: &'static str,
    object: fn() -> Value,
}

const STEPS: [Step; 2] = [
    Step { group: "apps", resource: "replicasets", object: replica_set },
    Step { group: "", resource: "pods", object: pod },
];

/// A webhook that the API server cannot call. A rejection by a webhook, a policy or a quota is the
/// tenant's choice, and is no such failure.
#[derive(Debug)]
pub(super) struct FailedCall {
    /// Names the webhook and the cause.
    pub(super) message: String,
    pub(super) kind: FailureKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// The webhook has sent an invalid response. It may do so only for the object of the dry run.
    InvalidResponse,
    /// The webhook's Service exists, and no Pod responds behind it.
    NoPod,
    /// Its URL does not respond, or its Service does not exist.
    Unreachable,
}

/// Returns the first webhook that the API server cannot call. Sends a dry run only if a fail-closed
/// webhook selects it, because audit logs and policy engines see it.
pub(super) async fn probe(client: &Client) -> kube::Result<Option<FailedCall>> {
    for step in steps_with_webhooks(client).await? {
        let object = (step.object)();
        let version = object["apiVersion"].as_str().unwrap_or_default();
        let path = format!("{}/namespaces/default/{}?dryRun=All", api_path(version), step.resource);
        let request = bounded::request(Method::POST, &path, "application/json", object.to_string())?;

        match bounded::write(client, request).await {
            Err(Error::Api(status)) => {
                if let Some(error) = status.message.strip_prefix(FAILED_CALL) {
                    return classify(client, step, error).await.map(Some);
                }
            }
            other => other?,
        }
    }
    Ok(None)
}

/// Returns the steps that a fail-closed webhook selects. Without the namespace `default`, no dry
/// run is possible, so there are none.
async fn steps_with_webhooks(client: &Client) -> kube::Result<Vec<&'static Step>> {
    let fields = Projection::new(&["metadata.labels"], MAX_OBJECT_BYTES);
    let Some(namespace) = bounded::get(client, "/api/v1/namespaces/default", &fields).await? else {
        return Ok(Vec::new());
    };
    let namespace_labels = Some(&namespace.value["metadata"]["labels"]);

    let mut selected = BTreeSet::new();
    let mut inspect = |webhook: &Webhook<'_>| {
        for &Step { group, resource, .. } in &STEPS {
            let request = Request { group, resource, namespace_labels, labels: None };
            if request.depends_on(webhook.entry) {
                selected.insert(resource);
            }
        }
    };
    webhooks::list(client, &mut inspect).await?;

    Ok(STEPS.iter().filter(|step| selected.contains(step.resource)).collect())
}

/// Classifies a failed call. `error` is the API server's message after [`FAILED_CALL`].
async fn classify(client: &Client, step: &Step, error: &str) -> kube::Result<FailedCall> {
    let resource = step.resource;
    let (webhook, details) = error.split_once("\": ").unwrap_or((error, ""));
    let Some((_url, cause)) = details.strip_prefix(NO_RESPONSE).and_then(|it| it.split_once("\": ")) else {
        let message = one_line(&format!("webhook {webhook} fails for a dry run of {resource}: {details}"));
        return Ok(FailedCall { message, kind: FailureKind::InvalidResponse });
    };

    let message =
        one_line(&format!("webhook {webhook} blocks new {resource}, because it does not respond: {cause}"));
    let is_service_missing = cause.ends_with("not found");
    let has_service = !is_service_missing && is_called_through_service(client, webhook).await?;
    Ok(FailedCall { message, kind: if has_service { FailureKind::NoPod } else { FailureKind::Unreachable } })
}

/// Returns whether the webhook `name` is called through a Service, and not at a URL.
async fn is_called_through_service(client: &Client, name: &str) -> kube::Result<bool> {
    let mut is_found = false;
    let mut inspect = |Webhook { entry, .. }: &Webhook<'_>| {
        is_found |= entry["name"] == name && entry["clientConfig"]["service"].is_object();
    };
    webhooks::list(client, &mut inspect).await?;
    Ok(is_found)
}

fn replica_set() -> Value {
    let labels = json!({ "app": NAME });
    let template = json!({ "metadata": { "labels": labels }, "spec": pod()["spec"] });
    json!({
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": { "name": NAME },
        "spec": { "selector": { "matchLabels": labels }, "template": template },
    })
}

/// Returns a Pod that meets the restricted Pod Security Standard, which is checked before the
/// validating webhooks. Its registry cannot exist, so a webhook that verifies images sends no
/// request to one.
fn pod() -> Value {
    let security = json!({
        "allowPrivilegeEscalation": false,
        "capabilities": { "drop": ["ALL"] },
        "readOnlyRootFilesystem": true,
        "runAsNonRoot": true,
        "seccompProfile": { "type": "RuntimeDefault" },
    });
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": NAME },
        "spec": {
            "automountServiceAccountToken": false,
            "containers": [
                { "name": "none", "image": "dry-run.invalid/none:0", "securityContext": security },
            ],
        },
    })
}
