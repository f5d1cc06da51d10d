//! Opens tunnels through the konnectivity servers that have agents and are not draining.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use base_names::ports;
use base_names::timings::health::READ_TIMEOUT;
use base_status::{SLOW_INTERVAL, StatusDocument, StatusRegistry};
use base_telemetry::error_chain;
use net::health::HealthClient;
use net::proxy::{BackendState, Backends, Balancer, LookupError, Resolved, resolve_all};
use net::tls::{CachedClient, TlsError, TlsFiles, client_configuration};
use supervisor_runtime::{ReplicaService, RuntimeError};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::dial::{self, TunnelError};

/// The most attempts that run in addition to one for each dial. Each uses a file descriptor.
const MAX_PARALLEL_ATTEMPTS: usize = 128;
/// How long a server has for the TLS handshake, and then to open a tunnel. This exceeds the 10 s that
/// it gives its agent to dial.
const DIAL_TIMEOUT: Duration = Duration::from_secs(12);
/// How often a tunnel through a draining server checks whether another server is serving.
const REPLACEMENT_INTERVAL: Duration = Duration::from_millis(250);
/// How long the servers are probed at the full rate after a start, a dial, a drain or a failed probe.
const ACTIVE_FOR: Duration = Duration::from_secs(30);
/// A name in every serving certificate. The front-proxy CA signs for no other server.
const SERVER_NAME: &str = "localhost";

/// The konnectivity servers of a control plane.
pub(super) struct Servers {
    balancer: Balancer,
    draining: Rc<watch::Sender<BTreeSet<SocketAddr>>>,
    last_activity: watch::Sender<Instant>,
    identity: TlsFiles,
    connector: RefCell<Option<CachedClient<TlsConnector>>>,
    /// Counts the dials, so that the balancer spreads them over the servers.
    sequence: Cell<usize>,
    /// The permits for [`MAX_PARALLEL_ATTEMPTS`].
    parallel: Semaphore,
}

impl Servers {
    pub(super) fn start(
        supervisors: Vec<ReplicaService>,
        identity: TlsFiles,
        registry: StatusRegistry,
    ) -> Result<Self, RuntimeError> {
        let draining = Rc::default();
        let last_activity = watch::Sender::new(Instant::now());
        let probes = Probes {
            supervisors,
            health: HealthClient::new(READ_TIMEOUT)?,
            draining: Rc::clone(&draining),
            last_activity: last_activity.clone(),
            registry: registry.clone(),
        };

        let report = move |line: &str| registry.detail("konnectivityServers", line);
        let balancer = Balancer::start("konnectivity server", probes, report);

        Ok(Self {
            balancer,
            draining,
            last_activity,
            identity,
            connector: RefCell::default(),
            sequence: Cell::new(0),
            parallel: Semaphore::new(MAX_PARALLEL_ATTEMPTS),
        })
    }

    /// Returns a tunnel to `target` and the server that carries it.
    pub(super) async fn open(&self, target: &str) -> Result<(SocketAddr, TlsStream<TcpStream>), TunnelError> {
        self.last_activity.send_replace(Instant::now());
        let connector = self.connector().await?;
        let sequence = self.sequence.replace(self.sequence.get().wrapping_add(1));
        let attempt = |number: usize| self.attempt(&connector, sequence.wrapping_add(number), target);
        dial::repeat(&self.parallel, attempt).await
    }

