//! Probes kube-apiserver, and asks the other replicas whether they can take its clients when it is
//! slow.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use net::health::{HealthClient, ProbeOutcome, StatusRegistry};
use supervisor_runtime::lifecycle::Health;
use supervisor_runtime::probes::health::{HealthProbe, HealthResponse};
use supervisor_runtime::{Context, Replicas};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::apiserver::etcd_read::{EtcdQuorum, EtcdReader};
use crate::apiserver::flow_control::MainClient;
use crate::apiserver::liveness::alive;
use crate::apiserver::overload::Overload;
use crate::apiserver::readiness::{Poll, Readiness, Verdict};
use crate::apiserver::storage::{OBJECT_PATH, StorageCheck};

/// Time a health poll waits for a response. The lifecycle allows 1.4 s per poll.
pub(crate) const PROBE_WAIT: Duration = Duration::from_millis(1200);
/// A later response is slow. The rest of the poll is for asking the other replicas, so that a
/// frozen API server is unready when the poll ends.
const SLOW_AFTER: Duration = Duration::from_millis(800);
/// Time for which a replica still counts as slow. The kubelet needs one or two seconds to put it
/// back into the Service, and no other replica may leave before that.
const SLOW_FOR: Duration = Duration::from_secs(3);
/// Interval for /livez while /readyz passes. Its only check that /readyz lacks is the expiry of the
/// loopback certificate, after years.
const LIVEZ_INTERVAL: Duration = Duration::from_mins(10);
/// If /readyz has not passed by then, /livez is probed too. An idle API server needs milliseconds.
const LIVEZ_AFTER: Duration = Duration::from_millis(100);
/// Time for which a /readyz that passed is reused. Every second poll of the lifecycle sends a request.
const REUSE_FOR: Duration = Duration::from_millis(750);
/// The most time that one poll stands for. A longer pause says nothing about the child.
const MAX_POLL_TIME: Duration = Duration::from_secs(2);

/// The health probes of one kube-apiserver.
#[derive(Debug)]
pub(crate) struct Probes {
    livez: HealthProbe,
    readyz: HealthProbe,
    /// Confirms that a healthy child is still healthy. See [`confirmation_path`].
    confirmation: HealthProbe,
    /// When /livez last passed, if both endpoints have passed ever since.
    livez_passed: Cell<Option<Instant>>,
    /// When the last request was sent, if its result may be reused.
    reusable: Cell<Option<Instant>>,
    readiness: RefCell<Readiness>,
    pub(crate) storage: StorageCheck,
    /// `None` until the child has been ready, because a start is slow too.
    overload: Cell<Option<Overload>>,
    main_client: MainClient,
    began: Instant,
    last_poll: Cell<Instant>,
    last_slow: Cell<Option<Instant>>,
    registry: StatusRegistry,
    replicas: Replicas,
    supervisors: HealthClient,
    etcd: EtcdQuorum,
    etcd_read: RefCell<Option<AbortOnDropHandle<()>>>,
    late_etcd_read: Rc<Cell<bool>>,
    etcd_reader: Rc<EtcdReader>,
}

impl Probes {
    /// Returns the probes of the API server at the URL `base`.
    pub(crate) fn new(
        base: &str,
        probe: impl Fn(String) -> HealthProbe,
        etcd: EtcdQuorum,
        supervisors: HealthClient,
        main_client: MainClient,
        context: &Context,
    ) -> Self {
        Self {
            livez: probe(format!("{base}/livez?exclude=etcd")),
            readyz: probe(format!("{base}/readyz")),
            confirmation: probe(format!("{base}{}", confirmation_path(&context.child.extra_arguments))),
            livez_passed: Cell::new(None),
            reusable: Cell::new(None),
            readiness: RefCell::default(),
            storage: StorageCheck::new(probe(format!("{base}{OBJECT_PATH}")), context),
            overload: Cell::new(None),
            main_client,
            began: Instant::now(),
            last_poll: Cell::new(Instant::now()),
            last_slow: Cell::new(None),
            registry: context.registry.clone(),
            replicas: context.replicas.clone(),
            supervisors,
            etcd,
            etcd_read: RefCell::default(),
            late_etcd_read: Rc::default(),
            etcd_reader: Rc::default(),
        }
    }

