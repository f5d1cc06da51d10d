//! Resolves and probes the backends of a proxy, as its [`Pool`] decides.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use base_names::timings::health::{PROBE_INTERVAL, SPARE_INTERVAL};
use base_wait::next_tick;
use futures_util::future::{AbortHandle, Abortable, OptionFuture, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::address_hints::{self, AddressHints};
use crate::proxy::addresses::{LookupError, Resolved};
use crate::proxy::pool::Pool;
use crate::proxy::probe_log::ProbeLog;
use crate::proxy::routing::{BackendState, Routing};
use crate::proxy::usage::Usage;
use crate::proxy::watch_handle::ProxyWatch;

/// The timeout for resolving all backends.
pub(crate) const RESOLVE_TIMEOUT: Duration = Duration::from_millis(1500);

/// Resolves and probes the backends of a proxy.
pub trait Backends {
    /// One backend.
    type Backend: PartialEq;
    /// The state that is reused between probes of a backend.
    type Connection;

    /// Whether connections are short and go to all backends in turn. All backends then count as in
    /// use, so none is probed less often for having no connection.
    const USES_ALL: bool = false;

    /// Resolves the current backends.
    fn resolve(&self) -> impl Future<Output = Result<Resolved<Self::Backend>, LookupError>>;

    /// Returns where the clients' connections record what they see. Called once.
    fn usage(&self) -> Rc<Usage> {
        Rc::default()
    }

    /// Resolves once the proxy has a client. Probes and lookups wait for this.
    fn until_needed(&self) -> impl Future<Output = ()> {
        std::future::ready(())
    }

    /// Called before a probe if a client's connection to that backend has failed. The probe must not rely
    /// on earlier results.
    fn doubt(&self, _connection: &mut Self::Connection) {}

    /// Probes a backend over the connection that the previous probe returned.
    ///
    /// The probe needs its own timeout. The monitor does not cancel a late probe, because a new one would
    /// cost a slow backend another request and a handshake.
    fn probe(
        &self,
        address: SocketAddr,
        backend: &Self::Backend,
        connection: Option<Self::Connection>,
    ) -> impl Future<Output = (BackendState, Option<Self::Connection>)>;
}

/// The task that keeps a [`Routing`] up to date. Dropping it ends the probes.
#[derive(Debug)]
pub struct Monitor {
    /// The current routing.
    pub routing: watch::Receiver<Routing>,
    /// Receives what the clients' connections see.
    pub usage: Rc<Usage>,
    summary: watch::Receiver<String>,
    _task: AbortOnDropHandle<()>,
}

impl Monitor {
    /// Starts probing. Must be called in a `LocalSet`.
    ///
    /// `kind` names the backends in logs, such as "etcd member". `report` receives a one-line
    /// summary of the backends whenever it changes.
    pub fn start<B: Backends + 'static>(
        kind: &'static str,
        backends: B,
        report: impl Fn(&str) + 'static,
    ) -> Self {
        let driver = Driver {
            kind,
            began: Instant::now(),
            pool: Pool::new(B::USES_ALL),
            targets: BTreeMap::new(),
            doubted: BTreeSet::new(),
            lookup_error: None,
            usage: backends.usage(),
            routing: watch::Sender::default(),
            summary: watch::Sender::new("not resolved yet".to_owned()),
        };
        let routing = driver.routing.subscribe();
        let summary = driver.summary.subscribe();
        let usage = Rc::clone(&driver.usage);

        let task = tokio::task::spawn_local(async move { driver.run(&backends, report).await });
        Self { routing, usage, summary, _task: AbortOnDropHandle::new(task) }
    }

    /// Returns a handle to observe the backends.
    pub fn watch(&self) -> ProxyWatch {
        ProxyWatch::new(self.routing.clone(), self.summary.clone())
    }
}

/// The state of the monitor's task. It runs the lookups and probes, and feeds their results to the
/// pool.
struct Driver<B: Backends> {
    kind: &'static str,
    /// The origin of the pool's times.
    began: Instant,
    pool: Pool,
    targets: BTreeMap<SocketAddr, Target<B>>,
    /// The backends to which a client's connection has failed, until a probe has learned of it.
    doubted: BTreeSet<SocketAddr>,
    /// Why the last lookup has failed, if it has.
    lookup_error: Option<String>,
    usage: Rc<Usage>,
    routing: watch::Sender<Routing>,
    summary: watch::Sender<String>,
}

