//! A read-only view of a proxy's backends, for tasks that wait until one is serving.

use std::net::SocketAddr;

use tokio::sync::watch;

use crate::proxy::routing::Routing;

/// While no backend is serving, callers skip this many checks between two real ones. They must
/// still check sometimes, because a backend whose probe is overdue may be serving anyway.
const SKIPPED_CHECKS: u32 = 7;

/// Observes the backends of a [`Proxy`](crate::proxy::Proxy) without keeping the proxy alive.
#[derive(Debug, Clone)]
pub struct ProxyWatch {
    routing: watch::Receiver<Routing>,
    /// The last probe result of each backend, or the reason why no backend is known.
    summary: watch::Receiver<String>,
    /// The number of checks skipped since the last real one.
    skipped: u32,
}

impl ProxyWatch {
    pub(crate) fn new(routing: watch::Receiver<Routing>, summary: watch::Receiver<String>) -> Self {
        // The count starts at its limit, so that the first check is a real one.
        Self { routing, summary, skipped: SKIPPED_CHECKS }
    }

    /// Counts a check through the proxy as skipped, and returns why, if no backend is known or none
    /// is serving. `None` means that the caller should send its request. While backends are known,
    /// every eighth call returns `None` regardless.
    pub fn skip_if_unavailable(&mut self) -> Option<String> {
        let routing = self.routing.borrow_and_update();
        let is_check_due = !routing.usable.is_empty() && self.skipped >= SKIPPED_CHECKS;
        let is_worth_trying = routing.serving || is_check_due;
        drop(routing);

        if is_worth_trying {
            self.skipped = 0;
            return None;
        }

        self.skipped = self.skipped.saturating_add(1);
        Some(self.summary.borrow().clone())
    }

    /// Returns the backends that pass their probes.
    pub fn serving(&self) -> Vec<SocketAddr> {
        let routing = self.routing.borrow();
        if routing.serving { routing.usable.clone() } else { Vec::new() }
    }

    /// Returns the backends whose connections are closed because they fail while others serve.
    pub fn lost(&self) -> Vec<SocketAddr> {
        self.routing.borrow().lost.clone()
    }

    /// Returns whether requests through the proxy may be waiting for a backend.
    pub fn is_stalled(&self) -> bool {
        self.routing.borrow().stalled
    }

    /// Waits until the routing has changed since the last call of [`Self::skip_if_unavailable`].
    /// Never resolves after the proxy is dropped.
    pub async fn changed(&mut self) {
        if self.routing.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
