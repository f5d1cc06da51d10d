//! `pilothouse restore`: replaces the data of a control plane with a state from its backup
//! (`docs/design/backup.md#restore-in-place`).
//!
//! `prepare` builds and checks the data while the API serves. `switch` then fences the API servers, stores
//! the last write, and lets a member switch the cluster record. `steps` and `rules` make the decisions.
//! `namespace` instead adds the missing objects of one namespace to the running cluster.

mod content;
mod copy;
mod encryption;
mod instances;
mod members;
mod namespace;
mod prepare;
mod request;
mod rules;
mod steps;
mod switch;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use base_fs::shell_quote;
use base_names::Component;
use base_telemetry::{error_chain, print_stderr};
use etcd_planner::stored::Objection;
use supervisor_runtime::{Fence, StoredState, Switch};
use tokio::sync::Mutex;

use self::instances::{Connection, Instances, is_busy, retry};
use self::members::{connect_backup, sync_members};
pub(crate) use self::namespace::restore_namespace;
use self::prepare::prepare;
pub(crate) use self::request::{RestoreRequest, SelectedState};
use self::steps::Undo;
use self::switch::{FENCED_FOR_MOVE, Finished, check_before_outage};
use crate::commands::{Target, WaitOptions};

/// The time for the other members to copy the data.
const HEALTH_TIMEOUT: Duration = Duration::from_mins(15);
/// The time for the first base of the new timeline. etcd-backup ends the wait earlier if it fails.
const FIRST_BASE_TIMEOUT: Duration = Duration::from_mins(5);
/// How long to wait before printing remedies. Until then, an unready instance is probably still starting.
const USUAL_START: Duration = Duration::from_secs(45);
const UNCHANGED: &str = "the data was not changed";

/// Runs the command. `print` writes a result to stdout. `outage` is locked while an interruption would
/// leave the API stopped.
pub(crate) async fn restore(
    target: &Target,
    request: &RestoreRequest,
    outage: &Mutex<()>,
    print: impl Fn(&str),
) -> Result<()> {
    let instances = Instances::open(target).await?;
    let identity = lasting_path(&request.identity_file);
    // `undo_kms_keys` is known after `prepare`, and `previous` once the last write is stored.
    let mut requested = Switch {
        id: format!("{:032x}", rand::random::<u128>()),
        timeline: request.state.timeline.clone(),
        target: request.state.target.to_string(),
        previous: None,
        undo_kms_keys: Vec::new(),
    };

    if let Some(switched) = Box::pin(finish_interrupted(&instances, target, request.confirmed)).await? {
        print(&describe(&switched, target, &identity));
        // The only member with the restored data may have lost its volume since then.
        let members = sync_members(&instances).await?;
        if rules::may_have_data(&members.states) {
            until_healthy(&instances, target, None).await?;
            let is_same_request =
                switched.timeline == requested.timeline && switched.target == requested.target;
            if is_same_request {
                return Ok(());
            }
        }
    }

    let mut prepared = Box::pin(prepare(&instances, target, request)).await.context(UNCHANGED)?;
    print(&prepared.summary);
    check_before_outage(&instances, target, &mut prepared, request.confirmed).await.context(UNCHANGED)?;
    if !request.confirmed {
        let needs_discard_data = prepared.serves && prepared.undo == Undo::Impossible;
        print(if needs_discard_data {
            "Nothing was changed. Use --discard-data --yes to restore this state without an undo."
        } else {
            "Nothing was changed. Add --yes to restore this state. The whole cluster then goes back in time, and\n\
             its API stops briefly. To get only one namespace back, add --only-namespace."
        });
        return Ok(());
    }

    requested.undo_kms_keys.clone_from(&prepared.undo_kms_keys);
    let outage_guard = outage.lock().await;
    match Box::pin(switch::run(&instances, target, requested, Some(prepared))).await? {
        Finished::Switched { switch, lock } => {
            print(&describe(&switch, target, &identity));
            drop(outage_guard);
            until_healthy(&instances, target, lock).await
        }
        Finished::Aborted(cause) => Err(cause.context(UNCHANGED)),
    }
}

