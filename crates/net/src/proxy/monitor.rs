//! The [`Proxy`], and the task that resolves and probes its backends.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use base_wait::next_tick;
use futures_util::StreamExt as _;
use futures_util::future::{Fuse, FusedFuture as _, FutureExt as _, LocalBoxFuture, OptionFuture};
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::proxy::addresses::{LookupError, Resolved};
use crate::proxy::failures::ConnectFailures;
use crate::proxy::forward::serve_with;
use crate::proxy::pace::Pace;
use crate::proxy::pool::{BackendState, DisconnectAfter, PROMPT_WITHIN, Pool, Routing};
use crate::proxy::spares::Spares;
use crate::proxy::watch_handle::ProxyWatch;

/// The pause between two probes of a backend. [`Spares`] extends it.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The pause while no backend is serving, as (divisor of the outage's duration, minimum). The child
/// is waiting, so probes start fast. They slow down over time to save CPU when many instances start
/// at once and take minutes.
const OUTAGE_INTERVAL: (u32, Duration) = (16, Duration::from_millis(250));
/// The same for a backend with an open connection. It is about to serve, and a probe without a
/// handshake is cheap.
const OUTAGE_INTERVAL_CONNECTED: (u32, Duration) = (32, FAST_INTERVAL);
/// The pause while waiting for a leader, and while a failing backend is compared with the others.
const FAST_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for a probe, and for resolving all backends.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The interval between DNS lookups while no backend is serving.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(1);
/// While a backend is serving, lookups happen only once in this many intervals.
const INTERVALS_PER_RESOLVE: u32 = 5;

/// Resolves and probes the backends of a proxy.
pub trait Backends {
    /// One backend.
    type Backend: PartialEq;
    /// The state that is reused between probes of a backend.
    type Connection: Clone;

    /// Resolves the current backends.
    fn resolve(&self) -> impl Future<Output = Result<Resolved<Self::Backend>, LookupError>>;

    /// Resolves once the proxy has a client. Probes and lookups wait for this.
    fn until_needed(&self) -> impl Future<Output = ()> {
        std::future::ready(())
    }

    /// Called before a probe that starts early, because a connection to any backend has failed or the
    /// leader was lost. That probe must not rely on earlier results.
    fn doubt(&self, _connection: &Self::Connection) {}

    /// Probes a backend over the connection that the previous probe returned.
    ///
    /// Return no connection after a failure, because certificates may have been renewed. After one
    /// timeout the proxy keeps the connection, so that a backend that is short of CPU does not
    /// spend it on handshakes. After two timeouts in a row the proxy drops it.
    fn probe(
        &self,
        address: SocketAddr,
        backend: &Self::Backend,
        connection: Option<Self::Connection>,
    ) -> impl Future<Output = (BackendState, Option<Self::Connection>)>;
}

/// A loopback port that forwards to the serving backends. Dropping it closes all connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    watch: ProxyWatch,
    _tasks: JoinSet<()>,
}

impl Proxy {
    /// Starts a proxy on a free port of 127.0.0.1. Fails if no port can be bound. Must be called in
    /// a `LocalSet`.
    ///
    /// `kind` names the backends in logs, such as "etcd member". `report` receives a one-line
    /// summary of the backends whenever it changes.
    pub fn start<B: Backends + 'static>(
        kind: &'static str,
        backends: B,
        disconnect_after: DisconnectAfter,
        report: impl Fn(&str) + 'static,
    ) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let address = listener.local_addr()?;
        let (routing, receiver) = watch::channel(Routing::default());
        let (line, summary) = watch::channel("not resolved yet".to_owned());
        let report = move |now: &str| {
            line.send_replace(now.to_owned());
            report(now);
        };
        let mut tasks = JoinSet::new();
        let reprobe = Rc::new(Notify::new());
        let (served, stop) = (receiver.clone(), CancellationToken::new());
        let failures = ConnectFailures::new(Rc::clone(&reprobe), disconnect_after.terminating);
        let spares = Rc::clone(&failures.spares);
        tasks.spawn_local(serve_with(listener, served, stop, failures));
        tasks.spawn_local(async move {
            run_monitor(kind, &backends, disconnect_after, &routing, &reprobe, Some(&spares), report).await;
        });
        Ok(Self { address, watch: ProxyWatch::new(receiver, summary), _tasks: tasks })
    }

    /// Returns a handle to observe the backends.
    #[must_use]
    pub fn watch(&self) -> ProxyWatch {
        self.watch.clone()
    }

    /// Returns the address that the proxy listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// The state of the task that resolves and probes the backends.
