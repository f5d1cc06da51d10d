//! Finds and probes the API servers for a controller's proxy. [`ApiServerView`] decides which
//! requests a probe sends.

use std::net::SocketAddr;
use std::time::Duration;

use base_names::timings::health::{READ_TIMEOUT, STALL};
use base_status::{StatusDocument, StatusRegistry};
use net::proxy::{BackendState, Backends, LookupError, PROMPT_WITHIN, Resolved, resolve_all};
use net::tls::TlsFiles;
use supervisor_runtime::probes::api_servers::{ApiServer, ApiServerSupervisors, ServingApiServers};
use supervisor_runtime::probes::health::{HealthProbe, HealthResponse};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::controllers::backend::{ApiServerView, Wait};

/// The API servers, as backends of the proxy.
pub(crate) struct ApiServerBackends {
    pub(crate) servers: ServingApiServers,
    pub(crate) supervisors: ApiServerSupervisors,
    pub(crate) files: TlsFiles,
    pub(crate) registry: StatusRegistry,
}

/// The probe of one API server.
pub(crate) struct BackendProbe {
    readyz: HealthProbe,
    view: ApiServerView,
    /// The origin of the times in `view`.
    created: Instant,
}

impl Backends for ApiServerBackends {
    type Backend = ApiServer;
    type Connection = BackendProbe;

    async fn resolve(&self) -> Result<Resolved<ApiServer>, LookupError> {
        let servers = self.servers.list().await.map_err(Box::from)?;
        let address = async |server: &ApiServer| server.address().await.map(|it| vec![it]);
        resolve_all(servers.iter().map(|server| (server.clone(), address(server)))).await
    }

    async fn until_needed(&self) {
        self.registry.until_awake().await;
    }

    fn doubt(&self, probe: &mut BackendProbe) {
        probe.view.connection_failed();
    }

    async fn probe(
        &self,
        address: SocketAddr,
        server: &ApiServer,
        cached: Option<BackendProbe>,
    ) -> (BackendState, Option<BackendProbe>) {
        let mut probe = cached.unwrap_or_else(|| BackendProbe {
            readyz: HealthProbe::as_client(server.clone(), self.files.clone(), READ_TIMEOUT),
            view: ApiServerView::default(),
            created: Instant::now(),
        });

        let readyz = async |wait| poll_readyz(&probe.readyz, address, wait).await;
        let status = Box::pin(self.supervisors.status_even_if_late(server));
        let state = update(&mut probe.view, probe.created.elapsed(), status, readyz).await;
        (state, Some(probe))
    }
}

/// Probes an API server once, and returns its state. `status` asks its supervisor. `readyz`
/// continues the open request, or sends a new one, for at most the given time. Both give `None`
/// without a response.
pub(crate) async fn update(
    view: &mut ApiServerView,
    now: Duration,
    status: impl Future<Output = Option<StatusDocument>>,
    readyz: impl AsyncFnOnce(Duration) -> Option<HealthResponse>,
) -> BackendState {
    if let Some(wait) = view.status_request(now) {
        let document = timeout(duration_of(wait), status).await.ok().flatten();
        view.record_status(document.as_ref(), now);
    }

    if let Some(wait) = view.own_request(now)
        && let Some(response) = readyz(duration_of(wait)).await
    {
        view.record_own(response, now);
    }
    view.state()
}

/// Waits for /readyz for at most `wait`. A timeout counts as unreachable if the port is blocked.
async fn poll_readyz(readyz: &HealthProbe, address: SocketAddr, wait: Duration) -> Option<HealthResponse> {
    let response = readyz.poll(wait).await?;
    if response == HealthResponse::TimedOut && !is_reachable(address).await {
        return Some(HealthResponse::Unreachable("its port does not respond".to_owned()));
    }
    Some(response)
}

fn duration_of(wait: Wait) -> Duration {
    match wait {
        // This stays below `PROMPT_WITHIN`, so that a missing response does not make the probe late.
        Wait::Briefly => PROMPT_WITHIN * 4 / 5,
        Wait::UntilAnswered => STALL,
    }
}

