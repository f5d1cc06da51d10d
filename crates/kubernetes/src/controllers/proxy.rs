//! The API servers as proxy backends, probed with the component's own certificate. The API server's
//! supervisor answers instead for most probes of a healthy API server, and if the hosted cluster's RBAC
//! or flow control blocks a probe.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use net::health::{Reason, State, StatusDocument, StatusRegistry};
use net::proxy::{BackendState, Backends, DisconnectAfter, LookupError, Resolved, resolve_all};
use net::tls::TlsFiles;
use supervisor_runtime::probes::api_servers::{ApiServer, ApiServerSupervisors, ServingApiServers};
use supervisor_runtime::probes::health::{HealthProbe, HealthResponse};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::controllers::api_server::QUEUED_AFTER;
use crate::controllers::delegation::{Delegation, confirms_health};

/// An API server that reports not ready may be draining, and closes its connections itself. An
/// unresponsive one is disconnected well within the leader's renew deadline of 10 s.
pub(crate) const DISCONNECT_AFTER: DisconnectAfter =
    DisconnectAfter { unresponsive: Duration::from_secs(3), not_serving: None, terminating: None };
/// Timeout of a request for `/readyz`. A request outlives the probe that sent it, so that a slow
/// API server's answer still counts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The wait for a response once a backend is in doubt. Its supervisor's answer then arrives before
/// the backend would be disconnected.
const WAIT_IN_DOUBT: Duration = Duration::from_millis(200);
/// With [`WAIT_IN_DOUBT`] and the supervisor's 0.5 s, this fits into the proxy's timeout of 1.5 s.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct ApiServerBackends {
    pub(crate) servers: ServingApiServers,
    pub(crate) supervisors: ApiServerSupervisors,
    pub(crate) files: TlsFiles,
    pub(crate) registry: StatusRegistry,
}

/// The probe of one API server.
pub(crate) struct BackendProbe {
    readyz: HealthProbe,
    /// Whether the previous probe was denied or got no response.
    in_doubt: Cell<bool>,
    /// Whether the previous probe's request is still pending.
    pending: Cell<bool>,
    /// Whether the previous probe found the API server serving.
    serving: Cell<bool>,
    /// Whether the supervisor answered the last request. A firewall can hide it.
    has_supervisor: Cell<bool>,
    delegation: Cell<Delegation>,
    /// The origin of the times in `delegation`.
    created: Instant,
}

impl Backends for ApiServerBackends {
    type Backend = ApiServer;
    type Connection = Rc<BackendProbe>;

    async fn resolve(&self) -> Result<Resolved<ApiServer>, LookupError> {
        let servers = self.servers.list().await.map_err(Box::from)?;
        let address = async |server: &ApiServer| server.address().await.map(|it| vec![it]);
        resolve_all(servers.iter().map(|server| (server.clone(), address(server)))).await
    }

    async fn until_needed(&self) {
        self.registry.until_awake().await;
    }

    fn doubt(&self, probe: &Self::Connection) {
        probe.delegation.update(|it| it.after_doubt(probe.created.elapsed()));
    }

    async fn probe(
        &self,
        address: SocketAddr,
        server: &ApiServer,
        cached: Option<Self::Connection>,
    ) -> (BackendState, Option<Self::Connection>) {
        let probe = cached.unwrap_or_else(|| {
            let readyz = HealthProbe::as_client(server.clone(), self.files.clone(), REQUEST_TIMEOUT);
            Rc::new(BackendProbe {
                readyz,
                in_doubt: Cell::new(false),
                pending: Cell::new(false),
                serving: Cell::new(false),
                has_supervisor: Cell::new(false),
                delegation: Cell::default(),
                created: Instant::now(),
            })
        });
        let (began, now) = (Instant::now(), probe.created.elapsed());
        let ask_supervisor = async || {
            let status = self.supervisors.status(server).await;
            probe.has_supervisor.set(status.is_some());
            status
        };
        if probe.delegation.get().is_allowed(now) {
            if ask_supervisor().await.as_ref().is_some_and(confirms_health) {
                return (BackendState::Serving, Some(probe));
            }
            probe.delegation.update(|it| it.after_doubt(now));
        }
        let was_in_doubt = probe.in_doubt.get();
        let wait = if was_in_doubt { WAIT_IN_DOUBT } else { QUEUED_AFTER };
        // The proxy's timeout also covers the request to the supervisor.
        let response = probe.readyz.poll(wait.saturating_sub(began.elapsed())).await;
        let is_late = probe.pending.replace(response.is_none());
        let response = response.unwrap_or(HealthResponse::TimedOut);
        let is_silent = response == HealthResponse::TimedOut;
        probe.in_doubt.set(is_silent || response.is_denied());
        // After the first silent probe, the supervisor of a frozen API server may not know yet.
        let asks = response.is_denied() || (is_silent && was_in_doubt && is_reachable(address).await);
        // Only the supervisor knows whether the API server's admission policies and storage work.
        let asks = asks
            || (response == HealthResponse::Healthy && (!probe.serving.get() || probe.has_supervisor.get()));
        let supervisor = if asks { ask_supervisor().await } else { None };
        let state = backend_state(&response, is_late, supervisor.as_ref());
        probe.serving.set(state == BackendState::Serving);
        let passed = response == HealthResponse::Healthy && probe.serving.get();
        probe.delegation.update(|it| if passed { it.after_pass(now) } else { it.after_doubt(now) });
        (state, Some(probe))
    }
}

