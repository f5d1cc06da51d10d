//! Connects to healthy backends, for callers that speak a protocol with them.

use std::net::SocketAddr;
use std::rc::Rc;

use tokio::net::TcpStream;

use crate::proxy::failures::ConnectFailures;
use crate::proxy::forward::{connect_to_any, until_lost};
use crate::proxy::monitor::{Backends, Monitor};
use crate::proxy::routing::DisconnectAfter;

/// Resolves and probes backends like a [`Proxy`](crate::proxy::Proxy), but has no listener.
#[derive(Debug)]
pub struct Balancer {
    monitor: Monitor,
    failures: ConnectFailures,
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
        let monitor = Monitor::start(kind, backends, disconnect_after, report);
        Self { failures: ConnectFailures::new(Rc::clone(&monitor.usage), None), monitor }
    }

    /// Connects to a usable backend that is not in `tried`, and adds each attempt to `tried`.
    /// `sequence` selects the backend, round-robin. Returns `None` if no such backend accepts.
    pub async fn connect(
        &self,
        sequence: usize,
        tried: &mut Vec<SocketAddr>,
    ) -> Option<(SocketAddr, TcpStream)> {
        let usable = self.monitor.routing.borrow().usable.clone();
        connect_to_any(&usable, tried, sequence, &self.failures).await
    }

    /// Returns whether any backend is serving.
    pub fn is_serving(&self) -> bool {
        self.monitor.routing.borrow().serving
    }

    /// Resolves when connections to `backend` must be closed, because it fails while others serve.
    pub async fn until_lost(&self, backend: SocketAddr) {
        until_lost(&mut self.monitor.routing.clone(), backend).await;
    }
}