struct Monitor<'a, B: Backends> {
    kind: &'static str,
    backends: &'a B,
    began: Instant,
    pool: Pool,
    pace: Pace,
    known: BTreeMap<SocketAddr, Rc<B::Backend>>,
    /// One pending probe for each backend, including backends that were just removed.
    probes: FuturesUnordered<LocalBoxFuture<'a, ProbeResult<B>>>,
    pending: BTreeSet<SocketAddr>,
    /// The error of the last lookup, if it failed.
    not_found: Option<String>,
    /// When a backend was last serving. Initially the start time.
    served: Instant,
    /// Ends the pause before every pending probe.
    reprobe: &'a Notify,
    spares: Option<&'a Spares>,
}

/// A finished probe.
struct ProbeResult<B: Backends> {
    address: SocketAddr,
    state: BackendState,
    /// When the probe started.
    probed_at: Instant,
    /// Whether the probe timed out.
    timed_out: bool,
    connection: Option<B::Connection>,
}

pub(crate) async fn run_monitor<B: Backends>(
    kind: &'static str,
    backends: &B,
    disconnect_after: DisconnectAfter,
    routing: &watch::Sender<Routing>,
    reprobe: &Notify,
    spares: Option<&Spares>,
    report: impl Fn(&str),
) {
    let mut monitor = Monitor {
        kind,
        backends,
        began: Instant::now(),
        pool: Pool::new(disconnect_after),
        pace: Pace::default(),
        known: BTreeMap::new(),
        probes: FuturesUnordered::new(),
        pending: BTreeSet::new(),
        not_found: None,
        served: Instant::now(),
        reprobe,
        spares,
    };
    let (mut summary, mut ticks) = (String::new(), 0_u32);
    // While the proxy is not needed, one lookup waits for the wake, and the ticks stop.
    let tick = async |is_resolving: bool| {
        next_tick(RESOLVE_INTERVAL).await;
        if is_resolving {
            backends.until_needed().await;
        }
    };
    monitor.found(resolve(backends).await);
    let mut pause = pin!(tick(false));
    let mut resolving = pin!(Fuse::terminated());
    loop {
        let now = monitor.routing(&routing.borrow().lost);
        set(routing, now);
        let line = monitor.summary();
        if line != summary {
            report(&line);
            summary = line;
        }
        tokio::select! {
            () = &mut pause => {
                ticks = ticks.wrapping_add(1);
                let wanted = ticks.is_multiple_of(INTERVALS_PER_RESOLVE) || !monitor.pool.any_serving();
                if wanted && resolving.is_terminated() {
                    resolving.set(resolve(backends).fuse());
                }
                pause.set(tick(!resolving.is_terminated()));
            }
            found = &mut resolving => monitor.found(found),
            Some(result) = monitor.probes.next() => monitor.record_probe(result),
        }
    }
}

