//! `pilothouse restore`: replaces the data of a control plane with a state from its backup (ADR 74).
//!
//! `prepare` builds and checks the data while the API serves. This module then fences the API servers,
//! stores the last write, and lets a member switch the cluster record. The fence names the restore, so a
//! later run can tell from the record whether an interrupted one has switched.

mod content;
mod error;
mod instances;
mod prepare;
mod rules;

use std::time::Duration;

use backup::service::in_place::{self as service, CurrentKeys, StoredState};
use base_names::Component;
use base_telemetry::{error_chain, print_stderr};
use etcd_api::in_place::Request;
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use supervisor_runtime::RESTORE_FENCE;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use self::error::RestoreError;
use self::instances::{Connection, Instances};
use self::prepare::{Prepared, connect_backup, prepare, sync_members};
pub(crate) use self::prepare::{RestoreRequest, SelectedState};
use crate::commands::Target;
use crate::local::shell_quote;

const API_SERVERS: [Component; 1] = [Component::KubeApiserver];
/// These would act on their cache of the replaced data.
const CONTROLLERS: [Component; 4] = [
    Component::KubeControllerManager,
    Component::KubeScheduler,
    Component::CloudControllerManager,
    Component::ClusterBootstrap,
];
/// The time for the other members to copy the data, and again for the first base of the new timeline.
const HEALTH_TIMEOUT: Duration = Duration::from_mins(15);
/// The time for the members to confirm the switch, or that there was none.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);
/// Remedies for instances that are only starting would mislead.
const USUAL_START: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A restore that has stopped the API servers. It is the value of the fence.
#[derive(Serialize, Deserialize)]
struct Switch {
    id: String,
    state: SelectedState,
    /// The last state before the switch, once it is stored.
    previous: Option<StoredState>,
}

impl Switch {
    async fn read(instances: &Instances<'_>) -> Result<Option<Self>, RestoreError> {
        let parse = |fence: String| serde_json::from_str(fence.strip_prefix(RESTORE_FENCE)?).ok();
        instances.fence().await?.map(|fence| parse(fence).ok_or(RestoreError::Moved)).transpose()
    }

    async fn write(&self, instances: &Instances<'_>) -> Result<(), RestoreError> {
        instances.set_fence(Some(&format!("{RESTORE_FENCE}{}", serde_json::json!(self)))).await
    }

    /// Stops the API, stores the last write and commits the prepared data.
    async fn commit(
        &mut self,
        instances: &Instances<'_>,
        prepared: &mut Prepared,
    ) -> Result<(), RestoreError> {
        print_stderr("Stopping the API servers.");
        self.write(instances).await?;
        let switch = async {
            instances.replace(&API_SERVERS).await?;
            if prepared.serves {
                print_stderr("Storing the last write.");
                self.previous = Some(prepared.backup.call(service::Request::Flush).await?);
                self.write(instances).await?;
            }
            check_keys(prepared).await?;
            print_stderr("Switching etcd to the restored data.");
            prepared.member.call(Request::Commit { id: self.id.clone(), is_backed_up: prepared.serves }).await
        };
        // New controllers wait for a ready API server, so they cannot fill their caches from a stopping one.
        let (switched, replaced) = join(switch, instances.replace(&CONTROLLERS)).await;
        // Their supervisors also restart them, but only after they have seen the new revision.
        if let Err(error) = replaced {
            print_stderr(&format!("Warning: {}.", error_chain(&error)));
        }
        switched
    }

    /// Lets the API servers start once only one etcd cluster can serve. Returns whether that is the
    /// restored one.
    async fn finish(&self, instances: &Instances<'_>, target: &Target) -> Result<bool, RestoreError> {
        let began = Instant::now();
        let attempt = async || {
            let waited = began.elapsed();
            let (_, states) = sync_members(instances).await?;
            let has_switched =
                rules::has_switched(&states, &self.id, waited).ok_or(RestoreError::Undecided)?;
            if Self::read(instances).await?.is_some_and(|current| current.id == self.id) {
                instances.set_fence(None).await?;
            }
            Ok(has_switched)
        };
        Box::pin(retry(FINISH_TIMEOUT, attempt)).await.map_err(|error| RestoreError::StillFenced {
            unfence: target.command("unfence"),
            source: Box::new(error),
        })
    }

    /// Describes a switch that has taken place.
    fn result(&self, target: &Target, identity: &str) -> String {
        let restored = format!("Restored {}.", self.state.target);
        let Some(StoredState { timeline, revision }) = &self.previous else { return restored };
        format!(
            "{restored} To undo this, run:\n  {} --identity {identity} --timeline {} --revision {revision} --yes",
            target.command("restore"),
            shell_quote(timeline.as_ref())
        )
    }
}