/// A backend that is being probed.
struct Target<B: Backends> {
    backend: Rc<B::Backend>,
    /// What the last probe has left for the next one.
    connection: Option<B::Connection>,
    probe: Option<AbortHandle>,
    log: ProbeLog,
}

/// The result of one probe.
struct Probed<Connection> {
    address: SocketAddr,
    state: BackendState,
    connection: Option<Connection>,
}

impl<B: Backends> Driver<B> {
    async fn run(mut self, backends: &B, report: impl Fn(&str)) {
        let usage = Rc::clone(&self.usage);
        let routing = self.routing.subscribe();
        // Hints that change during the first lookup must cause another one.
        let hints = address_hints::subscribe();
        self.record_lookup(resolve(backends).await);

        let mut probes = FuturesUnordered::new();
        let mut ticking = pin!(tick(backends));
        let mut resolving = pin!(next_lookup(backends, &routing, hints));
        let mut has_ticked = true;

        loop {
            let now = self.began.elapsed();
            self.pool.last_received = usage.last_received(self.began);

            // Probes start only while the proxy has a client. A tick has already waited for one.
            if has_ticked || is_needed_now(backends) {
                for address in self.pool.advance(now) {
                    if let Some(probe) = self.start_probe(backends, address) {
                        probes.push(probe);
                    }
                }
            }
            has_ticked = false;
            self.publish(now, &report);

            let deadline = OptionFuture::from(self.pool.wakes_at(now).map(|at| sleep_until(self.began + at)));
            tokio::select! {
                // Results come before deadlines. Otherwise a process that was not scheduled for a
                // while would find probes overdue whose responses have already arrived.
                biased;
                Some(result) = probes.next() => {
                    // The probe of a backend that is gone was aborted, and has no result.
                    if let Ok(finished) = result {
                        self.record_probe(finished);
                    }
                }
                (found, hints) = &mut resolving => {
                    self.record_lookup(found);
                    resolving.set(next_lookup(backends, &routing, hints));
                }
                () = &mut ticking => {
                    has_ticked = true;
                    ticking.set(tick(backends));
                }
                failed = usage.take_failures() => self.record_failed_connections(failed),
                Some(()) = deadline => {}
            }
        }
    }