    /// Cancels all requests, and forgets their results and the signals that followed from them.
    pub(crate) fn reset(&self) {
        self.livez.reset();
        self.readyz.reset();
        self.confirmation.reset();
        self.livez_passed.take();
        self.reusable.take();
        self.readiness.take();
        self.storage.reset();
        self.overload.take();
        self.registry.problem("overload", None);
        self.etcd_read.take();
        self.etcd_reader.disconnect();
        self.last_slow.take();
        self.registry.signal(|it| (it.slow, it.suspects_etcd) = (false, false));
    }

    /// Polls the child once. Also returns the response of /readyz, if one has arrived. Must be
    /// called in a `LocalSet`.
    pub(crate) async fn poll(&self) -> (Health, Option<HealthResponse>) {
        let ((mut health, readyz), storage) =
            tokio::join!(Box::pin(self.poll_child()), self.storage.readiness(&self.supervisors, &self.etcd));
        health.ready = health.ready.and(storage);
        (health, readyz)
    }

    async fn poll_child(&self) -> (Health, Option<HealthResponse>) {
        let mut responses = pin!(self.responses());
        let mut another_is_responsive = false;
        let (livez, readyz) = if let Ok(responses) = timeout(SLOW_AFTER, &mut responses).await {
            responses
        } else if !self.readiness.borrow().was_ready() {
            responses.await
        } else {
            // Each replica says that it is slow before it asks the others. Of two replicas that ask
            // at the same time, at least one therefore sees that the other is slow, and stays.
            self.report_slow();
            // An eviction reads this 2.9 s after a partition at the earliest
            // (`docs/design/management-cluster.md#dead-nodes`). kube-apiserver reuses its own etcd
            // check for 1 s, so this poll may have begun 2 s after the partition.
            self.registry.signal(|it| it.suspects_etcd = true);
            tokio::select! {
                biased;
                found = self.another_is_responsive() => {
                    another_is_responsive = found;
                    responses.await
                }
                responses = &mut responses => responses,
            }
        };
        let arrived = |response: Option<_>| response.filter(|it| *it != HealthResponse::TimedOut);
        let (alive, readyz) = (arrived(livez).as_ref().map(alive), arrived(readyz));
        let late_etcd_read = self.late_etcd_read.take() || self.storage.has_read_late();
        let poll = Poll { readyz: readyz.clone(), alive: alive.clone(), late_etcd_read };
        let verdict = self.readiness.borrow_mut().update(poll, self.began.elapsed());
        let suspects_etcd = self.readiness.borrow().suspects_etcd();
        self.registry.signal(|it| it.suspects_etcd = suspects_etcd);
        if suspects_etcd {
            self.read_etcd();
        } else if self.last_slow.get().is_none() {
            self.etcd_reader.disconnect();
        }
        if matches!(verdict, Verdict::Slow(_)) {
            self.report_slow();
        } else if self.last_slow.get().is_some_and(|at| at.elapsed() >= SLOW_FOR) {
            self.last_slow.take();
            self.registry.signal(|it| it.slow = false);
        }
        let elapsed = self.last_poll.replace(Instant::now()).elapsed().min(MAX_POLL_TIME);
        self.storage
            .record(elapsed, readyz == Some(HealthResponse::Healthy) && self.last_slow.get().is_none());
        let ready = verdict.readiness(another_is_responsive);
        self.report_overload(elapsed, alive.is_some(), ready.passed());
        let alive = alive.unwrap_or_else(|| ProbeOutcome::Failed("/livez is slow to respond".to_owned()));
        (Health { alive, ready }, readyz)
    }

