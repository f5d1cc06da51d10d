//! Finds an API server that passes its probes but cannot read stored objects
//! (`docs/design/api-servers.md#storage`).

mod history;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use net::health::{HealthClient, ProbeOutcome, Problem, Reason};
use supervisor_runtime::Context;
use supervisor_runtime::probes::health::{HealthProbe, HealthResponse};
use tokio::time::{Instant, timeout};

use self::history::History;
use crate::apiserver::etcd_read::EtcdQuorum;

/// kube-apiserver maintains this ConfigMap. With two CA certificates, it needs more than one packet.
pub(crate) const OBJECT_PATH: &str =
    "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication?timeout=5s";
const OBJECT_KEY: &str = "configmaps/kube-system/extension-apiserver-authentication";
const INTERVAL: Duration = Duration::from_secs(5);
/// A read that is pending for this long counts as failed, like kube-apiserver's own checks of etcd.
const OVERDUE_AFTER: Duration = Duration::from_secs(2);
/// Time a health poll waits for the other replicas, and then for etcd.
const QUERY_WAIT: Duration = Duration::from_millis(600);
const FAILURE: &str = "cannot read objects from etcd, although its health checks pass";
const REMEDY: &str = "check the network from etcd to this API server for a wrong MTU or lost packets, and \
                      the API server's log";

/// The reads of a stored object through one kube-apiserver.
#[derive(Debug)]
pub(crate) struct StorageCheck {
    probe: HealthProbe,
    sent: Cell<Option<Instant>>,
    is_pending: Cell<bool>,
    has_read_late: Cell<bool>,
    last: RefCell<Option<HealthResponse>>,
    history: Cell<History>,
    context: Context,
}

impl StorageCheck {
    /// `probe` requests [`OBJECT_PATH`].
    pub(crate) fn new(probe: HealthProbe, context: &Context) -> Self {
        Self {
            probe,
            sent: Cell::default(),
            is_pending: Cell::default(),
            has_read_late: Cell::default(),
            last: RefCell::default(),
            history: Cell::default(),
            context: context.clone(),
        }
    }

    /// Cancels the read, and forgets all results.
    pub(crate) fn reset(&self) {
        self.probe.reset();
        self.sent.take();
        self.is_pending.take();
        self.has_read_late.take();
        self.last.take();
        self.publish(History::default());
    }

    /// Continues the pending read, or starts one if it is due. Returns whether a new read has succeeded
    /// within `wait`.
    pub(crate) async fn read(&self, wait: Duration) -> bool {
        self.has_read_late.set(false);
        let is_new = !self.is_pending.get();
        if is_new {
            if self.sent.get().is_some_and(|at| at.elapsed() < INTERVAL) {
                return false;
            }
            self.sent.set(Some(Instant::now()));
        }
        let mut response = self.probe.poll(if is_new { wait } else { Duration::ZERO }).await;
        self.is_pending.set(response.is_none());
        if self.sent.get().is_some_and(|at| at.elapsed() >= OVERDUE_AFTER) {
            self.has_read_late.set(response == Some(HealthResponse::Healthy));
            response = response.or(Some(HealthResponse::TimedOut));
        }
        let passed = is_new && response == Some(HealthResponse::Healthy);
        if response.is_some() {
            self.last.replace(response);
        }
        passed
    }

    /// Returns whether the last call of [`Self::read`] completed an overdue read.
    pub(crate) fn has_read_late(&self) -> bool {
        self.has_read_late.get()
    }

    /// Records the time since the previous health poll.
    pub(crate) fn record(&self, elapsed: Duration, probes_pass: bool) {
        self.publish(self.history.get().after(elapsed, self.read_fails(), probes_pass));
    }

    /// Returns whether the reads have failed for a while, and still do.
    pub(crate) fn is_broken(&self) -> bool {
        self.history.get().is_failing() && self.read_fails()
    }

    /// A 4xx is no failure: a tenant can delete the object, and an adopted API server can deny the request.
    fn read_fails(&self) -> bool {
        !matches!(*self.last.borrow(), None | Some(HealthResponse::Healthy | HealthResponse::Other(..500)))
    }

    fn publish(&self, history: History) {
        self.history.set(history);
        let Context { registry, instance, .. } = &self.context;
        registry.signal(|it| it.storage_fails = history.is_suspect() || self.read_fails());
        let problem =
            || Problem::new(Reason::APIServerStorageFailing, format!("{instance} {FAILURE}"), REMEDY);
        registry.problem("storageReads", history.is_failing().then(problem));
    }

    /// Fails while the reads fail and another replica works. Requests a restart if that lasts.
    pub(crate) async fn readiness(&self, supervisors: &HealthClient, etcd: &EtcdQuorum) -> ProbeOutcome {
        let history = self.history.get();
        if !history.is_failing() {
            return ProbeOutcome::Passed;
        }
        let another_works = timeout(QUERY_WAIT, Box::pin(self.another_works(supervisors))).await == Ok(true);
        if history.is_restart_due(another_works)
            && (another_works || timeout(QUERY_WAIT, Box::pin(self.child_hangs(etcd))).await == Ok(true))
        {
            self.context.restart_requester.request(&format!("the API server {FAILURE}"));
        }
        if another_works {
            ProbeOutcome::Failed(format!("the API server {FAILURE}"))
        } else {
            ProbeOutcome::Passed
        }
    }

    /// A slow replica counts while its reads succeed, because it may be slow from having all clients.
    async fn another_works(&self, supervisors: &HealthClient) -> bool {
        let urls = self.context.replicas.health_urls().await.unwrap_or_default();
        supervisors
            .any(urls, |it| it.is_serving() && it.signals.are_known() && !it.signals.storage_fails)
            .await
    }

    /// Returns whether the child waits for an object that the supervisor can read. With a broken network
    /// or an object that cannot be decrypted, a new child would not start.
    async fn child_hangs(&self, etcd: &EtcdQuorum) -> bool {
        let waits =
            matches!(*self.last.borrow(), Some(HealthResponse::TimedOut | HealthResponse::Other(504)));
        if !waits {
            return false;
        }
        let Ok(mut client) = etcd.client().await else { return false };
        let key = etcd.key_space(&self.context.child.extra_arguments).key(OBJECT_KEY);
        client.get(key, None).await.is_ok_and(|it| !it.kvs().is_empty())
    }
}
