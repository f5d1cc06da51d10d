//! The job that reconciles the control plane's own objects. It retries forever and reports its state in the status registry.

pub(crate) mod objects;

use std::cell::RefCell;
use std::future::pending;
use std::time::Duration;

use base_fs::FileChanges;
use base_names::files;
use base_status::{ProbeOutcome, SLOW_INTERVAL, State};
use base_wait::Backoff;
use base_wait::job::{self, Job, Next, SOON, TICK};
use net::failure::Failure;
use pki_certificates::{PublishedGenerations, RuntimeDirectory};
use supervisor_runtime::Context;
use tokio::time::{Instant, sleep};

use self::objects::HostedObjects;
use crate::bounded::short_failure;
use crate::checks;
use crate::endpoints::source::{AddressError, EndpointSource, Found, missing_record};
use crate::rbac::components;
use crate::reconcile::drift::Drift;
use crate::reconcile::{Outcome, Reconciler};

/// Pauses after failed rounds, before jitter. They grow slowly, because the usual cause is an API
/// server that is starting. When many start at once that takes minutes, and each round costs DNS
/// lookups and a new client.
const FIRST_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
const BACKOFF_GROWTH: f32 = 1.05;
/// Number of consecutive rounds with rejections after which retries slow to the normal interval. A
/// starting API server rejects objects briefly, until its namespaces exist. Longer rejections and
/// missing addresses can last for days.
const FAST_RETRY_ROUNDS: u32 = 20;
/// The service is ready if the objects were known to be correct or denied at most this long ago.
const READY_FOR: Duration = Duration::from_secs(30);
/// How long a ready API server must deny the objects before an unready service becomes ready. One
/// failed write must not end a first start before administrators have their permissions.
const DENIAL_PATIENCE: Duration = Duration::from_secs(10);
/// If /readyz takes longer, a write may have failed because the API server is slow.
const SLOW_AFTER: Duration = Duration::from_millis(800);
const NOT_BOUND: &str = "cannot confirm the update of ClusterRoleBinding pilothouse:cluster-admins; check \
                         for a mutating admission webhook or policy that changes it";

/// Reconciles all objects forever, with endpoint addresses from `source`. The future can be dropped
/// at any time.
pub(crate) async fn reconcile_forever(reconciler: &Reconciler, source: &EndpointSource, context: &Context) {
    let recent = RefCell::new(RecentRounds {
        last_good: None,
        denied_since: None,
        error: Some("the first round has not finished".to_owned()),
    });
    let rounds = Rounds {
        reconciler,
        source,
        context,
        recent: &recent,
        pauses: RetryDelays::new(),
        file_changes: FileChanges::default(),
        published_number: None,
        bound_number: None,
        applied: None,
    };

    let reporting = async {
        // The status registry treats readiness as stale after 2 s.
        loop {
            context.registry.readiness(recent.borrow().readiness());
            context.registry.next_check(TICK).await;
        }
    };
    tokio::join!(job::run(rounds), reporting, source.watch());
}

/// The job, and what its earlier rounds have found.
struct Rounds<'a> {
    reconciler: &'a Reconciler,
    source: &'a EndpointSource,
    context: &'a Context,
    recent: &'a RefCell<RecentRounds>,
    pauses: RetryDelays,
    file_changes: FileChanges,
    /// The sequence number of the valid admin kubeconfigs, as the certificate authority has published it.
    published_number: Option<u64>,
    /// The number whose binding was last confirmed.
    bound_number: Option<u64>,
    /// The last round, if it has succeeded.
    applied: Option<Applied>,
}

/// A successful round.
struct Applied {
    drift: Drift,
    inputs: HostedObjects,
    outcomes: Vec<Outcome>,
}

impl Job for Rounds<'_> {
    async fn pass(&mut self) -> Next {
        let (addresses, inputs) = self.refresh_inputs().await;
        let objects = inputs.desired();
        let drift = Drift::from_now(self.reconciler, &objects).await;
        let outcomes = self.reconciler.round(&objects).await;
        self.confirm_admin_binding(inputs.admin_kubeconfig).await;

        let is_unbound = self.is_binding_behind(inputs.admin_kubeconfig);
        let lacks_number = inputs.admin_kubeconfig.is_none() && self.context.authority.is_some();
        let has_inputs = addresses.is_ok() && !lacks_number;
        let responded = match &outcomes {
            Ok(_) => true,
            Err(error) => error.is_rejection(),
        };

        let failure = match (outcomes, addresses) {
            (Err(error), _) => short_failure(&error),
            (Ok(_), _) if is_unbound => Failure::new(NOT_BOUND),
            // The authority can issue certificates before it publishes the number. Without the
            // number, the binding is neither created nor repaired, so administrators may get 403.
            (Ok(_), _) if lacks_number => self.missing_number(),
            (Ok(_), Err(lacking)) => Failure::of(&lacking),
            (Ok(outcomes), Ok(_)) => {
                self.report_success(&outcomes);
                self.pauses.has_succeeded = true;
                self.applied = Some(Applied { drift, inputs, outcomes });
                return Next::Idle;
            }
        };

        self.report_failure(&failure, has_inputs).await;
        Next::After(self.pauses.next(responded))
    }

    async fn woken(&mut self) {
        let Some(Applied { drift, inputs, outcomes }) = self.applied.take() else { return pending().await };
        self.until_change(drift, &inputs, &outcomes).await;
    }
}