/// Removes the fence of an interrupted restore. Returns that restore if it has replaced the data.
async fn finish_interrupted(
    instances: &Instances<'_>,
    target: &Target,
    confirmed: bool,
) -> Result<Option<Switch>> {
    let interrupted = match instances.fence().await? {
        Some(Fence::Restore(switch)) => switch,
        Some(Fence::Move { .. }) => bail!(FENCED_FOR_MOVE),
        None => return Ok(None),
    };

    // A busy member means that the command that set the fence is still running. Other errors are
    // left to the switch, which retries.
    if let Err(error) = sync_members(instances).await
        && is_busy(&error)
    {
        return Err(error);
    }
    if !confirmed {
        bail!(
            "an interrupted restore has stopped the API servers; add --yes to continue, or run `{}`",
            target.command("unfence")
        );
    }

    print_stderr("Ending an interrupted restore.");
    Ok(match Box::pin(switch::run(instances, target, interrupted, None)).await? {
        Finished::Switched { switch, .. } => Some(switch),
        Finished::Aborted(_) => None,
    })
}

/// Ends the fence of a move or of an interrupted restore. Returns the message for the operator.
pub(crate) async fn unfence(target: &Target) -> Result<String> {
    let instances = Instances::open(target).await?;

    let mut outcome = String::new();
    match (instances.fence().await?, &instances) {
        (Some(Fence::Restore(interrupted)), _) => {
            outcome = match Box::pin(switch::run(&instances, target, interrupted, None)).await? {
                Finished::Switched { switch, .. } => describe(&switch, target, "FILE") + "\n",
                Finished::Aborted(_) => "The interrupted restore has not changed the data.\n".to_owned(),
            };
        }
        (_, Instances::Hosted(release)) => crate::backup::unfence(release).await?,
        (Some(Fence::Move { .. }), Instances::Local(..)) => instances.set_fence(None).await?,
        (None, Instances::Local(..)) => return Ok("The control plane is not fenced.".to_owned()),
    }

    Ok(format!("{outcome}Removed the fence. Follow the start with `{}`.", target.command("status")))
}

/// Formats the path of a file for a command that is run later, from any directory. A pipe will be gone by then.
fn lasting_path(file: &Path) -> String {
    match std::path::absolute(file) {
        Ok(path) if path.is_file() && !path.starts_with("/dev/fd") && path != Path::new("/dev/stdin") => {
            shell_quote(&path)
        }
        _ => "FILE".to_owned(),
    }
}

/// Describes a switch that has taken place, with the command that undoes it. `identity` is the text
/// that this command shows for `--identity`.
fn describe(switch: &Switch, target: &Target, identity: &str) -> String {
    let restored = format!("Restored {}.", switch.target);
    let Some(StoredState { timeline, revision }) = &switch.previous else {
        return restored + " This cannot be undone, because the backup may lack the last writes before it.";
    };

    let consent = Objection::kms_key_flags(&switch.undo_kms_keys) + " --yes";
    format!(
        "{restored} To undo this, run:\n  {} --identity {identity} --timeline {} --revision {revision} {}",
        target.command("restore"),
        shell_quote(timeline.as_ref()),
        consent.trim_start()
    )
}

/// Waits for the control plane, and then for its backup. A failing backup is only a warning
/// (`docs/design/backup.md#failing-backups`).
///
/// `lock` is the connection to etcd-backup, which serves one restore at a time. It stays open while
/// the members start, because another restore would mistake them for a cluster that has lost its
/// quorum.
async fn until_healthy(
    instances: &Instances<'_>,
    target: &Target,
    lock: Option<Box<Connection>>,
) -> Result<()> {
    print_stderr("Waiting for the control plane and its backup. You can interrupt this safely.");
    let options = WaitOptions {
        timeout: HEALTH_TIMEOUT,
        with_rotations: false,
        ignored: &[Component::EtcdBackup],
        first_report: USUAL_START,
    };
    Box::pin(target.wait(&options))
        .await
        .context("the data is restored, but the control plane is not healthy yet")?;
    drop(lock);

    let flush = async {
        let mut backup = retry(USUAL_START, async || connect_backup(instances).await).await?;
        backup.flush(FIRST_BASE_TIMEOUT).await
    };
    let cause = match Box::pin(flush).await {
        Ok(Ok(_)) => {
            print_stderr("The control plane is ready, and its backup continues.");
            return Ok(());
        }
        Ok(Err(cause)) => cause.to_string(),
        Err(error) => error_chain(&*error),
    };

    print_stderr(&format!(
        "The control plane is ready.\nWarning: the restored data may not be backed up yet: {cause}. \
         Follow the backup with `{}`.",
        target.command("status")
    ));
    Ok(())
}
