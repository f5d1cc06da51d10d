//! Resolves and probes the backends of a proxy, as its [`Pool`] decides.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use base_names::timings::health::{PROBE_INTERVAL, SPARE_INTERVAL};
use base_wait::next_tick;
use futures_util::future::{AbortHandle, OptionFuture, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::address_hints::{self, AddressHints};
use crate::proxy::addresses::{LookupError, Resolved};
use crate::proxy::pool::Pool;
use crate::proxy::probe_log::ProbeLog;
use crate::proxy::routing::{BackendState, DisconnectAfter, Routing};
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

    /// Whether connections are short and go to all backends in turn, so that none is a spare.
    const USES_ALL: bool = false;
    /// Whether the kernel closes an idle connection to a dead machine within 5 s instead of a minute. That
    /// costs each connection a packet every 2 s.
    const FAST_KEEPALIVE: bool = true;

    /// Resolves the current backends.
    fn resolve(&self) -> impl Future<Output = Result<Resolved<Self::Backend>, LookupError>>;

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
        disconnect_after: DisconnectAfter,
        report: impl Fn(&str) + 'static,
    ) -> Self {
        let driver = Driver {
            kind,
            began: Instant::now(),
            pool: Pool::new(disconnect_after, B::USES_ALL),
            targets: BTreeMap::new(),
            lookup_error: None,
            usage: Rc::default(),
            routing: watch::Sender::default(),
            summary: watch::Sender::new("not resolved yet".to_owned()),
        };
        let (routing, summary) = (driver.routing.subscribe(), driver.summary.subscribe());
        let usage = Rc::clone(&driver.usage);
        let task = tokio::task::spawn_local(async move { driver.run(&backends, report).await });
        Self { routing, usage, summary, _task: AbortOnDropHandle::new(task) }
    }

    /// Returns a handle to observe the backends.
    pub fn watch(&self) -> ProxyWatch {
        ProxyWatch::new(self.routing.clone(), self.summary.clone())
    }
}

struct Driver<B: Backends> {
    kind: &'static str,
    began: Instant,
    pool: Pool,
    targets: BTreeMap<SocketAddr, Target<B>>,
    lookup_error: Option<String>,
    usage: Rc<Usage>,
    routing: watch::Sender<Routing>,
    summary: watch::Sender<String>,
}

struct Target<B: Backends> {
    backend: Rc<B::Backend>,
    connection: Option<B::Connection>,
    probe: Option<AbortHandle>,
    log: ProbeLog,
}

impl<B: Backends> Driver<B> {
    async fn run(mut self, backends: &B, report: impl Fn(&str)) {
        let (mut probes, mut doubted) = (FuturesUnordered::new(), BTreeSet::new());
        let (usage, routing) = (Rc::clone(&self.usage), self.routing.subscribe());
        let tick = async || {
            next_tick(PROBE_INTERVAL).await;
            backends.until_needed().await;
        };
        // While no backend serves, a replacement may be about to appear.
        let lookup_is_due = async || {
            let mut routing = routing.clone();
            tick().await;
            tokio::select! {
                () = next_tick(SPARE_INTERVAL) => {}
                _ = routing.wait_for(|it| !it.serving) => {}
            }
        };
        let lookup = async |mut hints: watch::Receiver<AddressHints>| {
            tokio::select! {
                () = lookup_is_due() => {}
                _ = hints.changed() => {}
            }
            (resolve(backends).await, hints)
        };
        let hints = address_hints::subscribe();
        self.found(resolve(backends).await);
        let (mut ticking, mut resolving) = (pin!(tick()), pin!(lookup(hints)));
        let mut has_ticked = true;
        loop {
            let now = self.began.elapsed();
            self.pool.last_received = usage.last_received(self.began);
            let is_needed =
                std::mem::take(&mut has_ticked) || backends.until_needed().now_or_never().is_some();
            for address in if is_needed { self.pool.advance(now) } else { Vec::new() } {
                let Some(target) = self.targets.get_mut(&address) else { continue };
                let (backend, mut connection) = (Rc::clone(&target.backend), target.connection.take());
                if let Some(connection) = connection.as_mut().filter(|_| doubted.remove(&address)) {
                    backends.doubt(connection);
                }
                let (probe, handle) =
                    abortable(async move { (address, backends.probe(address, &backend, connection).await) });
                target.probe = Some(handle);
                probes.push(probe);
            }
            self.publish(now, &report);
            let deadline = OptionFuture::from(self.pool.wakes_at(now).map(|at| sleep_until(self.began + at)));
            tokio::select! {
                // A process that wakes late reads the responses before it finds them overdue.
                biased;
                Some(result) = probes.next() => {
                    if let Ok((address, (state, connection))) = result {
                        self.record_probe(address, &state, connection);
                    }
                }
                (found, hints) = &mut resolving => {
                    self.found(found);
                    resolving.set(lookup(hints));
                }
                () = &mut ticking => {
                    has_ticked = true;
                    ticking.set(tick());
                }
                failed = usage.failures() => {
                    for address in &failed {
                        self.pool.connection_failed(*address);
                    }
                    doubted.extend(failed);
                    doubted.retain(|it| self.targets.contains_key(it));
                }
                Some(()) = deadline => {}
            }
        }
    }

