//! Opens tunnels through the konnectivity servers that have agents and are not draining.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use base_names::ports;
use base_telemetry::error_chain;
use net::health::{HealthClient, StatusDocument, StatusRegistry};
use net::proxy::{BackendState, Backends, Balancer, DisconnectAfter, LookupError, Resolved, resolve_all};
use net::tls::{CachedClient, TlsError, TlsFiles, client_configuration};
use supervisor_runtime::{ReplicaService, RuntimeError};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::relay::read_head;

/// When the balancer closes the tunnels through a server. A server without agents or a draining
/// server closes its tunnels itself.
const DISCONNECT_AFTER: DisconnectAfter =
    DisconnectAfter { unresponsive: Duration::from_secs(3), not_serving: None, terminating: None };
/// Timeout of a status request. The balancer applies a shorter timeout of its own.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of the TLS handshake with a server. A handshake takes milliseconds, unless the server hangs.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a server has to open a tunnel. This exceeds the 10 s that it gives its agent to dial.
const DIAL_TIMEOUT: Duration = Duration::from_secs(12);
/// How often a tunnel through a draining server checks whether another server is serving.
const REPLACEMENT_INTERVAL: Duration = Duration::from_millis(250);
/// A name in every serving certificate. The front-proxy CA signs for no other server.
const SERVER_NAME: &str = "localhost";

/// No tunnel can be opened. kube-apiserver passes the message on to its client.
#[derive(Debug, thiserror::Error)]
pub(super) enum TunnelError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("no konnectivity server is reachable; run `pilothouse status`")]
    NoServer,
    #[error(
        "no konnectivity agent is connected; check the nodes and the konnectivity-agent Pods in kube-system"
    )]
    NoAgent,
    #[error("a konnectivity agent cannot connect to it ({status})")]
    Destination { status: String },
}

/// The konnectivity servers of a control plane.
pub(super) struct Servers {
    balancer: Balancer,
    draining: Rc<watch::Sender<BTreeSet<SocketAddr>>>,
    identity: TlsFiles,
    connector: RefCell<Option<CachedClient<TlsConnector>>>,
    sequence: Cell<usize>,
}

impl Servers {
    pub(super) fn start(
        supervisors: Vec<ReplicaService>,
        identity: TlsFiles,
        registry: StatusRegistry,
    ) -> Result<Self, RuntimeError> {
        let draining = Rc::default();
        let probes = Probes {
            supervisors,
            health: HealthClient::new(STATUS_TIMEOUT)?,
            draining: Rc::clone(&draining),
            registry: registry.clone(),
        };
        let report = move |line: &str| registry.detail("konnectivityServers", line);
        let balancer = Balancer::start("konnectivity server", probes, DISCONNECT_AFTER, report);
        Ok(Self { balancer, draining, identity, connector: RefCell::default(), sequence: Cell::new(0) })
    }

    /// Returns a tunnel to `target` and the server that carries it. A server that fails or has no
    /// agent is skipped.
    pub(super) async fn open(&self, target: &str) -> Result<(SocketAddr, TlsStream<TcpStream>), TunnelError> {
        let connector = self.connector().await?;
        let sequence = self.sequence.replace(self.sequence.get().wrapping_add(1));
        let (mut tried, mut why) = (Vec::new(), TunnelError::NoServer);
        while let Some((server, stream)) = self.balancer.connect(sequence, &mut tried).await {
            match request(&connector, stream, target).await {
                Ok((status, tunnel)) if status.starts_with("200") => return Ok((server, tunnel)),
                // A server without agents answers 500 in 0.36.0, and 503 in 0.37.2.
                Ok((status, _)) if status.starts_with("500") || status.starts_with("503") => {
                    why = TunnelError::NoAgent;
                }
                // The destination is at fault, so another server would only double the delay.
                Ok((status, _)) => return Err(TunnelError::Destination { status }),
                Err(error) => {
                    tracing::warn!(%server, %error, "cannot open a tunnel through a konnectivity server");
                }
            }
        }
        Err(why)
    }

    /// Resolves when `server` is draining and another server is serving.
    pub(super) async fn until_replaced(&self, server: SocketAddr) {
        let mut draining = self.draining.subscribe();
        loop {
            // `self` owns the sender, so this wait cannot fail.
            drop(draining.wait_for(|draining| draining.contains(&server)).await);
            if self.balancer.is_serving() {
                return;
            }
            sleep(REPLACEMENT_INTERVAL).await;
        }
    }

