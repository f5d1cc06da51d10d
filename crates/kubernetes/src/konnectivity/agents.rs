//! Probes the server and counts its agents.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use net::health::HealthClientError;
use supervisor_runtime::probes::body::lines_starting_with;
use tokio::time::Instant;

/// Timeout of a request to the server. The lifecycle allows 1.4 s per poll, and a poll makes up to
/// two requests.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(650);
/// How long the result of a scrape is reused. A scrape costs the server far more than a probe.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(5);
/// The series that counts the connected agents. Every agent is registered for the strategy
/// `default`. Other strategies count addresses.
const METRIC: &str = "konnectivity_network_proxy_server_ready_backends{proxy_strategy=\"default\"} ";

/// The health port of one server.
#[derive(Debug)]
pub(crate) struct AgentCounter {
    client: reqwest::Client,
    address: SocketAddr,
    last: Cell<Option<Scrape>>,
}

/// The agent count in the server's metrics.
#[derive(Debug, Clone, Copy)]
struct Scrape {
    agents: u32,
    /// Whether /readyz succeeded at that time.
    ready: bool,
    at: Instant,
}

impl AgentCounter {
    pub(crate) fn new(address: SocketAddr) -> Result<Self, HealthClientError> {
        let builder = reqwest::Client::builder().tls_certs_only([]).no_proxy().timeout(REQUEST_TIMEOUT);
        Ok(Self {
            client: builder.build().map_err(HealthClientError::Client)?,
            address,
            last: Cell::new(None),
        })
    }

    pub(crate) fn metrics_request(&self) -> reqwest::RequestBuilder {
        self.client.get(format!("http://{}/metrics", self.address))
    }

    /// Returns the number of connected agents. Fails if the server does not respond.
    pub(crate) async fn poll(&self) -> Result<u32, reqwest::Error> {
        // /readyz changes with the first and the last agent, but ignores agents without identifiers.
        let ready = self.get("readyz").await?.is_some();
        let last = self.last.get().filter(|last| last.ready == ready);
        if last.is_none_or(|last| last.at.elapsed() >= SCRAPE_INTERVAL)
            && let Ok(Some(metrics)) = self.get("metrics").await
            && let Some(agents) = agents_in(&metrics)
        {
            self.last.set(Some(Scrape { agents, ready, at: Instant::now() }));
            return Ok(agents);
        }
        Ok(last.map_or(ready.into(), |last| last.agents))
    }

    /// Returns the lines with [`METRIC`] of a successful response.
    async fn get(&self, path: &str) -> Result<Option<String>, reqwest::Error> {
        let response = self.client.get(format!("http://{}/{path}", self.address)).send().await?;
        let succeeded = response.status().is_success();
        Ok(Some(lines_starting_with(response, &[METRIC]).await?).filter(|_| succeeded))
    }
}

fn agents_in(metrics: &str) -> Option<u32> {
    metrics.lines().find_map(|line| line.strip_prefix(METRIC)?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_strategy_is_counted() {
        let other = METRIC.replace("default", "destHost");
        assert_eq!(agents_in(&format!("# HELP x\n{other}6\n{METRIC}3\n")), Some(3));
        assert_eq!(agents_in(&format!("{other}6\n")), None);
    }
}
