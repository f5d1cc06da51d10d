//! Sends the probes that the health decision asks for, and publishes its results.

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;

use base_names::timings::health::{LATE_AFTER, POLL_WAIT};
use base_names::{Component, Serving};
use base_status::{Problem, Reason, StatusRegistry};
use futures_util::future::{Fuse, FusedFuture as _, FutureExt as _, OptionFuture};
use supervisor_runtime::lifecycle::Health;
use supervisor_runtime::probes::health::HealthResponse;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::health::decision::{ApiServerHealth, CANNOT_READ, Decision, Fault, Observation, Probe};
use crate::rejection::{self, rejected_probe};

const CHECK: &str = "health";

/// The I/O of the health decision. Tests replace it with scripted responses.
pub(crate) trait Surroundings: 'static {
    async fn probe(&self, probe: Probe) -> HealthResponse;
    /// Returns whether another replica serves at least as well as `least`.
    async fn find_replica(&self, least: Serving) -> bool;
    fn etcd_stalls(&self) -> bool;
    fn etcd_is_single(&self) -> bool;
    fn restart(&self, why: &str);
    /// Describes the source of most requests, if it is known.
    fn main_client(&self) -> Option<String>;
}

/// The probes of one kube-apiserver process. Dropping it cancels the open probe.
#[derive(Debug)]
pub(crate) struct Probes<S> {
    surroundings: Rc<S>,
    registry: StatusRegistry,
    began: Instant,
    health: RefCell<ApiServerHealth>,
    /// The open probe. It outlasts the poll that has sent it.
    open: RefCell<Option<AbortOnDropHandle<(Probe, HealthResponse)>>>,
}

impl<S: Surroundings> Probes<S> {
    pub(crate) fn new(surroundings: S, registry: StatusRegistry) -> Self {
        Self {
            surroundings: Rc::new(surroundings),
            registry,
            began: Instant::now(),
            health: RefCell::default(),
            open: RefCell::default(),
        }
    }

    /// Polls the child for at most [`POLL_WAIT`]. Also returns the response of /readyz, if one has arrived.
    /// Must be called in a `LocalSet`.
    pub(crate) async fn poll(&self) -> (Health, Option<HealthResponse>) {
        let is_busy = self.registry.signals().busy;
        let mut decision =
            self.observe(Observation::Poll { is_busy, etcd_is_single: self.surroundings.etcd_is_single() });
        let began = Instant::now();
        let mut readyz = None;
        // The search for another replica. It is terminated while none runs.
        let mut search = pin!(Fuse::terminated());

        // The decision is also updated when the probe becomes late, not only at the end of the
        // poll.
        for deadline in [began + LATE_AFTER, began + POLL_WAIT] {
            while self.is_probing() || decision.find_replica.is_some() {
                if let Some(least) = decision.find_replica
                    && search.is_terminated()
                {
                    search.set(Box::pin(self.surroundings.find_replica(least)).fuse());
                }

                let seen = tokio::select! {
                    biased;
                    Some((probe, response)) = self.response() => {
                        if probe == Probe::Readyz {
                            readyz = Some(response.clone());
                        }
                        Observation::Response(response)
                    }
                    found = &mut search => Observation::Replica { found },
                    () = sleep_until(deadline) => break,
                };
                decision = self.observe(seen);
            }
            decision = self.observe(Observation::Waited { etcd_stalls: self.surroundings.etcd_stalls() });
        }

        // A search that outlasts the poll has found nothing.
        if !search.is_terminated() {
            decision = self.observe(Observation::Replica { found: false });
        }
        (Health { alive: decision.alive, ready: decision.ready }, readyz)
    }

    /// Returns whether the child has failed to read objects for a while, and still does.
    pub(crate) fn cannot_read(&self) -> bool {
        self.health.borrow().cannot_read()
    }

    /// Passes `seen` to the decision, publishes the result, and starts the restart or probe that it
    /// asks for.
    fn observe(&self, seen: Observation) -> Decision {
        let decision = self.health.borrow_mut().observe(seen, self.began.elapsed());

        let is_frozen = decision.serving == Serving::No && decision.fault == Some(Fault::Unresponsive);
        if decision.awaits_etcd && !self.registry.signals().awaits_etcd {
            tracing::info!(
                "etcd's only member does not respond; the API server stays ready, and requests wait"
            );
        }
        self.registry.signal(|signals| {
            signals.serving = Some(decision.serving);
            signals.awaits_etcd = decision.awaits_etcd;
            signals.unresponsive = is_frozen;
        });
        self.registry.problem(CHECK, decision.fault.map(|it| self.problem(it)));
        self.report_rejection();

        if decision.restart {
            self.surroundings.restart(&format!("the API server {CANNOT_READ}"));
        }
        if let Some(probe) = decision.probe {
            let surroundings = Rc::clone(&self.surroundings);
            let task = tokio::task::spawn_local(async move { (probe, surroundings.probe(probe).await) });
            self.open.replace(Some(AbortOnDropHandle::new(task)));
        }
        decision
    }

    /// Reports a child that rejects the supervisor's probes. The registry delays the report, because
    /// an adopted API server denies probes while it starts.
    fn report_rejection(&self) {
        let health = self.health.borrow();
        let problem = health.failed_response().and_then(|it| rejected_probe(Component::KubeApiserver, it));
        self.registry.failure(rejection::CHECK, problem);
    }

    fn is_probing(&self) -> bool {
        self.open.borrow().is_some()
    }

    /// Waits for the open probe. Returns `None` if there is none, or if its task has failed.
    /// Cancel-safe: the task stays in `open`, which is borrowed only during each poll.
    async fn response(&self) -> Option<(Probe, HealthResponse)> {
        let poll = |context: &mut std::task::Context<'_>| {
            OptionFuture::from(self.open.borrow_mut().as_mut()).poll_unpin(context)
        };
        let result = std::future::poll_fn(poll).await;
        self.open.take();
        result?.ok()
    }

    fn problem(&self, fault: Fault) -> Problem {
        match fault {
            Fault::CannotRead => Problem::new(
                Reason::APIServerStorageFailing,
                format!("{} {CANNOT_READ}", self.registry.document().name),
                "check the network from etcd to this API server for a wrong MTU or lost packets, and the API \
                 server's log; if the network works, restart the API server",
            ),
            Fault::Overloaded => {
                let cause = match self.surroundings.main_client() {
                    Some(client) => format!("most requests come from {client}"),
                    None => "it has too many requests for its CPU time or memory".to_owned(),
                };
                Problem::new(
                    Reason::APIServerOverloaded,
                    format!("the API server is overloaded and responds slowly: {cause}"),
                    "reduce the load, or raise the CPU and memory in apiServer.resources, or \
                     apiServer.replicas; if apiServer.extraEnv sets GOMAXPROCS, raise that too; if lists \
                     cause the load, limit them with apiServer.listConcurrencyShares",
                )
            }
            Fault::Unresponsive => Problem::new(
                Reason::InstanceNotReady,
                "the API server has not responded for several seconds",
                format!(
                    "its supervisor restarts it within a minute, unless it is short of CPU time; to watch \
                     that, run `pilothouse logs -f {}`",
                    self.registry.document().name
                ),
            ),
        }
    }
}

impl<S> Drop for Probes<S> {
    fn drop(&mut self) {
        self.registry.signal(|signals| {
            signals.serving = None;
            signals.awaits_etcd = false;
            signals.unresponsive = false;
        });
        self.registry.problem(CHECK, None);
        self.registry.failure(rejection::CHECK, None);
    }
}