/// Returns whether `address` accepts a TCP connection. After a timeout, that distinguishes a
/// request in a flow control queue from a blocked port, about which the API server's supervisor
/// knows nothing.
async fn is_reachable(address: SocketAddr) -> bool {
    matches!(timeout(PROMPT_WITHIN, TcpStream::connect(address)).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use base_status::{ProbeOutcome, State};
    use http::StatusCode;
    use net::http::{Limits, Request, respond, serve};
    use tokio::net::{TcpListener, TcpSocket};
    use tokio_util::sync::CancellationToken;

    use super::*;

    /// Returns the result after the timeout of a request to an API server whose supervisor is ready.
    async fn probe_silent_server(backlog: u32) -> BackendState {
        net::tls::install_provider();
        let directory = tempfile::tempdir().unwrap();
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (certificate, key) = (directory.path().join("tls.crt"), directory.path().join("tls.key"));
        base_fs::write_private(&certificate, own.cert.pem().as_bytes()).unwrap();
        base_fs::write_private(&key, own.signing_key.serialize_pem().as_bytes()).unwrap();
        let files = TlsFiles { authority: certificate.clone(), certificate, key };

        let registry = StatusRegistry::new("kube-apiserver-0", Component::KubeApiserver, "1");
        registry.enter(State::Running, "ready");
        registry.readiness(ProbeOutcome::Passed);
        let status = serde_json::to_string(&registry.document()).unwrap();
        let answer =
            move |_: Request| std::future::ready(respond(StatusCode::OK, "application/json", status.clone()));
        let health = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ports = vec![health.local_addr().unwrap().port()];
        let supervisor = Box::pin(serve(health, None, Limits::default(), answer, CancellationToken::new()));

        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(backlog).unwrap();
        let address = listener.local_addr().unwrap();
        let server = ApiServer::At(format!("https://{address}"));
        let servers = ServingApiServers::Listed(vec![server.url()]);
        let supervisors = ApiServerSupervisors::new(servers.clone(), ports).unwrap();
        let backends = ApiServerBackends { servers, supervisors, files, registry };

        let probes = Box::pin(async {
            let mut cached = None;
            loop {
                let (state, probe) = backends.probe(address, &server, cached).await;
                cached = probe;
                if state != BackendState::Serving
                    || cached.as_ref().is_some_and(|it| it.view.own_request(Duration::ZERO).is_none())
                {
                    break state;
                }
            }
        });

        tokio::select! {
            state = probes => state,
            () = supervisor => unreachable!(),
        }
    }

    #[tokio::test]
    async fn the_supervisor_does_not_answer_for_a_blocked_port() {
        assert_eq!(probe_silent_server(16).await, BackendState::Serving);
        // The first request fills the backlog, so the kernel drops all later connection attempts.
        std::assert_matches!(probe_silent_server(0).await, BackendState::Unresponsive(_));
    }

    #[tokio::test]
    async fn an_api_server_without_an_address_does_not_hide_the_others() {
        let find = async |urls: &[&str]| {
            let servers = ServingApiServers::Listed(urls.iter().map(ToString::to_string).collect());
            let files = TlsFiles { authority: "a".into(), certificate: "c".into(), key: "k".into() };
            net::tls::install_provider();
            let supervisors = ApiServerSupervisors::new(servers.clone(), Vec::new()).unwrap();
            let registry = StatusRegistry::new("kube-scheduler-0", Component::KubeScheduler, "1");
            ApiServerBackends { servers, supervisors, files, registry }.resolve().await
        };

        // A label of 64 characters fails without a DNS query.
        let gone = format!("https://{}.invalid:6443", "n".repeat(64));
        let there = "https://127.0.0.1:6443";
        let expected = ("127.0.0.1:6443".parse().unwrap(), ApiServer::At(there.into()));
        assert_eq!(find(&[&gone, there]).await.unwrap().replicas, [expected]);
        assert!(find(&[&gone, &gone]).await.unwrap_err().to_string().contains("has no address"));
    }
}
