//! Runs rotations: polls the instances, applies the planner's decision, stores and publishes the
//! next stage, and reports progress.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use base_fs::FileError;
use base_names::timings::REQUEST_TIMEOUT;
use base_status::{
    CertificateStatus, OnWait, Problem, READY, Reason, ReloadBehavior, RotationStatus, State, StatusRegistry,
};
use base_telemetry::error_chain;
use base_wait::job::TICK;
use net::management_api::ManagementError;
use pki_certificates::{
    Authority, DesiredKeys, PublishedGenerations, RotationTarget, SharedKeySet, TokenAlgorithm,
};
use time::OffsetDateTime;
use tokio::time::Instant;

use super::awaited::Awaited;
use super::instance_status::{InstanceStatus, is_authority_removed, nodes, wait_for_stored_objects};
use super::nodes::wait_for_nodes;
use super::planner::{Confirmation, Position, Stage, Step, WaitTimes, is_hidden, step, unreachable_instance};
use super::poll_schedule::PollSchedule;
use super::stage_timer::{ClockReading, DisplayClock, Moment, StageTimers, is_checkpoint_due};
use super::stored::StoredKeys;
use super::transition::{KeyPolicy, next_stage_with};
use crate::key_set_id::KeySetId;
use crate::{AuthorityKeys, token_key};

/// How long before its expiry a CA is reported as due. An operator must start the rotation, and
/// external clients need weeks to trust the new CA.
const DUE_BEFORE_EXPIRY: time::Duration = time::Duration::days(90);
/// The status message for a CA that is due.
const ROTATION_NEEDED: &str = "CAs are not rotated automatically: increase \
                               certificateAuthority.rotation.certificateAuthorities, or run \
                               `pilothouse rotate certificate-authorities`";

/// Settings for the rotation of shared keys and CAs.
#[derive(Debug, Clone)]
pub struct RotationSettings {
    /// The key numbers from the command line.
    pub desired: DesiredKeys,
    /// The algorithm of new service account keys. If `None`, a rotation keeps the algorithm.
    pub token_algorithm: Option<TokenAlgorithm>,
    /// How long a new service account key is published before it signs. This gives external
    /// verifiers time to refresh their copy of the public keys.
    pub token_notice: Duration,
    /// How long an old service account key stays trusted after it stops signing. Must cover the
    /// longest token lifetime.
    pub token_overlap: Duration,
    /// The minimum time for which a retired encryption key still decrypts, for earlier snapshots of
    /// etcd.
    pub encryption_retention: Duration,
    /// How long a new CA is trusted before it signs, and how long an old CA stays trusted after the
    /// control plane stops using its certificates. This gives external clients time to update.
    pub authority_overlap: Duration,
    /// Whether a CA rotation waits for nodes that depend on the old CA. If not, it drops that CA
    /// without a report from cluster-bootstrap, which a tenant can keep from becoming ready.
    pub wait_for_nodes: bool,
}

/// A rotation stage cannot be stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("another replica updated the Secret first")]
    Conflict,
    #[error("Secret {0} does not exist")]
    SecretMissing(String),
    #[error("{}", .0.summary())]
    Api(#[from] ManagementError),
    #[error(transparent)]
    File(#[from] FileError),
}

/// The requested key numbers cannot be used, so all rotations wait. The message completes the phrase
/// "waiting for" on `/statusz`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DesiredError {
    #[error("ConfigMap {trust} and the Secrets to agree")]
    RolledBack { trust: String },
    #[error("{} to be readable", path.display())]
    Unreadable { path: PathBuf, source: FileError },
    #[error("{} to be readable", path.display())]
    Malformed { path: PathBuf, source: serde_json::Error },
}

/// Storage and instance discovery for rotations.
pub(crate) trait RotationBackend {
    /// Minimum time between two stored stages, so that all replicas can read the first.
    const SETTLE: Duration;

    /// The key numbers that are requested in addition to those on the command line.
    fn desired(&self) -> Result<DesiredKeys, DesiredError>;

    /// Polls all instances that the rotation affects. The result may include other instances.
    async fn instances(&self, target: RotationTarget) -> Result<Vec<InstanceStatus>, ManagementError>;

    /// Atomically replaces `before` with `after`. After an error, either version may be stored.
    async fn store(&self, id: KeySetId, before: &StoredKeys, after: &StoredKeys) -> Result<(), StoreError>;

