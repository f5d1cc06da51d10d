//! Carries out the steps that stop the API, switch etcd to the restored data and start the API again.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use base_names::Component;
use base_telemetry::{error_chain, print_stderr};
use etcd_api::in_place::Request;
use futures_util::future::join;
use supervisor_runtime::{Fence, Switch};
use tokio::time::Instant;

use super::copy::check_keys;
use super::instances::{Connection, Instances, retry};
use super::members::sync_members;
use super::prepare::{FLUSH_TIMEOUT, NO_UNDO, Prepared};
use super::rules;
use super::steps::{Next, Outcome, Step, Undo, next_step};
use crate::commands::Target;

const API_SERVERS: [Component; 1] = [Component::KubeApiserver];
/// The components that restart, because they would act on their cache of the replaced data.
const CONTROLLERS: [Component; 4] = [
    Component::KubeControllerManager,
    Component::KubeScheduler,
    Component::CloudControllerManager,
    Component::ClusterBootstrap,
];
/// The time for the members to confirm the result, and again for the removal of the fence.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);
const ABORTED: &str = "the etcd member has aborted the restore; run the command again";
pub(super) const FENCED_FOR_MOVE: &str =
    "the release is fenced for a move; if no copy of it runs elsewhere, run `pilothouse unfence` first";

/// The result of a restore that has removed its fence.
pub(super) enum Finished {
    /// etcd has the restored data. `lock` is the connection to etcd-backup, if this command has one.
    Switched { switch: Switch, lock: Option<Box<Connection>> },
    /// etcd has its old data, for this reason.
    Aborted(anyhow::Error),
}

/// Switches to the `prepared` data. Without such data, finishes the interrupted restore `switch`. After an
/// error, the API servers are still stopped.
pub(super) async fn run(
    instances: &Instances<'_>,
    target: &Target,
    switch: Switch,
    prepared: Option<Prepared>,
) -> Result<Finished> {
    let (mut step, undo) = match &prepared {
        Some(prepared) => (Step::FIRST, prepared.undo),
        None => (Step::AFTER_INTERRUPTION, Undo::Impossible),
    };
    let mut driver = Driver { instances, switch, prepared, lock: None };
    // The cause to report if no step fails, but the cluster record shows no switch.
    let mut last_error = anyhow!(ABORTED);

    loop {
        let outcome = match Box::pin(driver.execute(step)).await {
            Ok(outcome) => outcome,
            Err(error) => {
                last_error = error;
                Outcome::Failed
            }
        };

        match next_step(step, outcome, undo) {
            Next::Step(next) => step = next,
            Next::Finished { has_switched: true } => {
                return Ok(Finished::Switched { switch: driver.switch, lock: driver.lock });
            }
            Next::Finished { has_switched: false } => return Ok(Finished::Aborted(last_error)),
            Next::StillFenced => {
                let unfence = target.command("unfence");
                return Err(last_error.context(format!(
                    "the API servers are still stopped (run the command again, or run `{unfence}`)"
                )));
            }
        }
    }
}

/// Carries out the steps of one restore.
struct Driver<'a, 'b> {
    instances: &'a Instances<'b>,
    switch: Switch,
    /// `None` from [`Step::Confirm`] on.
    prepared: Option<Prepared>,
    /// The connection to etcd-backup, which outlasts `prepared` to keep other restores out.
    lock: Option<Box<Connection>>,
}