impl<B: Backends> Monitor<'_, B> {
    fn found(&mut self, found: Result<Resolved<B::Backend>, LookupError>) {
        match found.map_err(|error| base_telemetry::error_chain(&error)) {
            Ok(Resolved { replicas, unanswered }) => {
                self.known.retain(|_, backend| unanswered.contains(backend));
                self.known.extend(replicas.into_iter().map(|(address, backend)| (address, Rc::new(backend))));
                self.not_found = None;
                let all: Vec<SocketAddr> = self.known.keys().copied().collect();
                self.update_pool(|pool, now| pool.found(all.iter().copied(), now));
                for address in all {
                    if !self.pending.contains(&address) {
                        self.schedule_probe(address, None, false, Duration::ZERO);
                    }
                }
            }
            // Keep probing the known backends. A DNS outage must not remove any.
            Err(why) if self.not_found.as_ref() != Some(&why) => {
                tracing::warn!(kind = self.kind, reason = why, "cannot resolve backends");
                self.not_found = Some(why);
            }
            Err(_as_before) => {}
        }
    }

    /// Probes a backend after `pause`, or earlier on `reprobe`. `timed_out` refers to the previous
    /// probe.
    fn schedule_probe(
        &mut self,
        address: SocketAddr,
        connection: Option<B::Connection>,
        timed_out: bool,
        pause: Duration,
    ) {
        let Some(backend) = self.known.get(&address).map(Rc::clone) else { return };
        let (backends, reprobe, spares) = (self.backends, self.reprobe, self.spares);
        // Probes of healthy backends share one wake of the thread with the process's other checks.
        let is_routine = pause == PROBE_INTERVAL && !self.pool.all_serving().is_empty();
        let limit = self.pace.timeout().unwrap_or(PROBE_TIMEOUT);
        self.pending.insert(address);
        self.probes.push(Box::pin(async move {
            let due = async {
                if is_routine {
                    next_tick(pause).await;
                } else {
                    sleep(pause).await;
                }
                OptionFuture::from(spares.map(|spares| spares.pause(address))).await;
            };
            tokio::select! {
                () = reprobe.notified() => {
                    if let Some(connection) = &connection {
                        backends.doubt(connection);
                    }
                }
                () = due => {}
            }
            backends.until_needed().await;
            let probed_at = Instant::now();
            let kept = connection.clone().filter(|_| !timed_out);
            let probe = timeout(limit, backends.probe(address, &backend, connection));
            let probed = match spares {
                Some(spares) => spares.observe(address, probe).await,
                None => probe.await,
            };
            match probed {
                Ok((state, connection)) => {
                    ProbeResult { address, state, probed_at, timed_out: false, connection }
                }
                Err(_elapsed) => {
                    let state = BackendState::Unresponsive(format!("no answer within {limit:?}"));
                    ProbeResult { address, state, probed_at, timed_out: true, connection: kept }
                }
            }
        }));
    }

    fn record_probe(
        &mut self,
        ProbeResult { address, state, probed_at, timed_out, connection }: ProbeResult<B>,
    ) {
        self.pending.remove(&address);
        let probed_at = probed_at.duration_since(self.began);
        let logged = state.clone();
        if self.update_pool(|pool, now| pool.record_probe(address, state, probed_at, now)) {
            tracing::info!(kind = self.kind, backend = %address, state = ?logged, "backend state changed");
        }
        let pause = self.pause(connection.is_some() && !timed_out);
        // A backend that fails at once keeps its pause, because each of its probes can cost a handshake.
        let is_compared = (timed_out || logged.serves()) && self.pool.is_comparing(self.began.elapsed());
        let pause = if is_compared { FAST_INTERVAL } else { pause };
        let now = self.began.elapsed();
        let slower = self.pace.record(address, logged.serves(), probed_at, now);
        // Two lucky probes with a long pause between them must not show that a backend is steadily better.
        let is_urgent = self.pool.awaits_leader(now) || (is_compared && now <= probed_at + PROMPT_WITHIN);
        let pause = slower.filter(|_| !is_urgent).unwrap_or(pause);
        self.schedule_probe(address, connection, timed_out, pause);
    }

    /// Returns the pause before the next probe. `open` is whether its connection is still open.
    fn pause(&mut self, open: bool) -> Duration {
        let outage = if self.pool.any_serving() {
            self.served = Instant::now();
            None
        } else {
            Some(self.served.elapsed())
        };
        pause(self.pool.awaits_leader(self.began.elapsed()), outage, open)
    }

    /// Updates the pool. If the update loses the leader, all backends are probed immediately.
    fn update_pool<T>(&mut self, update: impl FnOnce(&mut Pool, Duration) -> T) -> T {
        let now = self.began.elapsed();
        let awaited = self.pool.awaits_leader(now);
        let result = update(&mut self.pool, now);
        if let Some(spares) = self.spares {
            spares.set_serving(self.pool.all_serving());
        }
        if !awaited && self.pool.awaits_leader(now) {
            self.reprobe.notify_waiters();
        }
        result
    }

    fn routing(&mut self, lost_before: &[SocketAddr]) -> Routing {
        if let Some(spares) = self.spares {
            self.pool.last_received = spares.last_received(self.began);
        }
        let now = self.pool.routing(self.began.elapsed());
        for address in now.lost.iter().filter(|address| !lost_before.contains(address)) {
            tracing::warn!(kind = self.kind, backend = %address, "closing connections to failed backend; others are serving");
        }
        now
    }

    fn summary(&self) -> String {
        if self.known.is_empty() { self.not_found.clone().unwrap_or_default() } else { self.pool.summary() }
    }
}

/// `outage` is how long no backend has been serving, or `None` while one is.
fn pause(awaits_leader: bool, outage: Option<Duration>, open: bool) -> Duration {
    let (part, least) = if open { OUTAGE_INTERVAL_CONNECTED } else { OUTAGE_INTERVAL };
    match outage {
        _ if awaits_leader => FAST_INTERVAL,
        None => PROBE_INTERVAL,
        Some(outage) => (outage / part).clamp(least, PROBE_INTERVAL),
    }
}

async fn resolve<B: Backends>(backends: &B) -> Result<Resolved<B::Backend>, LookupError> {
    backends.until_needed().await;
    timeout(PROBE_TIMEOUT, backends.resolve()).await.unwrap_or(Err(LookupError::Timeout(PROBE_TIMEOUT)))
}

fn set<T: PartialEq>(sender: &watch::Sender<T>, now: T) {
    sender.send_if_modified(|known| {
        let differs = *known != now;
        *known = now;
        differs
    });
}

#[cfg(test)]
mod tests;