    /// Publishes the generations and trust bundles. Called repeatedly, so it must be idempotent.
    fn publish(&self, keys: &AuthorityKeys, generations: &PublishedGenerations);
}

/// The instances as last polled for one rotation.
struct LastPoll {
    statuses: Result<Vec<InstanceStatus>, ManagementError>,
    schedule: PollSchedule,
}

/// What a poll means for the timer of the current stage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TimerState {
    Running,
    /// External clients cannot see the new key yet, so their notice period does not pass.
    Paused,
    /// The instances cannot be listed.
    Unknown,
}

/// What follows from a poll.
struct Plan {
    step: Step,
    timer: TimerState,
    /// Whether the rotation waits only for time to pass, so that polls can be rare.
    waits_for_timer: bool,
    /// The failure that keeps the rotation from advancing, if no instance can report it itself.
    obstacle: Option<String>,
    /// The number of the old CA, once no instance trusts it anymore.
    dropped_authority: Option<u64>,
}

impl Plan {
    /// The message of the wait. The poll schedule compares messages, which have deadlines in whole seconds.
    fn awaited(&self) -> Option<String> {
        match &self.step {
            Step::Wait(awaited) => Some(awaited.to_string()),
            Step::Idle | Step::Enter(_) => None,
        }
    }
}

/// Runs all rotations of one control plane.
pub(crate) struct Rotations<P> {
    keys: Rc<AuthorityKeys>,
    backend: P,
    settings: RotationSettings,
    registry: StatusRegistry,
    /// The last progress line of each rotation, so that only changes are logged.
    last_logged: RefCell<BTreeMap<RotationTarget, String>>,
    /// The zero point of [`Moment::monotonic`].
    started: Instant,
    timers: RefCell<StageTimers>,
    polls: RefCell<BTreeMap<RotationTarget, LastPoll>>,
    clock: RefCell<DisplayClock>,
    /// The number of the last CA whose removal from the bundles all instances have confirmed.
    dropped_authority: Cell<Option<u64>>,
}

impl<P: RotationBackend> Rotations<P> {
    pub(crate) fn new(
        keys: Rc<AuthorityKeys>,
        backend: P,
        settings: RotationSettings,
        registry: StatusRegistry,
    ) -> Self {
        keys.raise_admin_kubeconfig(settings.desired.admin_kubeconfig);
        Self {
            keys,
            backend,
            settings,
            registry,
            last_logged: RefCell::default(),
            started: Instant::now(),
            timers: RefCell::default(),
            polls: RefCell::default(),
            clock: RefCell::default(),
            dropped_authority: Cell::default(),
        }
    }

    /// Runs rotations forever. Safe to drop at any time, because all progress is stored.
    pub(crate) async fn run(&self) -> ! {
        loop {
            let desired = self.backend.desired().map(|desired| desired.highest_with(self.settings.desired));
            if let Ok(desired) = &desired {
                self.keys.raise_admin_kubeconfig(desired.admin_kubeconfig);
            }

            for target in RotationTarget::ALL {
                let now = self.moment();
                let Some(position) = self.observe_position(target, now) else { continue };
                match &desired {
                    Ok(desired) => {
                        let number = desired.of(target);
                        let waiting_for = self.advance(target, &position, number, now).await;
                        self.report(target, number, waiting_for);
                    }
                    // The requested number is unknown, and 0 requests no rotation.
                    Err(error) => self.report(target, 0, Some(error_chain(error))),
                }
            }

            self.report_expiry(OffsetDateTime::now_utc());
            self.registry
                .key_generation(PublishedGenerations::ADMIN_KUBECONFIG, self.keys.admin_kubeconfig());
            self.backend.publish(&self.keys, &self.published());
            self.registry.next_check(TICK).await;
        }
    }

    fn moment(&self) -> Moment {
        Moment { monotonic: self.started.elapsed(), wall: OffsetDateTime::now_utc() }
    }