    /// Lets one agent dial `target`. A server that fails or has no agent is skipped.
    async fn attempt(
        &self,
        connector: &TlsConnector,
        sequence: usize,
        target: &str,
    ) -> Result<(SocketAddr, TlsStream<TcpStream>), TunnelError> {
        let mut tried = Vec::new();
        let mut why = TunnelError::NoServer;
        while let Some((server, stream)) = self.balancer.connect(sequence, &mut tried).await {
            match request(connector, stream, target).await {
                Ok(Err(TunnelError::NoAgent)) => why = TunnelError::NoAgent,
                Ok(answer) => return answer.map(|tunnel| (server, tunnel)),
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

    /// Returns the TLS connector, which is cached until the certificate files change.
    async fn connector(&self) -> Result<TlsConnector, TlsError> {
        let make = async || {
            let configuration = client_configuration(&self.identity.authority, Some(&self.identity))?;
            Ok(TlsConnector::from(Arc::new(configuration)))
        };
        let cached = CachedClient::or_new(self.connector.take(), &self.identity.paths(), make).await?;
        Ok(self.connector.borrow_mut().insert(cached).client.clone())
    }
}

/// Runs [`dial::request`] over TLS.
async fn request(
    connector: &TlsConnector,
    stream: TcpStream,
    target: &str,
) -> io::Result<Result<TlsStream<TcpStream>, TunnelError>> {
    let name = SERVER_NAME.try_into().map_err(io::Error::other)?;
    let tunnel = timeout(DIAL_TIMEOUT, connector.connect(name, stream)).await??;
    timeout(DIAL_TIMEOUT, dial::request(tunnel, target)).await?
}

/// Probes each server through its supervisor, which alone knows about a drain.
struct Probes {
    supervisors: Vec<ReplicaService>,
    health: HealthClient,
    registry: StatusRegistry,
    /// Each open tunnel subscribes to this.
    draining: Rc<watch::Sender<BTreeSet<SocketAddr>>>,
    last_activity: watch::Sender<Instant>,
}

impl Backends for Probes {
    /// The name that the address came from.
    type Backend = ReplicaService;
    type Connection = ();

    const USES_ALL: bool = true;

    async fn resolve(&self) -> Result<Resolved<ReplicaService>, LookupError> {
        let tunnel = |supervisor: &SocketAddr| SocketAddr::new(supervisor.ip(), ports::KONNECTIVITY_TUNNEL);
        let servers =
            async |name: &ReplicaService| name.resolve().await.map(|all| all.iter().map(tunnel).collect());
        let resolved = resolve_all(self.supervisors.iter().map(|name| (name.clone(), servers(name)))).await?;

        let is_known = |server: &SocketAddr| resolved.replicas.iter().any(|(known, _)| known == server);
        // Forgets servers that are gone. No tunnel waits for that, so `false` wakes none.
        self.draining.send_if_modified(|draining| {
            draining.retain(is_known);
            false
        });
        Ok(resolved)
    }

    async fn until_needed(&self) {
        self.registry.until_awake().await;
        let mut activity = self.last_activity.subscribe();
        // Without tunnels, nothing can fail over, so slow probes are enough.
        let has_tunnels = self.draining.receiver_count() > 0;
        if !has_tunnels && activity.borrow().elapsed() >= ACTIVE_FOR {
            tokio::select! {
                () = base_wait::next_tick(SLOW_INTERVAL) => {}
                _ = activity.changed() => {}
            }
        }
    }

    async fn probe(
        &self,
        server: SocketAddr,
        name: &ReplicaService,
        _: Option<()>,
    ) -> (BackendState, Option<()>) {
        let supervisor = SocketAddr::new(server.ip(), name.port());
        let status = self.health.summary(&format!("http://{supervisor}")).await;
        let is_settled = status.as_ref().is_ok_and(|it| it.is_serving() && !it.signals.draining);
        if !is_settled {
            self.last_activity.send_replace(Instant::now());
        }

        match status {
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

/// Returns whether a server may get new tunnels.
///
/// Readiness is ignored: a supervisor that was asked to stop is not ready, but its server must serve
/// until another one has taken over.
fn state(document: &StatusDocument) -> BackendState {
    // A supervisor with an unknown version of the signals is trusted. Otherwise an upgrade would
    // close every tunnel.
    if !document.signals.are_known() && document.is_serving() {
        return BackendState::Serving;
    }
    if document.signals.draining {
        return BackendState::NotServing("draining".to_owned());
    }

    match document.signals.agents {
        None | Some(0) => BackendState::NotServing("no agent is connected".to_owned()),
        Some(_) => BackendState::Serving,
    }
}

#[cfg(test)]
mod tests {
    use base_status::{Signals, State};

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
