//! Applies the steps of a plan to a control plane, and checks it after each step.

use std::cell::RefCell;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde_json::json;
use tokio::sync::RwLock;
use tokio::time::{Instant, sleep, timeout};

use super::checks::{self, Evidence};
use super::fake_nodes;
use super::health::{HealthMonitor, LONG_OUTAGE, LONG_SLOWNESS};
use super::model::{Model, Rejection, UndoKind};
use super::plan::{Event, Plan, TimedEvent};
use crate::etcd::{check_members_agree, move_leader};
use crate::plane::find_target;
use crate::slow_disk::SlowDisk;
use crate::{
    Backups, CHANGE_TIMEOUT, Change, Fault, Load, LocalPlane, Place, Plane, SETTLE_TIMEOUT, SMALLEST,
    Settled, Values, eventually, values,
};

/// How long a check may fail before that is a violation, because an API server may be restarting. On one
/// machine, this is also the time from the last fault until everything is ready.
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a retired credential may work. An API server caches tokens for 10 s.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(20);
const HEALTH_INTERVAL: Duration = Duration::from_secs(3);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The values that an operator has to repeat in a restore.
const RESTORED_VALUES: [&str; 7] = [
    "network.",
    "nodes.joinAddress",
    "apiServer.externalAddresses",
    "apiServer.certSANs",
    "apiServer.serviceAccountIssuers",
    "apiServer.encryption.",
    "certificateAuthority.rotation.encryptionKeyRetention",
];

/// The result of a run. It ends at the first step with a violation.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The number of steps that passed their checks.
    pub steps: usize,
    /// The number of faults and changes in these steps.
    pub events: usize,
    /// What was wrong after the next step.
    pub violations: Vec<String>,
}

/// The backup of the control plane.
pub(super) struct Backup {
    /// The store as this process reaches it.
    pub(super) store: Backups,
    /// The values with which the control plane restores from it.
    pub(super) restore_values: Values,
}

struct Run<'a, P> {
    plane: &'a P,
    backup: Option<&'a Backup>,
    has_nodes: bool,
    model: RefCell<Model>,
    /// One entry for each finished step.
    evidence: Vec<Evidence>,
    violations: RefCell<Vec<String>>,
}

/// Runs `plan` on a control plane that has its starting configuration. No step begins after `deadline`.
pub(super) async fn run(
    plane: &impl Plane,
    backup: Option<&Backup>,
    plan: &Plan,
    deadline: Option<Instant>,
) -> Outcome {
    let model = RefCell::new(Model::new(plan.values.clone()));
    let mut run = Run {
        plane,
        backup,
        has_nodes: plan.nodes,
        model,
        evidence: Vec::new(),
        violations: RefCell::default(),
    };
    if plan.nodes {
        eventually("the Nodes register", SETTLE_TIMEOUT, async || fake_nodes::register(plane).await).await;
    }

    let mut outcome = Outcome::default();
    let start: &[TimedEvent] = &[];
    for (number, events) in [start].into_iter().chain(plan.steps.iter().map(Vec::as_slice)).enumerate() {
        if number > 0 && deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            break;
        }

        println!("step {number} of {} ({})", plan.steps.len(), plan.about);
        let began = Instant::now();
        Box::pin(run.step(events)).await;
        outcome.violations = run.violations.take();
        if !outcome.violations.is_empty() {
            plane.print_diagnostics().await;
            break;
        }

        println!("step {number} passed after {:.0?}", began.elapsed());
        outcome.steps = number;
        outcome.events += events.len();
    }
    outcome
}

