//! The proxy that a supervisor runs between its child and the child's dependency.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::proxy::forward::serve_with;
use crate::proxy::monitor::{Backends, Monitor};
use crate::proxy::watch_handle::ProxyWatch;

/// A loopback port that forwards to the serving backends. Dropping it closes all connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    monitor: Monitor,
    _forwarding: AbortOnDropHandle<()>,
}

impl Proxy {
    /// Starts a proxy on a free port of 127.0.0.1, with the arguments of [`Monitor::start`]. Fails if no
    /// port can be bound. Must be called in a `LocalSet`.
    pub fn start<B: Backends + 'static>(
        kind: &'static str,
        backends: B,
        report: impl Fn(&str) + 'static,
    ) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let address = listener.local_addr()?;

        let monitor = Monitor::start(kind, backends, report);

        // Dropping the proxy aborts the task, so it needs no other way to stop.
        let never_canceled = CancellationToken::new();
        let forwarding =
            serve_with(listener, monitor.routing.clone(), never_canceled, Rc::clone(&monitor.usage));

        Ok(Self {
            address,
            monitor,
            _forwarding: AbortOnDropHandle::new(tokio::task::spawn_local(forwarding)),
        })
    }

    /// Returns a handle to observe the backends.
    pub fn watch(&self) -> ProxyWatch {
        self.monitor.watch()
    }

    /// Returns the address that the proxy listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

#[cfg(test)]
mod tests;