    /// Returns the probe of `address`, which the caller must poll, or `None` for an unknown
    /// address.
    fn start_probe<'a>(
        &mut self,
        backends: &'a B,
        address: SocketAddr,
    ) -> Option<Abortable<impl Future<Output = Probed<B::Connection>> + use<'a, B>>> {
        let target = self.targets.get_mut(&address)?;
        let backend = Rc::clone(&target.backend);
        let mut cached = target.connection.take();
        if let Some(connection) = &mut cached
            && self.doubted.remove(&address)
        {
            backends.doubt(connection);
        }

        let (probe, handle) = abortable(async move {
            let (state, connection) = backends.probe(address, &backend, cached).await;
            Probed { address, state, connection }
        });
        target.probe = Some(handle);
        Some(probe)
    }

    fn record_failed_connections(&mut self, failed: BTreeSet<SocketAddr>) {
        for address in &failed {
            self.pool.connection_failed(*address);
        }
        self.doubted.extend(failed);
        self.doubted.retain(|address| self.targets.contains_key(address));
    }

    fn record_lookup(&mut self, result: Result<Resolved<B::Backend>, LookupError>) {
        match result.map_err(|error| base_telemetry::error_chain(&error)) {
            Ok(resolved) => {
                self.remove_missing_targets(&resolved);
                for (address, backend) in resolved.replicas {
                    self.add_target(address, Rc::new(backend));
                }
                self.lookup_error = None;
                self.pool.found(self.targets.keys().copied(), self.began.elapsed());
            }
            // Keep probing the known backends. A DNS outage must not remove any.
            Err(why) if self.lookup_error.as_ref() != Some(&why) => {
                // This is no warning, because a Service has no address during an install. If the
                // child is harmed, its loss of readiness is logged.
                tracing::info!(error = why, "cannot look up the {}s", self.kind);
                self.lookup_error = Some(why);
            }
            Err(_as_before) => {}
        }
    }

    fn remove_missing_targets(&mut self, resolved: &Resolved<B::Backend>) {
        self.targets.retain(|address, target| {
            // A backend with connections is still probed, because it may die without closing them.
            let has_connections = self.pool.has_connections(*address);
            let lookup_timed_out = resolved.unanswered.contains(&target.backend);
            let is_listed = resolved.replicas.iter().any(|(listed, _)| listed == address);

            let stays = has_connections || lookup_timed_out || is_listed;
            if !stays && let Some(probe) = &target.probe {
                probe.abort();
            }
            stays
        });
    }

    fn add_target(&mut self, address: SocketAddr, backend: Rc<B::Backend>) {
        let target = self.targets.entry(address).or_insert_with(|| Target {
            backend: Rc::clone(&backend),
            connection: None,
            probe: None,
            log: ProbeLog::default(),
        });

        // The address now belongs to another backend, so the old connection is of no use.
        if target.backend != backend {
            target.backend = backend;
            target.connection = None;
        }
    }

    fn record_probe(&mut self, Probed { address, state, connection }: Probed<B::Connection>) {
        let Some(target) = self.targets.get_mut(&address) else { return };
        target.connection = connection;

        let now = self.began.elapsed();
        if target.log.observe(&state, now) {
            // This is no warning, because backends fail during every install and rollout. If the
            // child is harmed, its loss of readiness is logged.
            tracing::info!("{} {address} {state}", self.kind);
        }
        self.pool.record_probe(address, state, now);
    }

    /// Publishes the routing and the summary, each only if it has changed.
    fn publish(&self, now: Duration, report: impl Fn(&str)) {
        let routing = self.pool.routing(now);
        for address in &routing.lost {
            let is_newly_lost = !self.routing.borrow().lost.contains(address);
            if is_newly_lost && self.pool.has_connections(*address) {
                tracing::warn!(
                    "closing the connections to {} {address}, which has failed; others serve",
                    self.kind
                );
            }
        }
        if *self.routing.borrow() != routing {
            self.routing.send_replace(routing);
        }

        let line = match &self.lookup_error {
            Some(error) if self.targets.is_empty() => error.clone(),
            _ => self.pool.summary(),
        };
        if line != *self.summary.borrow() {
            report(&line);
            self.summary.send_replace(line);
        }
    }
}

/// Returns whether the proxy has a client, without waiting for one.
fn is_needed_now(backends: &impl Backends) -> bool {
    backends.until_needed().now_or_never().is_some()
}

/// Waits for the next regular probe, and then until the proxy has a client.
async fn tick(backends: &impl Backends) {
    next_tick(PROBE_INTERVAL).await;
    backends.until_needed().await;
}

/// Resolves the backends once that is due, or the `hints` change. Returns the `hints` for the next
/// call.
async fn next_lookup<B: Backends>(
    backends: &B,
    routing: &watch::Receiver<Routing>,
    mut hints: watch::Receiver<AddressHints>,
) -> (Result<Resolved<B::Backend>, LookupError>, watch::Receiver<AddressHints>) {
    tokio::select! {
        () = until_lookup_is_due(backends, routing.clone()) => {}
        _ = hints.changed() => {}
    }
    (resolve(backends).await, hints)
}

/// Waits for the next probe tick and, while a backend serves, also for the slower spare tick.
async fn until_lookup_is_due(backends: &impl Backends, mut routing: watch::Receiver<Routing>) {
    tick(backends).await;
    tokio::select! {
        () = next_tick(SPARE_INTERVAL) => {}
        // While no backend serves, a replacement may be about to appear.
        _ = routing.wait_for(|it| !it.serving) => {}
    }
}

async fn resolve<B: Backends>(backends: &B) -> Result<Resolved<B::Backend>, LookupError> {
    backends.until_needed().await;
    timeout(RESOLVE_TIMEOUT, backends.resolve()).await.unwrap_or(Err(LookupError::Timeout(RESOLVE_TIMEOUT)))
}