    /// Returns the responses of /livez and /readyz that arrive within [`PROBE_WAIT`]. A passing
    /// /readyz stands for both.
    async fn responses(&self) -> (Option<HealthResponse>, Option<HealthResponse>) {
        const PASSED: Option<HealthResponse> = Some(HealthResponse::Healthy);
        if self.reusable.take().is_some_and(|at| at.elapsed() < REUSE_FOR) {
            return (PASSED, PASSED);
        }
        let (began, mut is_pending) = (Instant::now(), false);
        let was_ready = self.readiness.borrow().was_ready();
        // This read needs etcd's quorum too, so it replaces a confirmation.
        let has_read = was_ready && self.storage.read(LIVEZ_AFTER).await;
        if let Some(at) = self.livez_passed.take().filter(|at| at.elapsed() < LIVEZ_INTERVAL) {
            let confirmed = if has_read { PASSED } else { self.confirmation.poll(LIVEZ_AFTER).await };
            is_pending = confirmed.is_none();
            if confirmed == PASSED {
                self.livez_passed.set(Some(at));
                self.reusable.set(self.last_slow.get().is_none().then_some(began));
                return (PASSED, PASSED);
            }
        }
        let wait = PROBE_WAIT.saturating_sub(began.elapsed());
        // A canceled request costs a busy child a new TLS handshake, so the confirmation may finish. It
        // ends with this poll, so that no later poll receives an old response.
        let finish = async {
            if is_pending && self.confirmation.poll(wait).await.is_none() {
                self.confirmation.reset();
            }
        };
        let sent = Instant::now();
        let (livez, readyz, ()) = tokio::join!(self.livez.poll(wait), self.readyz.poll(wait), finish);
        let responses = (livez, readyz);
        let passed = (responses == (PASSED, PASSED) && self.last_slow.get().is_none()).then_some(began);
        self.reusable.set(passed);
        // A busy child would miss the next confirmation, and get three requests instead of two.
        self.livez_passed.set(passed.filter(|_| sent.elapsed() < LIVEZ_AFTER));
        responses
    }

    fn report_overload(&self, elapsed: Duration, responded: bool, is_ready: bool) {
        if self.overload.get().is_none() && !self.readiness.borrow().was_ready() {
            return;
        }
        let is_busy = !responded && self.registry.document().signals.busy;
        let overload = self.overload.get().unwrap_or_default().after(elapsed, responded, is_busy);
        self.overload.set(Some(overload));
        let problem = overload.problem(self.main_client.borrow().as_deref());
        self.registry.problem("overload", problem.or_else(|| overload.unresponsive().filter(|_| is_ready)));
    }

    fn report_slow(&self) {
        self.last_slow.set(Some(Instant::now()));
        self.registry.signal(|it| it.slow = true);
    }

    async fn another_is_responsive(&self) -> bool {
        self.supervisors.any_is_responsive(self.replicas.health_urls().await.unwrap_or_default()).await
    }

    /// Starts a read of etcd, unless one is running. It waits longer than kube-apiserver's checks.
    fn read_etcd(&self) {
        let mut running = self.etcd_read.borrow_mut();
        if running.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let (etcd, late) = (self.etcd.clone(), Rc::clone(&self.late_etcd_read));
        let reader = Rc::clone(&self.etcd_reader);
        *running = Some(AbortOnDropHandle::new(tokio::task::spawn_local(async move {
            let began = Instant::now();
            // If etcd answers at once, it does not explain why the child's checks fail.
            if reader.read(&etcd).await.is_ok() && began.elapsed() >= SLOW_AFTER {
                late.set(true);
            } else {
                sleep(PROBE_WAIT).await;
            }
        })));
    }
}

/// Returns the path of the readiness probe, which skips the check `etcd` if that is safe. The
/// checks `etcd` and `etcd-readiness` send the same read, so one is enough. But the latter reuses
/// its result for half of `--etcd-readycheck-timeout`, which would hide a lost etcd if that is
/// raised.
fn confirmation_path(arguments: &[String]) -> &'static str {
    let sets_timeout =
        arguments.iter().any(|it| it.replace('_', "-").starts_with("--etcd-readycheck-timeout"));
    if sets_timeout { "/readyz" } else { "/readyz?exclude=etcd" }
}

impl Drop for Probes {
    fn drop(&mut self) {
        self.reset();
    }
}
