//! Reports aggregated APIs that are unavailable. Kubernetes then cannot finish deleting a namespace.

use base_status::StatusRegistry;
use base_wait::job::{self, Next, ROUTINE};
use base_wait::next_tick;
use kube::Client;
use kube::api::ListParams;
use net::tls::{TlsFiles, kubernetes_client};
use tokio::time::timeout;

use crate::bounded::{Projected, Projection, Query};
use crate::checks;

const PATH: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
/// Excludes built-in APIs and custom resources, so that the list is usually empty.
const SELECTOR: &str = "!kube-aggregator.kubernetes.io/automanaged";
const FIELDS: [&str; 3] = ["metadata.name", "status.conditions.type", "status.conditions.status"];
/// Memory for the [`FIELDS`] of one object.
const MAX_SERVICE_BYTES: usize = 8192;

/// Runs forever. The future can be dropped at any time.
pub(crate) async fn run(server: &str, identity: &TlsFiles, registry: &StatusRegistry) {
    next_tick(ROUTINE).await;
    job::repeat(async || {
        // Other checks report a failure of the API itself.
        if let Ok(client) = kubernetes_client(server, None, identity)
            && let Ok(Ok(names)) = timeout(ROUTINE, unavailable(&client)).await
        {
            checks::API_SERVICES.report(registry, &describe(&names));
        }
        Next::Tick(ROUTINE)
    })
    .await;
}

/// Returns the names of the unavailable aggregated APIs. Reads only one page, because a tenant can
/// create any number of these objects.
async fn unavailable(client: &Client) -> kube::Result<Vec<String>> {
    let mut names = Vec::new();
    let mut inspect = |service: Projected| {
        let conditions = service.items("/status/conditions");
        if conditions.iter().any(|it| it["type"] == "Available" && it["status"] == "False") {
            // 253 characters is the length of the longest valid name.
            names.push(format!("{:.253}", service.text("/metadata/name")));
        }
    };

    let mut query =
        Query::new(PATH, ListParams::default().labels(SELECTOR), Projection::new(&FIELDS, MAX_SERVICE_BYTES));
    query.page(client, &mut inspect).await?;
    Ok(names)
}

/// Returns the message of the problem. Without names it is empty, which clears the problem.
fn describe(names: &[String]) -> String {
    let [first, others @ ..] = names else { return String::new() };
    let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
    format!("APIService {first:?}{more} is unavailable, so deleted namespaces stay Terminating")
}