    /// Updates the stage timers of a target. Returns the position of its least advanced key set.
    fn observe_position(&self, target: RotationTarget, now: Moment) -> Option<Position> {
        let wait_times = self.wait_times(target);
        let mut timers = self.timers.borrow_mut();
        let mut positions: Vec<Position> = Vec::new();
        for id in KeySetId::of(target) {
            let Some(stored) = self.keys.stored(*id).map(|stored| stored.stored_position()) else { continue };
            let elapsed = timers.observe(*id, &stored, wait_times.at(stored.position.stage), now);
            positions.push(Position { elapsed, ..stored.position });
        }

        let least_advanced = *positions.iter().min_by_key(|position| position.milestone())?;
        // Key sets enter a stage one after another, so use the shortest elapsed time. Key sets that
        // are already in a later stage are ignored.
        let same_stage = positions.iter().filter(|it| it.milestone() == least_advanced.milestone());
        Some(Position { elapsed: same_stage.filter_map(|position| position.elapsed).min(), ..least_advanced })
    }

    /// Takes one step of a rotation toward key number `desired`. Returns what the rotation is waiting
    /// for, or `None` if it is idle or has just entered a stage.
    async fn advance(
        &self,
        target: RotationTarget,
        position: &Position,
        desired: u64,
        now: Moment,
    ) -> Option<String> {
        // Do not poll instances unless a rotation is in progress.
        if position.is_idle(desired) {
            self.report_obstacle(target, None);
            return None;
        }

        let plan = self.poll_and_plan(target, position, desired, now).await;
        if plan.timer != TimerState::Unknown {
            let is_paused = plan.timer == TimerState::Paused;
            for id in KeySetId::of(target) {
                self.timers.borrow_mut().set_paused(*id, is_paused, self.moment());
            }
        }

        let stage = match plan.step {
            Step::Idle => return None,
            Step::Wait(awaited) => {
                self.report_obstacle(target, plan.obstacle);

                // The elapsed time is stored only if the poll has shown whether the timer should run.
                if plan.timer != TimerState::Unknown {
                    self.store_checkpoint(target, position).await;
                }
                return Some(awaited.to_string());
            }
            Step::Enter(stage) => stage,
        };

        let entered_at = OffsetDateTime::now_utc();
        for id in KeySetId::of(target) {
            if let Err(reason) = self.enter(*id, position, stage, entered_at).await {
                self.report_obstacle(target, Some(format!("is waiting for {reason}")));
                return Some(reason);
            }
        }
        self.report_obstacle(target, None);
        None
    }

    /// Reports a rotation as stalled once it has had any obstacle for 2 minutes without a break.
    /// `obstacle` completes the phrase "the certificate authority". `None` clears the report.
    fn report_obstacle(&self, target: RotationTarget, obstacle: Option<String>) {
        let problem = obstacle.map(|obstacle| {
            let message =
                format!("a rotation does not advance, because the certificate authority {obstacle}");
            let remedy = "repair the instance or object in the message, and check that no network policy \
                          blocks the certificate authority; the rotation then continues";

            // The `wait` command only reports this problem. Whether it keeps waiting for the rotation
            // depends on `RotationInProgress`.
            Problem { on_wait: OnWait::Report, ..Problem::new(Reason::Stalled, message, remedy) }
        });
        self.registry.stall(&format!("rotation of the {}", target.plural()), problem);
    }

    /// Plans the next step. While the rotation keeps waiting, the last poll is reused.
    /// A stage is entered only after a new poll.
    async fn poll_and_plan(
        &self,
        target: RotationTarget,
        position: &Position,
        desired: u64,
        now: Moment,
    ) -> Plan {
        if let Some(last) = self.polls.borrow().get(&target) {
            let plan = self.plan(target, position, desired, &last.statuses, now);
            self.request_authority_removal(&plan);
            if !last.schedule.is_due(plan.awaited().as_deref(), now.monotonic) {
                return plan;
            }
        }

        let statuses = self.backend.instances(target).await;
        let plan = self.plan(target, position, desired, &statuses, now);
        self.request_authority_removal(&plan);

        let mut polls = self.polls.borrow_mut();
        let mut schedule = polls.remove(&target).map_or_default(|last| last.schedule);
        schedule.polled(plan.awaited().as_deref(), plan.waits_for_timer, now.monotonic);
        polls.insert(target, LastPoll { statuses, schedule });
        plan
    }

    /// Has the number of the plan's dropped CA published, if there is one. cluster-bootstrap then
    /// removes that CA from `extension-apiserver-authentication`. Any earlier, an API server would
    /// have written it back.
    fn request_authority_removal(&self, plan: &Plan) {
        if let Some(number) = plan.dropped_authority {
            self.dropped_authority.set(Some(number));
        }
    }

