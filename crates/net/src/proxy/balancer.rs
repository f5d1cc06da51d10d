//! Connects to healthy backends, for callers that speak a protocol with them.

use std::net::SocketAddr;

use tokio::net::TcpStream;

use crate::proxy::forward::{connect_to_any, until_lost};
use crate::proxy::monitor::{Backends, Monitor};

/// Resolves and probes backends like a [`Proxy`](crate::proxy::Proxy), but has no listener.
#[derive(Debug)]
pub struct Balancer {
    monitor: Monitor,
}

impl Balancer {
    /// Starts probing. The arguments are those of [`Proxy::start`](crate::proxy::Proxy::start). Must be
    /// called in a `LocalSet`.
    pub fn start<B: Backends + 'static>(
        kind: &'static str,
        backends: B,
        report: impl Fn(&str) + 'static,
    ) -> Self {
        Self { monitor: Monitor::start(kind, backends, report) }
    }

    /// Connects to a usable backend that is not in `tried`, and adds each attempt to `tried`.
    /// `sequence` selects the backend, round-robin. Returns `None` if no such backend accepts.
    pub async fn connect(
        &self,
        sequence: usize,
        tried: &mut Vec<SocketAddr>,
    ) -> Option<(SocketAddr, TcpStream)> {
        let usable = self.monitor.routing.borrow().usable.clone();
        connect_to_any(&usable, tried, sequence, &self.monitor.usage).await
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