impl Driver<'_, '_> {
    async fn execute(&mut self, step: Step) -> Result<Outcome> {
        let instances = self.instances;
        match step {
            Step::Fence => {
                print_stderr("Stopping the API servers.");
                self.write_fence().await?;
            }
            Step::StopApiServers => stop_api_servers(instances).await?,
            Step::StoreLastWrite => {
                print_stderr("Storing the last write.");
                let stored = self.prepared()?.backup.flush(FLUSH_TIMEOUT).await?.context(NO_UNDO)?;
                self.switch.previous = Some(stored);
                self.write_fence().await?;
            }
            Step::PrepareCommit => {
                let prepared = self.prepared()?;
                check_keys(&mut prepared.backup, &prepared.keys_id).await?;
            }
            Step::Commit => {
                print_stderr("Switching etcd to the restored data.");
                let id = self.switch.id.clone();
                let prepared = self.prepared()?;
                prepared.member.call::<()>(Request::Commit { id, may_serve: prepared.serves }).await?;
            }
            Step::Confirm => {
                // This closes the connection to the member, which serves one client at a time.
                self.lock = self.prepared.take().map(|prepared| Box::new(prepared.backup));
                let has_switched = confirm(instances, &self.switch.id).await?;
                return Ok(Outcome::Confirmed { has_switched });
            }
            Step::Unfence { .. } => retry(FINISH_TIMEOUT, async || self.remove_fence().await).await?,
        }
        Ok(Outcome::Done)
    }

    fn prepared(&mut self) -> Result<&mut Prepared> {
        self.prepared.as_mut().context(ABORTED)
    }

    async fn write_fence(&self) -> Result<()> {
        self.instances.set_fence(Some(&Fence::Restore(self.switch.clone()))).await
    }

    /// Removes the fence of this restore. A fence that another command has set meanwhile stays.
    async fn remove_fence(&self) -> Result<()> {
        match self.instances.fence().await? {
            Some(Fence::Restore(current)) if current.id == self.switch.id => {
                self.instances.set_fence(None).await
            }
            Some(Fence::Move { .. }) => bail!(FENCED_FOR_MOVE),
            Some(Fence::Restore(_)) | None => Ok(()),
        }
    }
}

/// Kills the API servers and the controllers. The fence keeps the new API servers from starting.
async fn stop_api_servers(instances: &Instances<'_>) -> Result<()> {
    // New controllers wait for a ready API server, so they cannot fill their caches from a stopping one.
    let (stopped, restarted) = join(instances.replace(&API_SERVERS), instances.replace(&CONTROLLERS)).await;
    // The restore can continue, because a controller's supervisor restarts it when it sees the new revision.
    if let Err(error) = restarted {
        print_stderr(&format!("Warning: {}.", error_chain(&*error)));
    }
    stopped
}

/// Waits until only one etcd cluster can serve. Returns whether that is the one of the restore `id`.
async fn confirm(instances: &Instances<'_>, id: &str) -> Result<bool> {
    let began = Instant::now();
    let attempt = async || {
        let waited = began.elapsed();
        let members = sync_members(instances).await?;
        rules::has_switched(&members.states, id, waited)
            .context("the etcd members do not agree on the current cluster yet")
    };
    Box::pin(retry(FINISH_TIMEOUT, attempt)).await
}

/// Checks for what is known to fail the switch. No API server has been stopped yet, so a failure
/// here causes no outage.
pub(super) async fn check_before_outage(
    instances: &Instances<'_>,
    target: &Target,
    prepared: &mut Prepared,
    confirmed: bool,
) -> Result<()> {
    if let Target::Hosted(access) = target {
        crate::backup::check_cluster_is_paused(access).await?;
    }

    let components = [&API_SERVERS[..], &CONTROLLERS].concat();
    let status = Box::pin(target.observer().await?.status()).await?;
    for instance in components.iter().flat_map(|component| status.of(*component)) {
        rules::check_restart(instance)?;
    }
    instances.check_replaceable(&components).await?;

    // The backup can have failed while the copy was built.
    if confirmed && prepared.undo == Undo::Required {
        prepared.backup.flush(FLUSH_TIMEOUT).await?.context(NO_UNDO)?;
    }

    check_keys(&mut prepared.backup, &prepared.keys_id).await?;
    // The fence of an interrupted restore was removed earlier, so a fence now is that of a move.
    ensure!(instances.fence().await?.is_none(), FENCED_FOR_MOVE);
    Ok(())
}