    /// Asks the planner for the next step, and adds the waits that only one target has.
    fn plan(
        &self,
        target: RotationTarget,
        position: &Position,
        desired: u64,
        statuses: &Result<Vec<InstanceStatus>, ManagementError>,
        now: Moment,
    ) -> Plan {
        let statuses = match statuses {
            Ok(statuses) => statuses,
            Err(error) => {
                let step = Step::Wait(Awaited::InstanceList { error: error.summary() });
                let obstacle = Some(format!("cannot list the instances: {}", error.summary()));
                return Plan {
                    step,
                    timer: TimerState::Unknown,
                    waits_for_timer: false,
                    obstacle,
                    dropped_authority: None,
                };
            }
        };

        let confirmations: Vec<Confirmation> =
            statuses.iter().map(|status| self.confirmation(target, position, status)).collect();
        // The highest generation with which an instance reports having re-encrypted etcd's data.
        let rewritten = statuses.iter().filter_map(InstanceStatus::rewritten).max();
        let wait_times = self.wait_times(target);
        let display_time = self.advance_display_clock(now);
        let planned = step(target, position, desired, &confirmations, rewritten, display_time, wait_times);
        let only_time_remains = matches!(&planned, Step::Wait(awaited) if awaited.is_timer());

        let mut dropped_authority = None;
        let next = match target {
            RotationTarget::ServiceAccount => planned,
            RotationTarget::Encryption => wait_for_stored_objects(planned, position.generation, statuses),
            RotationTarget::CertificateAuthorities => {
                match self.wait_for_nodes_if_enabled(planned, position.stage, statuses) {
                    Step::Enter(Stage::Settled) => {
                        dropped_authority = Some(position.key);
                        settle_after_authority_removal(position, desired, statuses)
                    }
                    other => other,
                }
            }
        };

        let is_key_hidden = is_hidden(target, position, &confirmations, wait_times);
        Plan {
            step: next,
            timer: if is_key_hidden { TimerState::Paused } else { TimerState::Running },
            waits_for_timer: only_time_remains,
            obstacle: if only_time_remains { None } else { unreachable_instance(target, &confirmations) },
            dropped_authority,
        }
    }

    /// Checks whether an instance uses the current keys of `target`.
    fn confirmation(
        &self,
        target: RotationTarget,
        position: &Position,
        status: &InstanceStatus,
    ) -> Confirmation {
        let confirmed = match target {
            RotationTarget::ServiceAccount => {
                status.has_keys(SharedKeySet::ServiceAccount, position.generation)
            }
            RotationTarget::Encryption => status.has_keys(SharedKeySet::Encryption, position.generation),
            RotationTarget::CertificateAuthorities => {
                status.has_authorities(&self.keys).and_then(|()| status.has_backed_up(&self.keys))
            }
        };
        Confirmation { name: status.name.clone(), component: status.component, confirmed }
    }

    /// Amends the `next` step of a CA rotation for the nodes that depend on the old CA.
    fn wait_for_nodes_if_enabled(&self, next: Step, stage: Stage, statuses: &[InstanceStatus]) -> Step {
        if self.settings.wait_for_nodes {
            wait_for_nodes(next, stage, &nodes(statuses, &self.keys))
        } else {
            next
        }
    }

    /// Returns the wall-clock time for status messages, and logs a jump of the system clock.
    fn advance_display_clock(&self, moment: Moment) -> OffsetDateTime {
        let ClockReading { now, jump } = self.clock.borrow_mut().advance(moment);
        if let Some(by) = jump {
            tracing::warn!(
                %by,
                "the system clock jumped or the machine was suspended; rotations count only observed time"
            );
        }
        now
    }

    /// Periodically stores the time elapsed in a stage, so that a restart does not reset the wait.
    async fn store_checkpoint(&self, target: RotationTarget, position: &Position) {
        let Some(elapsed) = position.elapsed else { return };
        let wait = self.wait_times(target).at(position.stage);

        for id in KeySetId::of(target) {
            let Some(before) = self.keys.stored(*id) else { continue };
            let stored = before.position();
            let checkpoint = stored.elapsed.unwrap_or_default();
            if stored.milestone() != position.milestone() || !is_checkpoint_due(elapsed, checkpoint, wait) {
                continue;
            }

            let now = OffsetDateTime::now_utc();
            let Some(after) = before.with_checkpoint(*id, self.keys.manifest_hash(), elapsed, now) else {
                continue;
            };
            let outcome = match self.backend.store(*id, &before, &after).await {
                Ok(()) => self.keys.adopt(*id, after).map_err(|error| error.to_string()),
                // After a conflict, the next refresh reads the other replica's elapsed time.
                Err(error) => Err(error.to_string()),
            };
            if let Err(reason) = outcome {
                tracing::debug!(
                    key_set = %id,
                    error = reason,
                    "cannot store the elapsed time of the rotation; retrying"
                );
            }
        }
    }

