//! Replaces the bootstrap of an empty cluster with a recovery from a staged backup.
//!
//! The startup planner decides to bootstrap only if there is no cluster record and no member has
//! data. A restore therefore never overwrites a cluster.

use std::path::Path;
use std::time::Duration;

use base_telemetry::error_chain;
use etcd_api::staging::{Staging, Summary};
use etcd_planner::recovery::{RecoveryRequest, RecoverySource};
use pki_certificates::RuntimeDirectory;
use tokio::time::Instant;

use super::DEFAULT_BUMP_REVISION;
use super::files::{Request, Stage};
use super::state::Recovery;
use crate::error::StepError;
use crate::member::Member;
use crate::record::random_identifier;
use crate::volume::{VolumeError, VolumeFiles, io_error, remove_directory};

/// The time until a failed restore is tried again. An attempt may read the whole database.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const MAX_SUMMARY_BYTES: u64 = 16 * 1024;

/// Requests a recovery from the staged snapshot, and returns `None`. If there is no snapshot yet, or
/// an attempt has just failed, returns why the member must wait instead.
pub(crate) async fn restore_staged(
    member: &Member,
    recovery: &Recovery,
) -> Result<Option<String>, StepError> {
    let volume = &member.volume;
    let known = member.desired.known();
    let others: Vec<String> =
        known.iter().map(|it| it.name.clone()).filter(|name| *name != member.name).collect();

    if !volume.blocking(|volume| Ok(volume.staging().snapshot().exists())).await? {
        return Ok(Some(awaits_snapshot(&others)));
    }

    // After a failed attempt, its reason is reported until the next one is due.
    if let Some(response) = volume.blocking(VolumeFiles::recovery_response).await?
        && response.stage == Stage::Rejected
    {
        if recovery.restore_failed.get().is_none() {
            recovery.restore_failed.set(Some(Instant::now()));
        }
        if recovery.restore_failed.get().is_some_and(|noticed| noticed.elapsed() < RETRY_INTERVAL) {
            return Ok(Some(last_paragraph(&response.text)));
        }
        recovery.restore_failed.set(None);
    }

    let summary = volume.blocking(VolumeFiles::staged_summary).await?;
    let request = Request {
        nonce: random_identifier(),
        options: RecoveryRequest { source: RecoverySource::Snapshot, lost: others, discard_data: Vec::new() },
        bump_revision: DEFAULT_BUMP_REVISION,
        confirmed: true,
        staged: true,
        highest_revision: summary.map_or(0, |summary| summary.highest_revision),
    };

    volume.blocking(move |volume| volume.submit_staged_request(&request)).await?;
    Ok(None)
}

/// Tells the operator how to provide a snapshot. `others` are the names of the other members.
fn awaits_snapshot(others: &[String]) -> String {
    let lost: Vec<String> = others.iter().map(|name| format!(" --lost {name}")).collect();
    format!(
        "this control plane is set to be restored, so it does not start empty. If a backup is \
         configured, the first member restores it. To restore a snapshot file, run \
         `etcd-supervisor recover --snapshot FILE{}`",
        lost.concat()
    )
}

/// Returns why the member must not bootstrap, although no restore is configured. Kubelets trust
/// restored keys, and would stop all their Pods if they reached an empty cluster.
pub(crate) fn unfinished_restore(recovery: &Recovery) -> Option<String> {
    bootstrap_objection(&recovery.context.published)
}

fn bootstrap_objection(published: &Path) -> Option<String> {
    match RuntimeDirectory::read_generations(published) {
        Ok(generations) if !generations.restored => return None,
        Ok(_restored) => {}
        Err(error) => {
            return Some(format!("cannot tell whether the keys were restored: {}", error_chain(&error)));
        }
    }

    let objection = "the keys of this control plane came from a backup or from an imported cluster, so it \
                     does not start empty. Set the restore values or import.awaitSnapshot again, run \
                     `etcd-supervisor recover --snapshot FILE`, or uninstall the release and delete its \
                     state";
    Some(objection.to_owned())
}

/// The reasons at the end of a report, as one line.
fn last_paragraph(report: &str) -> String {
    report.trim().rsplit("\n\n").next().unwrap_or_default().replace("\n- ", " ")
}

impl VolumeFiles {
    pub(super) fn staging(&self) -> Staging {
        Staging::on_volume(&self.root)
    }

    pub(super) fn staged_summary(&self) -> Result<Option<Summary>, VolumeError> {
        let path = self.staging().summary();
        match base_fs::read_limited(&path, MAX_SUMMARY_BYTES) {
            Ok(bytes) => {
                serde_json::from_slice(&bytes).map_err(|source| VolumeError::Damaged { path, source })
            }
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes `request`, with the staged snapshot in the place of the `recover` command's copy.
    fn submit_staged_request(&self, request: &Request) -> Result<(), VolumeError> {
        self.remove_recovery_snapshots()?;

        // An aborted recovery deletes its snapshot. With a hard link, the staged file survives for the
        // next attempt.
        let link = self.recovery_snapshot(&request.nonce);
        std::fs::hard_link(self.staging().snapshot(), &link).map_err(io_error("create", &link))?;
        self.write_recovery_request(request)
    }

    pub(super) fn remove_staging(&self) -> Result<(), VolumeError> {
        // Freeing a file's blocks can take a second per GiB, and happens only when it is closed. The
        // snapshot is therefore held open, and closed by another thread while etcd starts.
        let snapshot = std::fs::File::open(self.staging().snapshot());
        remove_directory(self.staging().directory())?;
        let _closed_here_on_failure = std::thread::Builder::new().spawn(move || drop(snapshot));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use base_names::files;
    use pki_certificates::PublishedGenerations;

    use super::*;

    #[test]
    fn only_restored_keys_prevent_a_bootstrap() {
        let published = tempfile::tempdir().unwrap();
        assert_eq!(bootstrap_objection(published.path()), None);
        for restored in [false, true] {
            let content = PublishedGenerations { restored, ..PublishedGenerations::default() }.to_json();
            base_fs::write_public(&published.path().join(files::GENERATIONS), content.as_bytes()).unwrap();
            assert_eq!(bootstrap_objection(published.path()).is_some(), restored);
        }

        base_fs::write_public(&published.path().join(files::GENERATIONS), b"{").unwrap();
        assert!(bootstrap_objection(published.path()).unwrap().contains("cannot tell"));
    }
}
