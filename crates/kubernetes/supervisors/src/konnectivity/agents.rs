//! Probes the server and counts its agents.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use net::health::HealthClientError;
use supervisor_runtime::probes::body::lines_starting_with;
use supervisor_runtime::probes::health::{HealthProbe, HealthResponse};
use tokio::time::Instant;

/// Time a poll waits for one response. The lifecycle allows 1.4 s per poll, and a poll makes up to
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
    readiness: HealthProbe,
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
    /// Creates the counter for the health port at `address`. The probe requires a trust bundle, but
    /// the port has no TLS, so any `bundle` works.
    pub(crate) fn new(address: SocketAddr, bundle: PathBuf) -> Result<Self, HealthClientError> {
        let builder = reqwest::Client::builder().tls_certs_only([]).no_proxy().timeout(REQUEST_TIMEOUT);
        Ok(Self {
            readiness: HealthProbe::new(format!("http://{address}/readyz"), bundle),
            client: builder.build().map_err(HealthClientError::Client)?,
            address,
            last: Cell::new(None),
        })
    }

    pub(crate) fn metrics_request(&self) -> reqwest::RequestBuilder {
        self.client.get(format!("http://{}/metrics", self.address))
    }

    /// Returns the number of connected agents. Fails if the server does not respond.
    pub(crate) async fn poll(&self) -> Result<u32, HealthResponse> {
        // /readyz changes with the first and the last agent, but ignores agents without identifiers.
        let ready = match self.readiness.poll(REQUEST_TIMEOUT).await.unwrap_or(HealthResponse::TimedOut) {
            failure @ (HealthResponse::TimedOut | HealthResponse::Unreachable(_)) => return Err(failure),
            // Any other response shows that the server is alive. It fails /readyz without agents,
            // and while the API server denies it the review of the agents' tokens.
            response => response == HealthResponse::Healthy,
        };

        // A change of /readyz makes the last count outdated. Until a scrape succeeds, a ready
        // server counts as having one agent.
        let last = self.last.get().filter(|last| last.ready == ready);
        let mut agents = last.map_or(u32::from(ready), |last| last.agents);

        // A failed scrape keeps the count, and is stored too, so that it is not repeated at once.
        if last.is_none_or(|last| last.at.elapsed() >= SCRAPE_INTERVAL) {
            agents = self.scrape().await.unwrap_or(agents);
            self.last.set(Some(Scrape { agents, ready, at: Instant::now() }));
        }
        Ok(agents)
    }

    /// Forgets the previous child.
    pub(crate) fn reset(&self) {
        self.readiness.reset();
        self.last.take();
    }

    /// Reads the number of agents from the metrics. Returns `None` if the request fails or the
    /// series is missing.
    async fn scrape(&self) -> Option<u32> {
        let response = self.metrics_request().send().await.ok()?;
        agents_in(&lines_starting_with(response, &[METRIC]).await.ok()?)
    }
}

fn agents_in(metrics: &str) -> Option<u32> {
    metrics.lines().find_map(|line| line.strip_prefix(METRIC)?.parse().ok())
}

#[cfg(test)]
mod tests {
    use http::StatusCode;
    use net::http::{Limits, Request, respond, serve};
    use tokio::net::TcpListener;
    use tokio::task::{LocalSet, spawn_local};
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test]
    async fn a_server_that_admits_no_agent_is_alive() {
        net::tls::install_provider();
        let directory = tempfile::tempdir().unwrap();
        let bundle = directory.path().join("ca.crt");
        let authority = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        base_fs::write_private(&bundle, authority.cert.pem().as_bytes()).unwrap();

        for code in [StatusCode::SERVICE_UNAVAILABLE, StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let counter = AgentCounter::new(listener.local_addr().unwrap(), bundle.clone()).unwrap();
            let answer = move |_: Request| std::future::ready(respond(code, "text/plain", ""));

            let first_response = async {
                spawn_local(serve(listener, None, Limits::default(), answer, CancellationToken::new()));
                loop {
                    match counter.poll().await {
                        Err(HealthResponse::TimedOut) => {}
                        result => break result,
                    }
                }
            };

            assert_eq!(LocalSet::new().run_until(first_response).await, Ok(0), "{code}");
        }
    }

    #[test]
    fn only_the_default_strategy_is_counted() {
        let other = METRIC.replace("default", "destHost");
        assert_eq!(agents_in(&format!("# HELP x\n{other}6\n{METRIC}3\n")), Some(3));
        assert_eq!(agents_in(&format!("{other}6\n")), None);
    }
}
