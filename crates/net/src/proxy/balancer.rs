//! Connects to healthy backends, for callers that speak a protocol with them.

use std::net::SocketAddr;
use std::rc::Rc;

use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::proxy::failures::ConnectFailures;
use crate::proxy::forward::{connect_to_any, until_lost};
use crate::proxy::monitor::{Backends, run_monitor};
use crate::proxy::pool::{DisconnectAfter, Routing};

/// Resolves and probes backends like a [`Proxy`](crate::proxy::Proxy), but has no listener.
#[derive(Debug)]
pub struct Balancer {
    routing: watch::Receiver<Routing>,
    failures: ConnectFailures,
    _monitor: JoinSet<()>,
}

impl Balancer {
    /// Starts probing. The arguments are those of [`Proxy::start`](crate::proxy::Proxy::start). Must be
    /// called in a `LocalSet`.
    pub fn start<B: Backends + 'static>(
        kind: &'static str,
        backends: B,
        disconnect_after: DisconnectAfter,
        report: impl Fn(&str) + 'static,
    ) -> Self {
        let (sender, routing) = watch::channel(Routing::default());
        let reprobe = Rc::new(Notify::new());
        let failures = ConnectFailures::new(Rc::clone(&reprobe), None);
        let mut monitor = JoinSet::new();
        monitor.spawn_local(async move {
            // It has no spares, because its callers keep the connections.
            run_monitor(kind, &backends, disconnect_after, &sender, &reprobe, None, report).await;
        });
        Self { routing, failures, _monitor: monitor }
    }

    /// Connects to a usable backend that is not in `tried`, and adds each attempt to `tried`.
    /// `sequence` selects the backend, round-robin. Returns `None` if no such backend accepts.
    pub async fn connect(
        &self,
        sequence: usize,
        tried: &mut Vec<SocketAddr>,
    ) -> Option<(SocketAddr, TcpStream)> {
        let usable = self.routing.borrow().usable.clone();
        connect_to_any(&usable, tried, sequence, &self.failures).await
    }

    /// Returns whether any backend is serving.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.routing.borrow().serving
    }

    /// Resolves when connections to `backend` must be closed, because it fails while others serve.
    pub async fn until_lost(&self, backend: SocketAddr) {
        until_lost(&mut self.routing.clone(), backend).await;
    }
}
