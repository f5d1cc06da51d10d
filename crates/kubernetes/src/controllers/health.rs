//! Probes a leader-elected component. A healthy child gets few requests, because no traffic is
//! routed by its readiness (`docs/design/supervisors.md#polling`).

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use net::health::ProbeOutcome;
use supervisor_runtime::lifecycle::Health;
use supervisor_runtime::probes::health::{HealthProbe, HealthResponse};
use tokio::time::Instant;

use crate::controllers::Kind;

/// Time a health poll waits for a response. The lifecycle allows 1.4 s per poll.
pub(crate) const PROBE_WAIT: Duration = Duration::from_millis(1200);
/// Time for which a passed probe is reused. Every third poll of the lifecycle sends a request, until the
/// polls slow down after 30 s of health.
const REUSE_FOR: Duration = Duration::from_millis(1250);
/// Time a poll waits for a child that was healthy. It is short, so that the liveness timeout of a
/// frozen child starts as early as with a request in every poll.
const HEALTHY_WAIT: Duration = Duration::from_millis(200);

/// The health probes of one child.
pub(crate) struct Probes {
    liveness: HealthProbe,
    /// Runs all checks of `liveness` too. `None` if the component has only one endpoint.
    readiness: Option<HealthProbe>,
    /// When the last request was sent, if it passed.
    passed: Cell<Option<Instant>>,
    /// Whether the last probe failed only because the scheduler has not filled its caches.
    pub(crate) is_unsynced: Cell<bool>,
}

impl Probes {
    /// Returns the probes of the child at the URL `base`, verified with the trust bundle `bundle`.
    pub(crate) fn new(kind: Kind, base: &str, bundle: &Path) -> Self {
        let probe = |path| HealthProbe::new(format!("{base}{path}"), bundle.to_owned());
        Self {
            liveness: probe(kind.liveness_path()),
            readiness: (kind.readiness_path() != kind.liveness_path()).then(|| probe(kind.readiness_path())),
            passed: Cell::new(None),
            is_unsynced: Cell::new(false),
        }
    }

    /// Forgets the previous child.
    pub(crate) fn reset(&self) {
        self.passed.take();
        self.liveness.reset();
        if let Some(readiness) = &self.readiness {
            readiness.reset();
        }
    }

    /// Polls the child once.
    pub(crate) async fn poll(&self) -> Health {
        let began = Instant::now();
        if self.passed.get().is_some_and(|at| at.elapsed() < REUSE_FOR) {
            return Health::PASSED;
        }
        let health = if self.passed.take().is_some() { self.confirm().await } else { self.probe().await };
        self.passed.set((health == Health::PASSED).then_some(began));
        health
    }

    /// Checks with one request that the child is still healthy.
    async fn confirm(&self) -> Health {
        match self.readiness.as_ref().unwrap_or(&self.liveness).poll(HEALTHY_WAIT).await {
            Some(HealthResponse::Healthy) => Health::PASSED,
            Some(_) => self.probe().await,
            // The next poll waits for the same request, and decides about readiness.
            None => Health { alive: slow().outcome(), ready: ProbeOutcome::Passed },
        }
    }

    async fn probe(&self) -> Health {
        let liveness = async { self.liveness.poll(PROBE_WAIT).await.unwrap_or_else(slow) };
        let readiness = async { Some(self.readiness.as_ref()?.poll(PROBE_WAIT).await.unwrap_or_else(slow)) };
        let (alive, ready) = tokio::join!(liveness, readiness);
        self.is_unsynced.set(
            matches!(&ready, Some(HealthResponse::Failing(checks)) if checks == &["sched-handler-sync"]),
        );
        Health { alive: is_alive(&alive), ready: ready.as_ref().unwrap_or(&alive).outcome() }
    }
}

fn slow() -> HealthResponse {
    HealthResponse::Unreachable("slow to respond".to_owned())
}

/// Converts a response to liveness, and ignores a failure of `informer-sync` alone. Informers stay
/// unsynced while the hosted cluster's RBAC denies a list. A restart would not help.
fn is_alive(response: &HealthResponse) -> ProbeOutcome {
    match response {
        HealthResponse::Failing(checks) if checks.iter().all(|check| check == "informer-sync") => {
            ProbeOutcome::Passed
        }
        response => response.outcome(),
    }
}