impl Rounds<'_> {
    /// Looks up the API servers' addresses, reports a missing DNS record, and rereads changed files.
    /// Returns the result of the lookup, and the inputs of a round.
    async fn refresh_inputs(&mut self) -> (Result<Found, AddressError>, HostedObjects) {
        let Context { config, published, registry, .. } = self.context;

        let addresses = self.source.addresses().await;
        checks::ENDPOINT_NAMES.notice(registry, &missing_record(&addresses));

        if self.file_changes.take() {
            self.published_number = RuntimeDirectory::published_generations(published).admin_kubeconfig;
        }

        let found = addresses.as_ref().ok();
        let cloud = &config.cloud_controller_manager;
        let inputs = HostedObjects {
            // Without an address the endpoints stay as they are.
            api_server_addresses: found.map_or_default(|it| it.addresses.clone()),
            api_server_port: found.and_then(|it| it.port).unwrap_or(config.advertise.endpoints.port),
            anonymous_issuer_discovery: config.api_server.anonymous_issuer_discovery,
            list_concurrency_shares: config.api_server.list_concurrency_shares,
            cloud_accounts: if cloud.enabled { cloud.service_accounts.clone() } else { Vec::new() },
            admin_kubeconfig: self.published_number,
        };
        (addresses, inputs)
    }

    /// Reports the number of the admin kubeconfigs once their binding has been read back.
    ///
    /// The stored kubeconfig follows this report, so only the binding itself counts. A round can fail
    /// for another object, or succeed although a webhook has undone the change.
    async fn confirm_admin_binding(&mut self, wanted: Option<u64>) {
        let Some(number) = wanted else { return };
        if self.bound_number == Some(number) {
            return;
        }

        let has_reached_api = self.reconciler.has_read() || self.bound_number.is_some();
        if has_reached_api && self.reconciler.is_applied(&components::administrators(number)).await {
            self.context.registry.key_generation(PublishedGenerations::ADMIN_KUBECONFIG, number);
            self.bound_number = Some(number);
        }
    }

    /// Whether the binding for the `published` number of the admin kubeconfigs has yet to be confirmed.
    /// Without a published number, there is nothing to confirm.
    fn is_binding_behind(&self, published: Option<u64>) -> bool {
        published.is_some_and(|published| self.bound_number.is_none_or(|bound| bound < published))
    }

    fn missing_number(&self) -> Failure {
        Failure::new(format!(
            "found no admin kubeconfig number in {}; check the logs of cluster-bootstrap and the \
             certificate authority",
            self.context.published.join(files::GENERATIONS).display()
        ))
    }

    /// Resolves when an object may have drifted, or the inputs are no longer `applied`. That takes at
    /// least [`SOON`]. The service stays ready in the meantime.
    async fn until_change(&mut self, drift: Drift, applied: &HostedObjects, outcomes: &[Outcome]) {
        let reconciler = self.reconciler;
        let drifted = async { tokio::join!(drift.wait(reconciler), sleep(SOON)) };

        let inputs_changed = async {
            sleep(SOON).await;
            loop {
                let (addresses, inputs) = self.refresh_inputs().await;
                if addresses.is_err() || inputs != *applied {
                    return;
                }
                self.report_success(outcomes);
                base_wait::next_tick(SLOW_INTERVAL).await;
            }
        };

        tokio::select! {
            biased;
            _ = drifted => {}
            () = inputs_changed => {}
        }
    }

    fn report_success(&self, outcomes: &[Outcome]) {
        let mut recent = self.recent.borrow_mut();
        recent.last_good = Some(Instant::now());
        recent.denied_since = None;
        recent.error = None;

        let registry = &self.context.registry;
        checks::OBJECTS.clear(registry);
        registry.enter(State::Running, &format!("all {} objects are reconciled", outcomes.len()));
        registry.readiness(ProbeOutcome::Passed);
    }

    /// Reports a failed round. It counts as a denial if the round had its inputs and the API works.
    async fn report_failure(&self, failure: &Failure, has_inputs: bool) {
        let registry = &self.context.registry;

        // A webhook can respond with any status or with none, so the error does not show a denial. The
        // evidence is that the API server serves reads and is ready.
        let probed = Instant::now();
        let is_denied = has_inputs && self.reconciler.has_read() && self.reconciler.is_server_ready().await;
        // A slow API server can also explain the failure, so admission is then not blamed.
        let is_reported = is_denied && probed.elapsed() < SLOW_AFTER;
        checks::OBJECTS.report_failure(registry, is_reported.then(|| failure.clone()));

        let mut recent = self.recent.borrow_mut();
        let is_tolerated = recent.record_failure(is_denied);
        if is_tolerated {
            registry.enter(State::Running, failure.message());
        }

        if recent.error.as_deref() != Some(failure.message()) {
            tracing::info!(error = failure.message(), "reconciliation failed; retrying");
            registry.observed(failure.message());
        }
        recent.error = Some(failure.to_string());
    }
}

