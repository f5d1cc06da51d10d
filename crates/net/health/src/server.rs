//! The HTTP server for the health endpoints.
//!
//! It uses plain HTTP without authentication, because the endpoints are read-only and expose no
//! secrets. Every response is built from memory, so a hung child cannot delay it.

use std::future::ready;
use std::net::SocketAddr;

use net_http::{Limits, serve};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::StatusRegistry;
use crate::routes::route;

/// A health server that is bound to its address but not serving yet.
#[derive(Debug)]
pub struct HealthServer {
    listener: TcpListener,
    address: SocketAddr,
}

/// The health server cannot bind its address.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot serve health endpoints on {address}; set instance.ports.health to a free port, or correct listenAddress"
)]
pub struct BindError {
    /// The requested address.
    pub address: SocketAddr,
    /// The operating system's error.
    #[source]
    pub source: std::io::Error,
}

impl HealthServer {
    /// Binds `address`.
    pub async fn bind(address: SocketAddr) -> Result<Self, BindError> {
        let bound = async {
            let listener = TcpListener::bind(address).await?;
            let address = listener.local_addr()?;
            Ok(Self { listener, address })
        };
        bound.await.map_err(|source| BindError { address, source })
    }

    /// Returns the bound address, with the assigned port if port 0 was requested.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves requests until `stop` is canceled.
    pub async fn serve(self, registry: StatusRegistry, stop: CancellationToken) {
        let limits = Limits { body_bytes: 1024, ..Limits::default() };
        let handler = move |request| ready(route(&registry, &request));
        serve(self.listener, None, limits, handler, stop).await;
    }
}