    /// Stores the next stage of one key set, unless an earlier attempt or another replica already
    /// did. The error says what the rotation is waiting for.
    async fn enter(
        &self,
        id: KeySetId,
        position: &Position,
        stage: Stage,
        now: OffsetDateTime,
    ) -> Result<(), String> {
        let Some(before) = self.keys.stored(id) else { return Ok(()) };
        if before.position().milestone() != position.milestone() {
            return Ok(());
        }

        let policy = KeyPolicy {
            tokens: self.settings.token_algorithm,
            retention: self.settings.encryption_retention,
        };
        let after = next_stage_with(id, &before, stage, self.keys.manifest_hash(), now, policy)
            .map_err(|error| error_chain(&error))?;

        let stored = self.backend.store(id, &before, &after).await;
        stored.map_err(|reason| format!("the {id} to be stored: {reason}"))?;
        self.keys.adopt(id, after).map_err(|error| format!("the {id} to be usable: {error}"))?;

        // Publish immediately. Otherwise the reconciler would log the difference as a manual edit.
        self.backend.publish(&self.keys, &self.published());
        Ok(())
    }

    fn wait_times(&self, target: RotationTarget) -> WaitTimes {
        let (notice, overlap) = match target {
            RotationTarget::ServiceAccount => (self.settings.token_notice, self.settings.token_overlap),
            // A request may encrypt with the key that was first in the list when the request began.
            RotationTarget::Encryption => (Duration::ZERO, REQUEST_TIMEOUT),
            RotationTarget::CertificateAuthorities => {
                (self.settings.authority_overlap, self.settings.authority_overlap)
            }
        };
        WaitTimes { settle: P::SETTLE, notice, overlap }
    }

    /// The generations and signers to publish.
    pub(crate) fn published(&self) -> PublishedGenerations {
        let retired_authority = self.retired_authority();
        let encryption = self.observe_position(RotationTarget::Encryption, self.moment());
        let wait_times = self.wait_times(RotationTarget::Encryption);

        PublishedGenerations {
            key_sets: self.generations(),
            signers: self.signers(),
            rewrite_stored: encryption.and_then(|position| position.rewrite_generation(wait_times)),
            encryption_keys: self.keys.encryption_key_names(),
            admin_kubeconfig: Some(self.keys.admin_kubeconfig()),
            retired_authority,
            restored: self.keys.are_restored(),
        }
    }

    /// The number of the newest CA that is no longer trusted, or `None` if no CA was retired yet.
    fn retired_authority(&self) -> Option<u64> {
        // The rotation to CA `key` has retired the CA before it. The first CA has the number 1.
        let position = self.observe_position(RotationTarget::CertificateAuthorities, self.moment());
        let by_finished_rotation = position.filter(|it| it.key > 1).map(|it| it.key - 1);

        // `dropped_authority` is ahead of that in the last stage of a rotation, but does not survive
        // a restart. `max` prefers any number to `None`.
        by_finished_rotation.max(self.dropped_authority.get())
    }

    /// The generation of each key set, by its published name.
    fn generations(&self) -> BTreeMap<String, u64> {
        let mut generations = BTreeMap::new();
        for id in *KeySetId::ALL {
            let Some(stored) = self.keys.stored(id) else { continue };
            generations.insert(id.published_name(), stored.keys.generation);

            // The cluster-signing set is the cluster CA itself, so it has that CA's generation.
            if id == KeySetId::Authority(Authority::Cluster) {
                generations.insert(SharedKeySet::ClusterSigning.name().to_owned(), stored.keys.generation);
            }
        }
        generations
    }

    /// The fingerprint of each CA's signing certificate, by the CA's name.
    fn signers(&self) -> BTreeMap<String, String> {
        Authority::ALL
            .into_iter()
            .filter_map(|it| Some((it.name().to_owned(), self.keys.authority(it)?.fingerprint.clone())))
            .collect()
    }