    fn found(&mut self, found: Result<Resolved<B::Backend>, LookupError>) {
        match found.map_err(|error| base_telemetry::error_chain(&error)) {
            Ok(Resolved { replicas, unanswered }) => {
                // A backend with connections is still probed, because it may die without closing them.
                let is_gone = |address: &SocketAddr, target: &mut Target<B>| {
                    !self.pool.last_received.contains_key(address)
                        && !unanswered.contains(&target.backend)
                        && replicas.iter().all(|(it, _)| it != address)
                };
                for probe in self.targets.extract_if(.., is_gone).filter_map(|(_, target)| target.probe) {
                    probe.abort();
                }
                for (address, backend) in replicas {
                    let backend = Rc::new(backend);
                    let new = || Target {
                        backend: Rc::clone(&backend),
                        connection: None,
                        probe: None,
                        log: ProbeLog::default(),
                    };
                    let target = self.targets.entry(address).or_insert_with(new);
                    if target.backend != backend {
                        (target.backend, target.connection) = (backend, None);
                    }
                }
                self.lookup_error = None;
                self.pool.found(self.targets.keys().copied(), self.began.elapsed());
            }
            // Keep probing the known backends. A DNS outage must not remove any.
            Err(why) if self.lookup_error.as_ref() != Some(&why) => {
                // A Service has no address during an install. If that harms the child, it loses its readiness.
                tracing::info!(error = why, "cannot look up the {}s", self.kind);
                self.lookup_error = Some(why);
            }
            Err(_as_before) => {}
        }
    }

    fn record_probe(&mut self, address: SocketAddr, state: &BackendState, connection: Option<B::Connection>) {
        let Some(target) = self.targets.get_mut(&address) else { return };
        target.connection = connection;

        let now = self.began.elapsed();
        if target.log.observe(state, now) {
            // Backends fail during every install and rollout. If that harms the child, it loses its readiness.
            tracing::info!("{} {address} {state}", self.kind);
        }
        self.pool.record_probe(address, state.clone(), now);
    }

    fn publish(&self, now: Duration, report: impl Fn(&str)) {
        let routing = self.pool.routing(now);
        for address in routing.lost.iter().filter(|it| self.pool.last_received.contains_key(it)) {
            if !self.routing.borrow().lost.contains(address) {
                tracing::warn!(
                    "closing the connections to {} {address}, which has failed; others serve",
                    self.kind
                );
            }
        }
        self.routing.send_if_modified(|it| std::mem::replace(it, routing) != *it);
        let error = self.lookup_error.clone().filter(|_| self.targets.is_empty());
        let line = error.unwrap_or_else(|| self.pool.summary());
        if line != *self.summary.borrow() {
            report(&line);
            self.summary.send_replace(line);
        }
    }
}

async fn resolve<B: Backends>(backends: &B) -> Result<Resolved<B::Backend>, LookupError> {
    backends.until_needed().await;
    timeout(RESOLVE_TIMEOUT, backends.resolve()).await.unwrap_or(Err(LookupError::Timeout(RESOLVE_TIMEOUT)))
}