    /// Resolves when `server` has been unresponsive for a while and another server is serving.
    pub(super) async fn until_lost(&self, server: SocketAddr) {
        self.balancer.until_lost(server).await;
    }

    async fn connector(&self) -> Result<TlsConnector, TlsError> {
        let make = async || {
            let configuration = client_configuration(&self.identity.authority, Some(&self.identity))?;
            Ok(TlsConnector::from(Arc::new(configuration)))
        };
        let cached = CachedClient::or_new(self.connector.take(), &self.identity.paths(), make).await?;
        Ok(self.connector.borrow_mut().insert(cached).client.clone())
    }
}

/// Sends a CONNECT request. Returns the status, such as `200 OK`, and the stream.
async fn request(
    connector: &TlsConnector,
    stream: TcpStream,
    target: &str,
) -> io::Result<(String, TlsStream<TcpStream>)> {
    let name = SERVER_NAME.try_into().map_err(io::Error::other)?;
    let mut tunnel = timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await??;
    tunnel.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes()).await?;
    tunnel.flush().await?;
    let head = timeout(DIAL_TIMEOUT, read_head(&mut tunnel)).await??;
    let status =
        head.lines().next().and_then(|line| line.split_once(' ')).map_or("", |(_version, status)| status);
    Ok((status.to_owned(), tunnel))
}

/// Probes each server through its supervisor, which alone knows about a drain.
struct Probes {
    supervisors: Vec<ReplicaService>,
    health: HealthClient,
    registry: StatusRegistry,
    draining: Rc<watch::Sender<BTreeSet<SocketAddr>>>,
}

impl Backends for Probes {
    /// The name that the address came from.
    type Backend = ReplicaService;
    type Connection = ();

    async fn resolve(&self) -> Result<Resolved<ReplicaService>, LookupError> {
        let tunnel = |supervisor: &SocketAddr| SocketAddr::new(supervisor.ip(), ports::KONNECTIVITY_TUNNEL);
        let servers =
            async |name: &ReplicaService| name.resolve().await.map(|all| all.iter().map(tunnel).collect());
        let resolved = resolve_all(self.supervisors.iter().map(|name| (name.clone(), servers(name)))).await?;
        let is_known = |server: &SocketAddr| resolved.replicas.iter().any(|(known, _)| known == server);
        self.draining.send_if_modified(|draining| {
            draining.retain(is_known);
            false
        });
        Ok(resolved)
    }

    async fn until_needed(&self) {
        self.registry.until_awake().await;
    }

    async fn probe(
        &self,
        server: SocketAddr,
        name: &ReplicaService,
        _: Option<()>,
    ) -> (BackendState, Option<()>) {
        let supervisor = SocketAddr::new(server.ip(), name.port());
        match self.health.status(&format!("http://{supervisor}")).await {
            Ok(document) => {
                let drains = document.signals.draining;
                self.draining
                    .send_if_modified(|all| if drains { all.insert(server) } else { all.remove(&server) });
                (state(&document), None)
            }
            Err(error) => (BackendState::Unresponsive(error_chain(&error)), None),
        }
    }
}

/// Readiness is ignored: a supervisor that was asked to stop is not ready, but its server must serve
/// until another one has taken over.
fn state(document: &StatusDocument) -> BackendState {
    match document.signals.agents {
        // Otherwise an upgrade to another version of the signals would close every tunnel.
        _ if !document.signals.are_known() && document.is_serving() => BackendState::Serving,
        _ if document.signals.draining => BackendState::NotServing("draining".to_owned()),
        None | Some(0) => BackendState::NotServing("no agent is connected".to_owned()),
        Some(_) => BackendState::Serving,
    }
}

#[cfg(test)]
mod tests {
    use net::health::{Signals, State};

    use super::*;

    #[test]
    fn readiness_decides_only_for_an_unknown_version() {
        let registry = StatusRegistry::new("tunnel", base_names::Component::Konnectivity, "0");
        registry.enter(State::Running, "test");
        let serves = |signals: &Signals| {
            [true, false].map(|ready| {
                let document = StatusDocument { ready, signals: signals.clone(), ..registry.document() };
                matches!(state(&document), BackendState::Serving)
            })
        };
        let connected = Signals { agents: Some(1), ..registry.document().signals };
        assert_eq!(serves(&connected), [true, true]);
        assert_eq!(serves(&Signals { draining: true, ..connected }), [false, false]);
        assert_eq!(serves(&registry.document().signals), [false, false]);
        assert_eq!(serves(&Signals::default()), [true, false]);
    }
}