    /// Reports the expiry of each signing CA on `/statusz`, because CAs are not rotated
    /// automatically.
    fn report_expiry(&self, now: OffsetDateTime) {
        for authority in Authority::ALL {
            let Some(signing) = self.keys.authority(authority) else { continue };
            let renew_at = rotation_due(signing.not_before, signing.not_after);
            self.registry.certificate(CertificateStatus {
                profile: PublishedGenerations::of_authority(authority),
                not_before: signing.not_before,
                not_after: signing.not_after,
                renew_at,
                reload: ReloadBehavior::NeedsRestart,
                last_failure: (now >= renew_at).then(|| ROTATION_NEEDED.to_owned()),
                failed_dependency: None,
            });
        }
    }

    /// Returns a problem if the current service account key, whose number is `key`, does not have the
    /// requested algorithm. Only a rotation changes the algorithm.
    fn unapplied_algorithm(&self, key: u64) -> Option<Problem> {
        let requested = self.settings.token_algorithm?;
        let stored = self.keys.stored(KeySetId::Shared(SharedKeySet::ServiceAccount))?;
        if token_key::algorithm(&stored.keys) == Some(requested) {
            return None;
        }

        let message = format!("tokens are signed with {requested} only after the next rotation");
        let remedy = format!(
            "set certificateAuthority.rotation.serviceAccountKey to {}, or run `pilothouse rotate \
             service-account-key`",
            key + 1
        );
        Some(Problem::new(Reason::RotationNeeded, message, remedy))
    }

    /// Reports a rotation's progress on `/statusz`, and logs it when it changes.
    fn report(&self, target: RotationTarget, desired: u64, waiting_for: Option<String>) {
        let Some(position) = self.observe_position(target, self.moment()) else { return };
        let in_progress = waiting_for.is_some() || !position.is_idle(desired);

        if target == RotationTarget::ServiceAccount {
            let unapplied = if in_progress { None } else { self.unapplied_algorithm(position.key) };
            self.registry.problem("serviceAccountAlgorithm", unapplied);
        }

        let stage = position.describe(target);
        let line = match &waiting_for {
            Some(awaited) => format!("{}: {stage}; waiting for {awaited}", target.plural()),
            None => format!("{}: {stage}", target.plural()),
        };
        self.registry.rotation(RotationStatus {
            key_set: target.key_set(),
            key: position.in_use(),
            generation: position.generation,
            in_progress,
            phase: Some(position.stage.phase()),
            stage,
            waiting_for,
        });

        let previous = self.last_logged.borrow_mut().insert(target, line.clone());
        if previous.as_ref() == Some(&line) {
            return;
        }
        // An idle key set is not worth a line at startup.
        if previous.is_some() || in_progress {
            tracing::info!(generation = position.generation, "{line}");
        }
        self.report_reason();
    }

    /// Lists the rotations that are in progress in the reason on `/statusz`.
    fn report_reason(&self) {
        let rotations = self.registry.document().rotations;
        let last_logged = self.last_logged.borrow();
        let mut parts = vec![READY];
        for (target, line) in &*last_logged {
            if rotations.iter().any(|it| it.key_set == target.key_set() && it.in_progress) {
                parts.push(line);
            }
        }

        // Do not overwrite the reason of a replica that is shutting down.
        if self.registry.document().state == State::Running {
            self.registry.reason(&parts.join("; "));
        }
    }
}

/// Ends a CA rotation once the old CA is removed from the hosted cluster. A tenant can block that
/// removal, but must not block the next rotation with it.
fn settle_after_authority_removal(position: &Position, desired: u64, statuses: &[InstanceStatus]) -> Step {
    let is_next_requested = desired > position.in_use();
    if is_next_requested || is_authority_removed(position.key, statuses) {
        Step::Enter(Stage::Settled)
    } else {
        Step::Wait(Awaited::AuthorityRemoval)
    }
}

/// Returns when a CA with this validity period is due. A short-lived CA is due only in its last quarter.
fn rotation_due(not_before: OffsetDateTime, not_after: OffsetDateTime) -> OffsetDateTime {
    not_after - DUE_BEFORE_EXPIRY.min((not_after - not_before) / 4_i32)
}

#[cfg(test)]
mod tests;