/// The back-off after failed rounds.
struct RetryDelays {
    backoff: Backoff,
    /// Consecutive failed rounds in which the API server responded.
    rounds_with_response: u32,
    /// Only a start needs fast retries. Later, they would add to the load of a failing API server.
    has_succeeded: bool,
}

impl RetryDelays {
    fn new() -> Self {
        Self {
            backoff: Backoff::growing(FIRST_BACKOFF, MAX_BACKOFF, BACKOFF_GROWTH),
            rounds_with_response: 0,
            has_succeeded: false,
        }
    }

    /// Returns the pause after a failed round. `responded` is whether the API server responded in it.
    fn next(&mut self, responded: bool) -> Duration {
        self.rounds_with_response = if responded { self.rounds_with_response.saturating_add(1) } else { 0 };
        if self.has_succeeded || self.rounds_with_response > FAST_RETRY_ROUNDS {
            SOON
        } else {
            self.backoff.next_delay()
        }
    }
}

/// The results of the latest rounds, which decide readiness.
struct RecentRounds {
    /// When the objects were last correct, or their denial was last tolerated.
    last_good: Option<Instant>,
    /// Since when every round has been denied.
    denied_since: Option<Instant>,
    /// Why the last round failed, if it did.
    error: Option<String>,
}

impl RecentRounds {
    /// Records a failed round. Returns whether it counts as a success for readiness
    /// (`docs/design/supervisors.md#denials`).
    fn record_failure(&mut self, is_denied: bool) -> bool {
        if !is_denied {
            self.denied_since = None;
            return false;
        }

        let denied_since = *self.denied_since.get_or_insert_with(Instant::now);
        let is_tolerated = self.readiness().passed() || denied_since.elapsed() >= DENIAL_PATIENCE;
        if is_tolerated {
            self.last_good = Some(Instant::now());
        }
        is_tolerated
    }

    fn readiness(&self) -> ProbeOutcome {
        match self.last_good {
            Some(good) if good.elapsed() <= READY_FOR => ProbeOutcome::Passed,
            _ => ProbeOutcome::Failed(self.error.as_deref().unwrap_or("a round takes too long").to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_fast_during_startup_and_slow_after_repeated_rejections() {
        let mut pauses = RetryDelays::new();
        for _round in 0..100 {
            assert!(pauses.next(false) <= 2 * MAX_BACKOFF);
        }

        for _round in 0..FAST_RETRY_ROUNDS {
            assert!(pauses.next(true) <= 2 * MAX_BACKOFF);
        }

        assert_eq!(pauses.next(true), SOON);
        assert!(pauses.next(false) <= 2 * MAX_BACKOFF);

        pauses.has_succeeded = true;
        assert_eq!(pauses.next(false), SOON);
    }

    #[test]
    fn a_long_start_gets_few_rounds_and_a_short_one_little_delay() {
        let (mut pauses, mut waited, mut rounds) = (RetryDelays::new(), Duration::ZERO, 0);
        while waited < Duration::from_secs(200) {
            let pause = pauses.next(false);
            assert!(pause <= 2 * FIRST_BACKOFF + waited / 9, "{pause:?} after {waited:?}");
            (waited, rounds) = (waited + pause, rounds + 1);
        }
        assert!(rounds <= 130, "{rounds} rounds");
    }

    #[tokio::test(start_paused = true)]
    async fn a_successful_round_keeps_the_service_ready_for_thirty_seconds() {
        let mut recent =
            RecentRounds { last_good: None, denied_since: None, error: Some("not yet".to_owned()) };
        assert_eq!(recent.readiness(), ProbeOutcome::Failed("not yet".to_owned()));
        recent.last_good = Some(Instant::now());
        tokio::time::advance(Duration::from_secs(30)).await;
        assert_eq!(recent.readiness(), ProbeOutcome::Passed);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(!recent.readiness().passed());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_denial_makes_a_failing_service_ready() {
        let mut recent = RecentRounds { last_good: None, denied_since: None, error: None };
        let rounds =
            [(false, false), (true, false), (false, false), (true, false), (true, true), (false, false)];
        for (is_denied, is_ready) in rounds {
            recent.record_failure(is_denied);
            assert_eq!(recent.readiness().passed(), is_ready);
            tokio::time::advance(2 * READY_FOR).await;
        }
    }
}