/// Runs the command. `print` writes a result to stdout. `outage` is locked while an interruption would
/// leave the API stopped.
pub(crate) async fn restore(
    target: &Target,
    request: &RestoreRequest,
    outage: &Mutex<()>,
    print: impl Fn(&str),
) -> Result<(), RestoreError> {
    let (instances, identity) = (Instances::open(target).await?, shell_quote(&request.identity_file));
    if let Some(interrupted) = Switch::read(&instances).await? {
        // The other command may still run.
        if let Some(busy) = sync_members(&instances).await.err().filter(RestoreError::is_busy) {
            return Err(busy);
        }
        if !request.confirmed {
            return Err(RestoreError::Interrupted(target.command("unfence")));
        }
        print_stderr("Ending an interrupted restore.");
        if interrupted.finish(&instances, target).await? {
            print(&interrupted.result(target, &identity));
            // The only member with the restored data may have lost its volume since then.
            if rules::may_have_data(&sync_members(&instances).await?.1) {
                until_healthy(&instances, target, None).await?;
                if interrupted.state == request.state {
                    return Ok(());
                }
            }
        }
    }
    let mut prepared = Box::pin(prepare(&instances, request)).await.map_err(RestoreError::unchanged)?;
    print(&prepared.summary);
    check_before_outage(&instances, target, &mut prepared).await.map_err(RestoreError::unchanged)?;
    if !request.confirmed {
        print("Nothing was changed. Add --yes to restore this state.");
        return Ok(());
    }

    let outage = outage.lock().await;
    let id = format!("{:032x}", rand::random::<u128>());
    let mut switch = Switch { id, state: request.state.clone(), previous: None };
    let committed = Box::pin(switch.commit(&instances, &mut prepared)).await;
    drop(prepared.member);
    // The response to a commit can get lost, so the cluster record decides.
    if !switch.finish(&instances, target).await? {
        committed.map_err(RestoreError::unchanged)?;
    }
    print(&switch.result(target, &identity));
    drop(outage);
    until_healthy(&instances, target, Some(prepared.backup)).await
}

/// Ends the fence of a move or of an interrupted restore. Returns the message for the operator.
pub(crate) async fn unfence(target: &Target) -> Result<String, RestoreError> {
    let instances = Instances::open(target).await?;
    let outcome = match (Switch::read(&instances).await, &instances) {
        (Ok(Some(switch)), _) if switch.finish(&instances, target).await? => {
            switch.result(target, "FILE") + "\n"
        }
        (Ok(Some(_)), _) => "The interrupted restore has not changed the data.\n".to_owned(),
        (Ok(None) | Err(RestoreError::Moved), Instances::Hosted(release)) => {
            crate::backup::unfence(release).await?;
            String::new()
        }
        (Ok(None), _) => return Ok("The control plane is not fenced.".to_owned()),
        (Err(error), _) => return Err(error),
    };
    Ok(outcome + "Removed the fence. Follow the start with `pilothouse status`.")
}

/// Finds what would fail the switch, while that costs no outage.
async fn check_before_outage(
    instances: &Instances<'_>,
    target: &Target,
    prepared: &mut Prepared,
) -> Result<(), RestoreError> {
    if let Target::Hosted(access) = target {
        crate::backup::check_cluster_is_paused(access, print_stderr).await?;
    }
    let (components, status) =
        ([&API_SERVERS[..], &CONTROLLERS].concat(), Box::pin(target.observer().await?.status()).await?);
    components.iter().flat_map(|component| status.of(*component)).try_for_each(rules::check_restart)?;
    instances.check_replaceable(&components).await?;
    if prepared.serves {
        prepared.backup.call::<StoredState>(service::Request::Flush).await?;
    }
    check_keys(prepared).await?;
    instances.fence().await?.map_or(Ok(()), |_| Err(RestoreError::Moved))
}

async fn check_keys(prepared: &mut Prepared) -> Result<(), RestoreError> {
    let keys: CurrentKeys = prepared.backup.call(service::Request::Keys).await?;
    if keys.id == prepared.keys_id { Ok(()) } else { Err(RestoreError::KeysChanged) }
}

/// Until the new timeline has a base, the latest state in the backup is the one from before the restore.
/// `lock` keeps another restore from taking the starting members for a lost quorum.
async fn until_healthy(
    instances: &Instances<'_>,
    target: &Target,
    lock: Option<Connection>,
) -> Result<(), RestoreError> {
    let wait = async {
        print_stderr("Waiting for the control plane and its backup. You can interrupt this safely.");
        target.wait(HEALTH_TIMEOUT, false, USUAL_START).await?;
        drop(lock);
        let flush =
            async || connect_backup(instances).await?.call::<StoredState>(service::Request::Flush).await;
        retry(HEALTH_TIMEOUT, flush).await?;
        print_stderr("The control plane is ready, and its backup continues.");
        Ok(())
    };
    Box::pin(wait).await.map_err(|error| RestoreError::Unhealthy(Box::new(error)))
}

async fn retry<T>(
    timeout: Duration,
    attempt: impl AsyncFn() -> Result<T, RestoreError>,
) -> Result<T, RestoreError> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}
