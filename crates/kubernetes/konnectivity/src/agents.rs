//! Probes the server and counts its agents.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use net_health::HealthClientError;
use supervisor_probes::health::describe_request_error;
use tokio::time::Instant;

/// The lifecycle allows 1.4 s per poll, and a poll makes up to two requests.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(650);
/// A scrape costs the server far more than a probe, and the probe already shows the first agent.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(5);
/// Every agent is registered for the strategy `default`. Other strategies count addresses.
const METRIC: &str = "konnectivity_network_proxy_server_ready_backends{proxy_strategy=\"default\"} ";

/// The health port of one server.
#[derive(Debug)]
pub(crate) struct AgentCounter {
    client: reqwest::Client,
    address: SocketAddr,
    /// The last count above zero, and when it was scraped.
    scraped: Cell<Option<(u32, Instant)>>,
}

impl AgentCounter {
    pub(crate) fn new(address: SocketAddr) -> Result<Self, HealthClientError> {
        let builder = reqwest::Client::builder().tls_certs_only([]).no_proxy().timeout(REQUEST_TIMEOUT);
        Ok(Self {
            client: builder.build().map_err(HealthClientError::Client)?,
            address,
            scraped: Cell::new(None),
        })
    }

    /// Returns the number of connected agents, or why the server does not respond.
    pub(crate) async fn poll(&self) -> Result<u32, String> {
        // The server's /readyz fails while it has no agent.
        let readyz = self.get("readyz").await.map_err(|error| describe_request_error(&error))?;
        if readyz.is_none() {
            self.scraped.set(None);
            return Ok(0);
        }
        if self.scraped.get().is_none_or(|(_, at)| at.elapsed() >= SCRAPE_INTERVAL)
            && let Ok(Some(metrics)) = self.get("metrics").await
        {
            self.scraped.set(Some((agents_in(&metrics).unwrap_or(1).max(1), Instant::now())));
        }
        Ok(self.scraped.get().map_or(1, |(agents, _)| agents))
    }

    /// Returns the body of a successful response.
    async fn get(&self, path: &str) -> Result<Option<String>, reqwest::Error> {
        let response = self.client.get(format!("http://{}/{path}", self.address)).send().await?;
        let succeeded = response.status().is_success();
        Ok(Some(response.text().await?).filter(|_| succeeded))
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