/// Distinguishes a request that waits in a flow control queue from a blocked port, about which the API
/// server's supervisor knows nothing.
async fn is_reachable(address: SocketAddr) -> bool {
    matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}

/// `is_late` means that an earlier probe sent the request. `supervisor` is given if `response` says
/// nothing about the API server's health, or if /readyz has passed.
fn backend_state(
    response: &HealthResponse,
    is_late: bool,
    supervisor: Option<&StatusDocument>,
) -> BackendState {
    let why = response.to_string();
    match (response, supervisor) {
        (HealthResponse::Healthy, Some(supervisor)) if supervisor.signals.awaits_admission => {
            BackendState::NotServing("its admission policies are loading".to_owned())
        }
        // Its watches get no events, so they must be closed.
        (_, Some(supervisor))
            if !supervisor.ready
                && supervisor.problems.iter().any(|it| it.reason == Reason::APIServerStorageFailing) =>
        {
            BackendState::Unresponsive("it cannot read objects from etcd".to_owned())
        }
        (HealthResponse::Healthy, _) => BackendState::Serving,
        (_, Some(supervisor)) if supervisor.is_responsive() => BackendState::Serving,
        // It is neither starting nor draining, so it is slow or has lost etcd.
        (_, Some(supervisor)) if supervisor.state == State::Running => {
            BackendState::Unresponsive(format!("{why}, and its supervisor reports it as slow or unready"))
        }
        // A 401, for example from a wrong clock, says nothing about health. Such a server keeps
        // existing watches open even if it has lost etcd, so it must be disconnected.
        (HealthResponse::TimedOut | HealthResponse::Unreachable(_) | HealthResponse::Other(401), _) => {
            BackendState::Unresponsive(why)
        }
        // The same holds for a server whose etcd checks time out.
        (HealthResponse::Failing(_), _) if is_late => BackendState::Unresponsive(why),
        (HealthResponse::Failing(_) | HealthResponse::Other(_), _) => BackendState::NotServing(why),
    }
}

#[cfg(test)]
mod tests {
    use base_names::Component;
    use http::StatusCode;
    use net::health::{ProbeOutcome, Problem, StatusRegistry};
    use net::http::{Limits, Request, respond, serve};
    use tokio::net::{TcpListener, TcpSocket};
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[test]
    fn a_401_and_a_lost_etcd_disconnect_and_a_drain_does_not() {
        let of = |status, body, is_late| backend_state(&HealthResponse::parse(status, body), is_late, None);
        assert_eq!(of(401, "", false), BackendState::Unresponsive("HTTP 401".to_owned()));
        assert!(matches!(of(500, "[-]etcd failed: reason withheld", true), BackendState::Unresponsive(_)));
        assert!(matches!(of(429, "", false), BackendState::NotServing(_)));
        assert!(matches!(of(500, "[-]shutdown failed: reason withheld", false), BackendState::NotServing(_)));
        assert_eq!(of(200, "ok", true), BackendState::Serving);
    }

    #[test]
    fn a_new_api_server_is_avoided_only_while_it_awaits_admission() {
        let registry = StatusRegistry::new("kube-apiserver-0", Component::KubeApiserver, "1");
        let state = || backend_state(&HealthResponse::Healthy, false, Some(&registry.document()));
        assert_eq!(state(), BackendState::Serving);
        registry.signal(|it| it.awaits_admission = true);
        assert!(matches!(state(), BackendState::NotServing(_)));
    }

    #[test]
    fn failing_storage_disconnects_only_an_api_server_that_has_left_its_service() {
        let registry = StatusRegistry::new("kube-apiserver-0", Component::KubeApiserver, "1");
        let state = || backend_state(&HealthResponse::Healthy, false, Some(&registry.document()));
        registry.enter(State::Running, "ready");
        registry.problem("storage", Some(Problem::new(Reason::APIServerStorageFailing, "", "")));
        registry.readiness(ProbeOutcome::Passed);
        assert_eq!(state(), BackendState::Serving);
        registry.readiness(ProbeOutcome::Failed("storage".to_owned()));
        assert!(matches!(state(), BackendState::Unresponsive(_)));
    }

    #[test]
    fn the_supervisor_answers_for_a_blocked_probe() {
        let registry = StatusRegistry::new("kube-apiserver-0", Component::KubeApiserver, "1");
        let of = |response| backend_state(&response, false, Some(&registry.document()));
        registry.enter(State::Running, "ready");
        registry.readiness(ProbeOutcome::Passed);
        assert_eq!(of(HealthResponse::Other(403)), BackendState::Serving);
        assert_eq!(of(HealthResponse::TimedOut), BackendState::Serving);
        registry.signal(|it| it.slow = true);
        assert!(matches!(of(HealthResponse::Other(403)), BackendState::Unresponsive(_)));
        registry.enter(State::Draining, "stop requested");
        assert!(matches!(of(HealthResponse::Other(403)), BackendState::NotServing(_)));
    }

    /// Returns the second result for an API server that never responds, and whose supervisor is ready.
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
            let (_, cached) = backends.probe(address, &server, None).await;
            backends.probe(address, &server, cached).await.0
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
        assert!(matches!(probe_silent_server(0).await, BackendState::Unresponsive(_)));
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
