//! Reports a fail-closed webhook that new konnectivity agents must pass. The API servers reach a
//! webhook only through an agent, so after the last agent is gone, no new one can start
//! (`docs/design/nodes.md#blocking-webhooks`).

mod matching;

use kube::Client;
use kube::api::ListParams;
use net::health::{Problem, Reason};

use crate::addons::konnectivity::AGENT;
use crate::bounded::{self, Projected, Projection, Query};
use crate::reconcile::desired::{Desired, Resource};

pub(super) const CHECK: &str = "tunnelWebhooks";
const MAX_OBJECT_BYTES: usize = 512 * 1024;
const WEBHOOK_FIELDS: [&str; 7] = [
    "metadata.name",
    "webhooks.name",
    "webhooks.rules",
    "webhooks.failurePolicy",
    "webhooks.namespaceSelector",
    "webhooks.objectSelector",
    "webhooks.matchConditions",
];

/// Returns the problem of the first such webhook, if `objects` include the agents. `minor` is the
/// Kubernetes version.
pub(super) async fn check(client: &Client, objects: &[Desired], minor: u32) -> kube::Result<Option<Problem>> {
    let agents =
        objects.iter().find(|it| it.exists && it.resource == Resource::DaemonSet && it.name == AGENT);
    let Some(agents) = agents else { return Ok(None) };
    let fields = Projection::new(&["metadata.labels", "status.numberReady"], MAX_OBJECT_BYTES);
    let Some(namespace) = bounded::get(client, "/api/v1/namespaces/kube-system", &fields).await? else {
        return Ok(None);
    };
    let pod_labels = &agents.body["spec"]["template"]["metadata"]["labels"];
    let requests = matching::requests(&namespace.value["metadata"]["labels"], pod_labels, minor);
    let Some((cause, command)) = first_webhook(client, &requests).await? else { return Ok(None) };
    let live = bounded::get(client, &agents.path(), &fields).await?;
    let ready = live.and_then(|it| it.value["status"]["numberReady"].as_u64()).unwrap_or(0);
    let (reason, effect) = if ready == 0 {
        (Reason::WebhookBlocksTunnel, "no agent is ready, so no new one can connect")
    } else {
        (Reason::WebhookCanBlockTunnel, "if all agents stop, no new one can connect")
    };
    Ok(Some(Problem::new(
        reason,
        format!("{cause}, and is reachable only through a konnectivity agent; {effect}"),
        format!(
            "exempt kube-system from the webhook, also in its manifest; in the hosted cluster, run `{command}`"
        ),
    )))
}

/// Returns a description of the webhook, and the command that exempts `requests` from it.
async fn first_webhook(
    client: &Client,
    requests: &[matching::Request<'_>],
) -> kube::Result<Option<(String, String)>> {
    let mut first = None;
    for kind in ["mutatingwebhookconfiguration", "validatingwebhookconfiguration"] {
        let mut inspect = |configuration: Projected| {
            let webhooks = configuration.items("/webhooks");
            // The last webhook of a truncated object may lack its exemptions.
            let complete = webhooks.len().saturating_sub(usize::from(!configuration.is_complete));
            let found = webhooks.iter().take(complete).find_map(|webhook| {
                let resource = requests.iter().find(|it| it.is_blocked_by(webhook))?.resource;
                let (owner, name) = (configuration.text("/metadata/name"), webhook["name"].as_str()?);
                Some((
                    format!("webhook {name} fails closed for the agents' {resource}"),
                    matching::exemption_command(kind, owner, name)?,
                ))
            });
            first = first.take().or(found);
        };
        let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}s");
        let fields = Projection::new(&WEBHOOK_FIELDS, MAX_OBJECT_BYTES);
        Query::new(&path, ListParams::default(), fields).all(client, &mut inspect).await?;
    }
    Ok(first)
}
