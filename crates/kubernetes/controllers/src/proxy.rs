//! The API servers as proxy backends, probed with the component's own certificate.

use std::net::SocketAddr;
use std::time::Duration;

use net_proxy::{BackendState, Backends, DisconnectAfter, Resolved, resolve_all};
use net_tls::{CachedClient, TlsFiles};
use supervisor_probes::api_servers::{ApiServer, ServingApiServers};
use supervisor_probes::health::HealthResponse;

use crate::api_server::readiness;

/// An API server that reports not ready may be draining, and closes its connections itself. An
/// unresponsive one is disconnected well within the leader's renew deadline of 10 s.
pub(crate) const DISCONNECT_AFTER: DisconnectAfter =
    DisconnectAfter { unresponsive: Duration::from_secs(3), not_serving: None, terminating: None };
/// The proxy applies a shorter timeout of its own.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct ApiServerBackends {
    pub(crate) servers: ServingApiServers,
    pub(crate) files: TlsFiles,
}

impl Backends for ApiServerBackends {
    type Backend = ApiServer;
    /// Recreated when the certificate changes, because an API server checks expiry on every
    /// request.
    type Connection = CachedClient<reqwest::Client>;

    async fn resolve(&self) -> Result<Resolved<ApiServer>, String> {
        let servers = self.servers.list().await.map_err(|error| base_telemetry::error_chain(&error))?;
        let address = async |server: &ApiServer| Ok(vec![server.address().await?]);
        resolve_all(servers.iter().map(|server| (server.clone(), address(server)))).await
    }

    async fn probe(
        &self,
        _: SocketAddr,
        server: &ApiServer,
        cached: Option<Self::Connection>,
    ) -> (BackendState, Option<Self::Connection>) {
        let make = async || server.client(&self.files, REQUEST_TIMEOUT);
        let cached = match CachedClient::or_new(cached, &self.files.paths(), make).await {
            Ok(cached) => cached,
            Err(error) => return (BackendState::Unresponsive(base_telemetry::error_chain(&error)), None),
        };
        match backend_state(&readiness(&cached.client, &server.url()).await) {
            state @ BackendState::Unresponsive(_) => (state, None),
            response => (response, Some(cached)),
        }
    }
}

fn backend_state(response: &HealthResponse) -> BackendState {
    match response {
        HealthResponse::Healthy => BackendState::Serving,
        // A 401, for example from a wrong clock, says nothing about health. Such a server keeps
        // existing watches open even if it has lost etcd, so it must be disconnected.
        HealthResponse::Unreachable(_) | HealthResponse::Other(401) => {
            BackendState::Unresponsive(response.to_string())
        }
        HealthResponse::Failing(_) | HealthResponse::Other(_) => {
            BackendState::NotServing(response.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_401_disconnects_and_a_drain_does_not() {
        let of = |status, body| backend_state(&HealthResponse::parse(status, body));
        assert_eq!(of(401, ""), BackendState::Unresponsive("HTTP 401".to_owned()));
        assert!(matches!(of(429, ""), BackendState::NotServing(_)));
        assert!(matches!(of(500, "[-]shutdown failed: reason withheld"), BackendState::NotServing(_)));
    }

    #[tokio::test]
    async fn an_api_server_without_an_address_does_not_hide_the_others() {
        let find = async |urls: &[&str]| {
            let servers = ServingApiServers::Listed(urls.iter().map(ToString::to_string).collect());
            let files = TlsFiles { authority: "a".into(), certificate: "c".into(), key: "k".into() };
            ApiServerBackends { servers, files }.resolve().await
        };
        // A label of 64 characters fails without a DNS query.
        let gone = format!("https://{}.invalid:6443", "n".repeat(64));
        let there = "https://127.0.0.1:6443";
        let expected = ("127.0.0.1:6443".parse().unwrap(), ApiServer::At(there.into()));
        assert_eq!(find(&[&gone, there]).await.unwrap().replicas, [expected]);
        assert!(find(&[&gone, &gone]).await.unwrap_err().contains("has no address"));
    }
}