impl<P: Plane> Run<'_, P> {
    async fn step(&mut self, events: &[TimedEvent]) {
        let (mut faults, mut changes) = (Vec::new(), Vec::new());
        for timed in events {
            match &timed.event {
                Event::Fault(fault) => faults.push(fault),
                Event::Change(change) => changes.push(change),
            }
        }
        let returns_to = changes.iter().find_map(|change| self.model.borrow().step_restored_by(change));
        // Clients prevent sleep, and a restore takes back their writes.
        let sleeps = changes.contains(&&Change::Sleep);
        let has_clients = !sleeps && !changes.iter().any(|change| change.restored_step().is_some());
        if !faults.is_empty() {
            self.attempt("preparing the faults", self.plane.prepare_for(&faults)).await;
        }
        let mut load = None;
        if has_clients && !events.is_empty() {
            load = self.attempt("starting the clients", Load::on(self.plane)).await;
        }
        let mut health = HealthMonitor::default();
        let work = async {
            self.apply_all(events, load.as_ref()).await;
            self.attempt("completing the changes", self.settle()).await;
        };
        tokio::select! {
            () = Box::pin(work) => {}
            () = Box::pin(monitor_health(self.plane, &mut health)), if !sleeps => {}
        }
        self.violations.get_mut().extend(health.violation);
        let is_outage = |fault: &&Fault| matches!(fault, Fault::Stall { lasts, .. } if *lasts >= LONG_OUTAGE);
        if faults.iter().any(is_outage) && health.agreed_outages == 0 {
            self.violations.get_mut().push("the verdict never showed the outage".to_owned());
        }
        if load.is_none() {
            load = self.attempt("starting the clients", Load::on(self.plane)).await;
        }

        Box::pin(self.check_cluster(load.as_ref())).await;
        if let Some(step) = returns_to {
            let before = &self.evidence[step].configuration;
            self.check("the rollback restores the cluster", async || {
                checks::rolled_back(self.plane, before).await
            })
            .await;
        }
        let step = self.model.borrow().step();
        let evidence = self.check("the API works", async || checks::collect(self.plane, step).await).await;
        if let Some(load) = load {
            Box::pin(self.check_clients(load, health.agreed_outages)).await;
        }
        if let Some(evidence) = evidence {
            self.evidence.push(evidence);
            self.model.get_mut().finish_step();
            Box::pin(self.check_backup()).await;
        }
    }

    /// Starts each event on time, and waits until all are over.
    async fn apply_all(&self, events: &[TimedEvent], load: Option<&Load>) {
        let began = Instant::now();
        // Faults share this lock. An event that needs them to be over takes it alone.
        let faults = RwLock::new(());
        let apply = async |timed: &TimedEvent| {
            println!("  {:.1?}: {}", began.elapsed(), timed.text());
            load.inspect(|load| load.mark(&timed.text()));
            self.attempt(&timed.text(), self.apply(&timed.event, load)).await;
        };

        let started = stream::iter(events).filter_map(async |timed| {
            sleep(timed.after).await;
            match timed.event {
                Event::Fault(Fault::LoseVolume(_)) | Event::Change(Change::Sleep) => {
                    let _alone = faults.write().await;
                    apply(timed).await;
                    None
                }
                Event::Fault(_) => Some((timed, Some(faults.read().await))),
                Event::Change(_) => Some((timed, None)),
            }
        });
        started
            .for_each_concurrent(None, async |(timed, guard)| {
                apply(timed).await;
                drop(guard);
            })
            .await;
    }

    async fn apply(&self, event: &Event, load: Option<&Load>) {
        let change = match event {
            Event::Change(change) => change,
            Event::Fault(Fault::SlowVolume { .. }) if !SlowDisk::is_available() => {
                return println!("  skipped: this machine cannot throttle a disk");
            }
            Event::Fault(fault @ Fault::SlowVolume { member, lasts, .. }) if *lasts >= LONG_SLOWNESS => {
                let name = find_target(self.plane, *member, async |replica| Some(replica.name)).await;
                return Box::pin(self.slow_down_leader(&name, fault)).await;
            }
            Event::Fault(fault) => {
                if let (Fault::ClockJump { seconds, .. }, Some(load)) = (fault, load) {
                    load.record_clock_jump(*seconds);
                }
                return self.plane.inject(fault).await;
            }
        };

        let undo = self.model.borrow().undo.as_ref().map(|undo| undo.kind);
        match (change, undo) {
            (Change::SetForbidden(values), _) => {
                if let Err(error) = self.plane.set_values(values).await {
                    println!("  rejected: {}", error.trim().lines().last().unwrap_or_default());
                    return self.model.borrow_mut().reject();
                }
            }
            (Change::RollBack, Some(UndoKind::Nothing)) => {}
            (Change::RollBack, Some(UndoKind::Sync)) => {
                self.plane.apply(&Change::SyncForbidden(Values::new())).await;
            }
            (Change::Restore { step }, _) => self.restore(*step).await,
            (Change::RestoreInPlace { step }, _) => {
                let (store, revision) =
                    (&self.backup.expect("the plan has a backup").store, self.evidence[*step].revision);
                store
                    .restore_in_place(self.plane, &[&format!("--revision={revision}"), "--yes"])
                    .await
                    .unwrap();
            }
            _ => self.plane.apply(change).await,
        }

        self.model.borrow_mut().apply(change);
    }

    /// Makes `member` the leader, and checks the reaction to its slow disk.
    async fn slow_down_leader(&self, member: &str, fault: &Fault) {
        eventually("the member leads", CHECK_TIMEOUT, async || move_leader(self.plane, member).await).await;
        let avoided = eventually("the slow disk is reported and avoided", LONG_SLOWNESS, async || {
            self.plane.status().await.check_slow_disk_avoided(member)
        });
        tokio::join!(self.plane.inject(fault), avoided);
    }

    async fn restore(&self, step: usize) {
        let mut restore = self.backup.expect("the plan has a backup").restore_values.clone();
        let timeline = eventually("the backup has a timeline", CHECK_TIMEOUT, async || {
            self.plane.status().await.backup().and_then(|backup| backup.timeline.clone()).ok_or("not yet")
        });
        restore.extend(values(json!({
            "restore.revision": self.evidence[step].revision,
            "acceptedChanges": [format!("drop-timeline/{}", timeline.await)],
        })));
        self.plane.recreate(&restore).await;
    }

    /// `pilothouse wait` returns, and reports a rejection exactly if the model expects one.
    async fn settle(&self) {
        let expected = self.model.borrow().rejection();
        let is_rollback = self.model.borrow().undo.is_none();
        // After a rollback, the rejection remains until the rejecting Pod is gone.
        let timeout = if is_rollback { CHECK_TIMEOUT } else { Duration::ZERO };
        let rollout = if P::PLACE == Place::Local { CHECK_TIMEOUT } else { CHANGE_TIMEOUT };
        eventually("the result of `pilothouse wait`", timeout, async || {
            match (self.plane.until_settled(rollout).await, expected) {
                (Settled::Complete, Rejection::Required) => Err("a forbidden change is complete".to_owned()),
                (Settled::Rejected(message), Rejection::Never) => Err(message),
                _ => Ok(()),
            }
        })
        .await;
    }

    #[expect(clippy::await_holding_refcell_ref, reason = "no event is in progress")]
    async fn check_cluster(&self, load: Option<&Load>) {
        let (plane, model) = (self.plane, self.model.borrow());
        let namespace = load.map_or("default", Load::namespace);
        tokio::join!(
            self.check("acknowledged Secrets are readable", async || checks::secrets(plane, &model).await),
            self.check_credentials(plane, &model),
            self.check("Pods reach the API", async || checks::service_address(plane).await),
            self.check("etcd has its members", async || checks::member_list(plane, &model).await),
            self.check("the API and all members agree", async || check_members_agree(plane, namespace).await),
            self.check("the verdict is right", async || checks::verdict(
                &plane.status().await,
                model.rejection(),
                if self.has_nodes { &fake_nodes::EXPECTED_PROBLEMS } else { &[] },
            )),
        );
        if self.has_nodes {
            self.check("the nodes keep their address", async || fake_nodes::check(plane).await).await;
        }
        if model.step() > 0 {
            self.check("Secrets are encrypted", async || checks::encryption(plane).await).await;
        }
    }

    async fn check_credentials(&self, plane: &impl Plane, model: &Model) -> Option<()> {
        let check = async |valid| checks::credentials(plane, model, &self.evidence, valid).await;
        let current = self.check("current credentials work", async || check(true).await).await;
        let retired =
            eventually("retired credentials do not work", REVOCATION_TIMEOUT, async || check(false).await);
        current.and(self.attempt("check failed", retired).await)
    }

    /// The clients lost no write, missed no event, and saw no two leaders.
    async fn check_clients(&self, load: Load, agreed_outages: u32) {
        let Some(report) = self.attempt("the last checks of the clients", load.report()).await else {
            return;
        };
        println!(
            "  {} requests succeeded and {} failed; longest gap of writes {:.1} s; the verdict showed an \
             outage {agreed_outages} times",
            report.succeeded(),
            report.failed(),
            report.longest_write_gap.seconds,
        );
        self.violations.borrow_mut().extend(report.problems());
    }

    /// Once the status calls the last Secret restorable, a new control plane on this machine gets it,
    /// along with the other Secrets and the current keys.
    #[expect(clippy::await_holding_refcell_ref, reason = "no event is in progress")]
    async fn check_backup(&self) {
        let (Some(backup), Some(last)) = (self.backup, self.evidence.last()) else { return };
        let is_stored = self.check("the backup has the last write", async || {
            let status = self.plane.status().await;
            let stored = status.backup().and_then(|backup| backup.latest_revision);
            if stored >= Some(last.revision.unsigned_abs()) {
                Ok(())
            } else {
                Err(format!("{:?}", status.backup()))
            }
        });
        if is_stored.await.is_none() {
            return;
        }

        let model = self.model.borrow();
        let mut values = model.applied_values().clone();
        values.retain(|key, _| RESTORED_VALUES.iter().any(|prefix| key.starts_with(prefix)));
        let flags = backup.store.restore_flags();
        let mut copy = LocalPlane::planned(&[&SMALLEST[..], &flags.each_ref().map(String::as_str)].concat());
        copy.start_with_values(&values);

        let restored = self.check("the backup restores", async || checks::secrets(&copy, &model).await).await;
        if restored.is_none() || self.check_credentials(&copy, &model).await.is_none() {
            self.violations.borrow_mut().push("the last violation is in a restored copy".to_owned());
            copy.print_diagnostics().await;
        }
    }

    /// Repeats a check until it passes, and records a violation if it never does.
    async fn check<T>(&self, what: &str, check: impl AsyncFnMut() -> Result<T, String>) -> Option<T> {
        self.attempt("check failed", eventually(what, CHECK_TIMEOUT, check)).await
    }

    /// Records a panic as a violation, so that faults still end and the other checks still run.
    async fn attempt<T>(&self, what: &str, work: impl Future<Output = T>) -> Option<T> {
        let panic = match AssertUnwindSafe(Box::pin(work)).catch_unwind().await {
            Ok(result) => return Some(result),
            Err(panic) => panic,
        };
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let message = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic");
        self.violations.borrow_mut().push(format!("{what}: {message}"));
        None
    }
}

/// Compares the verdict with a write of its own, until it is dropped.
async fn monitor_health(plane: &impl Plane, monitor: &mut HealthMonitor) {
    let began = Instant::now();
    loop {
        // Both can panic while the management cluster or the kubeconfig is gone.
        let observe = async { tokio::join!(plane.status(), timeout(WRITE_TIMEOUT, checks::write(plane))) };
        if let Ok((status, written)) = AssertUnwindSafe(Box::pin(observe)).catch_unwind().await {
            let written = written.unwrap_or_else(|_| Err("timeout".to_owned()));
            monitor.observe(began.elapsed(), status.verdict.health, &written);
        }
        sleep(HEALTH_INTERVAL).await;
    }
}
