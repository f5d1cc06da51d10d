//! Everything that cluster-bootstrap does for nodes.
//!
//! None of it affects readiness: a control plane works without nodes, and a tenant's webhook can
//! reject an add-on. The loops report problems instead.

mod addon_health;
mod cluster_api;
mod dns_budget;
mod feature_gates;
mod inventory;
mod kubeadm;
pub(crate) mod manifests;
mod monitor;
mod node;
mod objects;
mod outage_guard;
mod pending;
mod recorder;
mod selector;
mod serving_policy;
mod signing_request;
pub(crate) mod support;
mod tunnel_webhooks;
mod used_settings;
mod webhooks;
mod workloads;

use self::monitor::NodeMonitor;
use self::support::{NodeSupport, Shared};
use crate::checks;

/// Reports the checks that have no result yet. Call this before the process becomes ready, or
/// `pilothouse wait` could return too early.
pub(crate) fn report_pending(support: &NodeSupport) {
    checks::NODE_OBJECTS.pending(&support.registry, "applying the objects for nodes");
    checks::ADDONS.pending(&support.registry, "checking the nodes and add-ons");
    if !support.settings.manifests.is_empty() {
        checks::MANIFESTS.pending(&support.registry, "applying the manifests");
    }
}

/// Runs forever. The future can be dropped at any time.
pub(crate) async fn run(support: &NodeSupport, manifest_files: &manifests::ReadFiles) {
    let shared = Shared::default();
    let loops = async {
        // Leave a starting API server to the objects that the control plane itself needs.
        support.until_api_is_up().await;
        tokio::join!(
            support.maintain_objects(&shared),
            Box::pin(cluster_api::run(support, &shared)),
            Box::pin(manifests::run(support, &shared, manifest_files)),
            Box::pin(workloads::run(support)),
            NodeMonitor::run(support, &shared)
        );
    };

    // The outage guard must not wait for readiness, which needs the API's address for nodes. That
    // address may have just failed.
    let guard = Box::pin(outage_guard::run(support, &shared));
    tokio::join!(
        Box::pin(loops),
        guard,
        support.join.watch(),
        support.tunnel.watch(),
        support.watch_version(&shared)
    );
}
