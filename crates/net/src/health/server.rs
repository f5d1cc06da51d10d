//! The HTTP server for the health endpoints.
//!
//! It uses plain HTTP without authentication, because the endpoints are read-only and expose no
//! secrets. Every response is built from memory, so a hung child cannot delay it.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::health::StatusRegistry;
use crate::health::routes::route;
use crate::http::{Limits, Request, serve};
use crate::listener::listen;

/// The query that delays a response while the instance is asleep.
pub(crate) const WAIT_QUERY: &str = "wait=awake";
/// The longest such delay.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(12);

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
            let listener = listen(address)?;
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
        // Waiting requests must leave connections for the kubelet's probes.
        let waiting = Rc::new(Semaphore::new(limits.connections / 2));
        let handler = move |request: Request| {
            let (registry, waiting) = (registry.clone(), Rc::clone(&waiting));
            async move {
                if request.query.as_deref() == Some(WAIT_QUERY)
                    && let Ok(_permit) = waiting.try_acquire()
                {
                    let _still_asleep = tokio::time::timeout(MAX_WAIT, registry.until_awake()).await;
                }
                route(&registry, &request)
            }
        };
        serve(self.listener, None, limits, handler, stop).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::{JoinSet, LocalSet, spawn_local};

    use super::*;
    use crate::health::{HealthClient, State};

    #[tokio::test]
    async fn requests_wait_for_a_wake_and_leave_room_for_probes() {
        crate::tls::install_provider();
        let registry = StatusRegistry::new("api", base_names::Component::KubeApiserver, "0");
        registry.enter(State::Asleep, "no clients");
        let server = HealthServer::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let (url, client) = (format!("http://{}", server.address()), HealthClient::new(MAX_WAIT).unwrap());
        let test = async {
            spawn_local(server.serve(registry.clone(), CancellationToken::new()));
            let wait = |_| {
                let (client, url) = (client.clone(), url.clone());
                async move { client.wait_while_asleep(&url).await }
            };
            let mut requests: JoinSet<_> = (0..33).map(wait).collect();
            requests.join_next().await;
            assert!(client.is_alive(&url).await);
            assert!(requests.try_join_next().is_none());
            registry.enter(State::Waiting, "a client");
            requests.join_all().await;
        };
        tokio::time::timeout(MAX_WAIT / 2, LocalSet::new().run_until(test)).await.unwrap();
    }
}
