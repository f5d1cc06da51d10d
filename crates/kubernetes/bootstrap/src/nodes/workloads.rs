//! Checks that a Deployment can get a Pod. The controllers lead and pass their probes even while
//! RBAC or an unavailable webhook stops all of their work (`docs/design/nodes.md#pod-creation`).

mod admission;
mod permissions;

use std::time::Duration;

use base_status::Signals;
use base_telemetry::error_chain;
use base_wait::job::{self, Next, RETRY, ROUTINE};
use kube::Client;
use tokio::time::timeout;

use self::admission::{FailedCall, FailureKind};
use super::support::NodeSupport;
use crate::checks;

/// Longer than the 30 s for which the API server waits for a webhook.
const TIMEOUT: Duration = Duration::from_secs(45);

/// Runs forever. The future can be dropped at any time.
pub(super) async fn run(support: &NodeSupport) {
    job::repeat(async || {
        let Ok(client) = support.watching_client() else { return Next::Tick(ROUTINE) };
        // The checks are independent, because a dead webhook can also block the access reviews.
        let (is_denied, is_blocked) =
            tokio::join!(check_roles(support, &client), check_webhooks(support, &client));

        // A webhook that only restarts passes again within the grace period of 20 s. A lasting fault
        // shows within 2 minutes, even with a webhook's longest timeout.
        Next::Tick(if is_denied || is_blocked { RETRY } else { ROUTINE })
    })
    .await;
}

/// Reports a permission that the controllers lack. Returns whether one was found.
async fn check_roles(support: &NodeSupport, client: &Client) -> bool {
    let Some(denial) = result_of(permissions::first_denial(client)).await else { return false };
    match &denial {
        Some(message) => checks::CONTROLLER_ROLES.report(&support.registry, message),
        None => checks::CONTROLLER_ROLES.clear(&support.registry),
    }
    denial.is_some()
}

/// Reports a webhook that fails for new Pods. Returns whether that is a fault, and not only a
/// notice.
async fn check_webhooks(support: &NodeSupport, client: &Client) -> bool {
    let registry = &support.registry;
    let Some(result) = result_of(admission::probe(client)).await else { return false };
    let Some(FailedCall { message, kind }) = result else {
        checks::POD_WEBHOOKS.clear(registry);
        return false;
    };

    let is_fault = match kind {
        FailureKind::InvalidResponse => false,
        FailureKind::NoPod => has_settled_node(&registry.signals()),
        FailureKind::Unreachable => true,
    };
    if is_fault {
        checks::POD_WEBHOOKS.report(registry, &message);
    } else {
        checks::POD_WEBHOOKS.notice(registry, &message);
    }
    is_fault
}

/// Returns whether a webhook's Pod has had a node to run on. Other checks report the nodes.
fn has_settled_node(signals: &Signals) -> bool {
    signals.nodes.is_some_and(|nodes| nodes.ready > 0 && nodes.total > signals.new_nodes)
}

/// Runs a check with a timeout. Returns `None` if the API itself fails, which other checks report.
async fn result_of<T>(check: impl Future<Output = kube::Result<T>>) -> Option<T> {
    let result = timeout(TIMEOUT, Box::pin(check)).await.ok()?;
    if let Err(error) = &result {
        tracing::debug!(error = error_chain(error), "cannot check whether Pods can be created");
    }
    result.ok()
}
