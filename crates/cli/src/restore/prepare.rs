//! Builds and checks the data that will replace a whole cluster. The control plane keeps serving.

use std::time::Duration;

use anyhow::{Context as _, Result};
use base_telemetry::print_stderr;
use etcd_api::in_place as member;
use etcd_api::staging::Change;
use serde_json::json;
use supervisor_runtime::channel::ChannelError;
use supervisor_runtime::config::Config;
use supervisor_runtime::records::RecordedSettings;

use super::content::{Content, Report};
use super::copy::{self, RestoredCopy};
use super::instances::{Connection, Instances};
use super::members::{SyncedMembers, connect_backup, sync_members};
use super::request::RestoreRequest;
use super::rules;
use super::steps::Undo;
use crate::commands::Target;

/// How long to wait for a backup that is catching up, if the restore depends on it.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);
/// The same wait in a preview or with `--discard-data`, which continue in any case.
pub(super) const OPTIONAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const NO_UNDO: &str =
    "cannot store the current state (repair the backup, or add --discard-data to restore without an undo)";

/// A restore that only lacks the switch. Dropping it deletes the restored copy.
pub(super) struct Prepared {
    pub(super) backup: Connection,
    pub(super) member: Connection,
    /// Whether etcd serves, so that its last write can be stored.
    pub(super) serves: bool,
    pub(super) undo: Undo,
    /// The IDs of the KMS keys that an undo must confirm.
    pub(super) undo_kms_keys: Vec<String>,
    /// Identifies the keys for which the data was prepared.
    pub(super) keys_id: String,
    /// The target and the effects of the switch, for the operator.
    pub(super) summary: String,
}

/// Builds and checks a copy of the requested state on one member's volume. Replaces no data.
pub(super) async fn prepare(
    instances: &Instances<'_>,
    control_plane: &Target,
    request: &RestoreRequest,
) -> Result<Prepared> {
    let identity = backup::restore::read_identity(&request.identity_file)?;

    let mut backup = connect_backup(instances).await?;
    let SyncedMembers { builder, states } = sync_members(instances).await?;
    let is_latest = request.state.target == backup::store::Target::Latest;
    rules::check_members(&states, is_latest, request.discard_data)?;
    let serves = rules::serves(&states);

    let keys = copy::open_keys(&mut backup, identity).await?;
    let undo = if serves { flush_and_decide_undo(&mut backup, request).await? } else { Undo::Impossible };

    let RestoredCopy { mut member, encryption, description, version_difference, settings, config } =
        Box::pin(copy::build(instances, control_plane, request, &mut backup, &builder, &keys)).await?;
    let report = compare_and_reencrypt(&mut member, Content::new(encryption), serves).await?;
    member.transfer::<()>(member::Request::Finish, &[]).await?;

    let mut differences = changed_settings(config.as_ref(), &settings, &report);
    differences.extend(version_difference);
    let summary = summary(&description, &report, &differences, serves);
    Ok(Prepared {
        backup,
        member,
        serves,
        undo,
        undo_kms_keys: report.undo_kms_keys,
        keys_id: keys.id,
        summary,
    })
}

/// Tries to store etcd's current revision. That shows whether an undo is possible, and makes the last
/// seconds available as a target.
async fn flush_and_decide_undo(backup: &mut Connection, request: &RestoreRequest) -> Result<Undo> {
    print_stderr("Checking the backup.");
    let is_optional = request.discard_data || !request.confirmed;
    let stored = backup.flush(if is_optional { OPTIONAL_FLUSH_TIMEOUT } else { FLUSH_TIMEOUT }).await?;

    let undo = Undo::decide(stored.is_ok(), request.discard_data);
    if let Err(cause) = stored {
        let needs_discard_data = undo.is_none();
        if needs_discard_data && request.confirmed {
            return Err(cause).context(NO_UNDO);
        }
        print_stderr(&format!("Warning: if you restore now, you cannot undo it: {cause}."));
    }
    // Only a preview gets here without a decision. It shows the restore that `--discard-data` would
    // do.
    Ok(undo.unwrap_or(Undo::Impossible))
}

/// Passes the current and the restored objects through `content`, and writes the objects that it
/// has encrypted again to the copy. This runs in the command, so that etcd's Pods never see the
/// keys.
async fn compare_and_reencrypt(
    member: &mut Connection,
    mut content: Content,
    serves: bool,
) -> Result<Report> {
    if serves {
        while let Some(page) = read_page(member, member::Request::ReadCurrent).await? {
            for object in &page {
                content.add_current(object);
            }
        }
    }

    while let Some(page) = read_page(member, member::Request::ReadRestored).await? {
        let mut writes = Vec::new();
        for object in &page {
            writes.extend(content.add_restored(object, rand::random()));
        }

        if !writes.is_empty() {
            member.transfer::<()>(member::Request::Apply, &Change::encode_all(writes)).await?;
        }
    }

    Ok(content.finish()?)
}

/// Returns the next objects, or `None` at their end.
async fn read_page(member: &mut Connection, request: member::Request) -> Result<Option<Vec<Change>>> {
    let ((), data) = member.transfer(request, &[]).await?;
    let page = Change::decode_all(&data).map_err(|_| member.error(ChannelError::Unexpected))?;
    Ok(if page.is_empty() { None } else { Some(page) })
}

/// Describes the settings in which the restored `kubeadm-config` differs from the current values.
/// Returns nothing if either is unknown. A difference is no error, because a tenant can edit that
/// ConfigMap.
fn changed_settings(config: Option<&Config>, record: &RecordedSettings, report: &Report) -> Vec<String> {
    let (Some(stored), Some(config)) = (&report.kubeadm_config, config) else {
        return Vec::new();
    };

    let configured = config.nodes.join_address.as_ref().or(config.advertise.join.address.as_ref());
    let join_address =
        configured.map(ToString::to_string).or_else(|| record.nodes.as_ref()?.join_address.clone());

    let network = &config.network;
    let values = json!({
        "clusterName": config.cluster_name,
        "nodes": {"joinAddress": join_address},
        "network": {
            "serviceSubnets": network.service_subnets,
            "podSubnets": network.pod_subnets,
            "dnsDomain": network.dns_domain,
        },
    });
    etcd_import::changed_settings(stored, &values)
}

fn summary(target: &str, report: &Report, differences: &[String], serves: bool) -> String {
    let mut lines = vec![
        format!("Target: {target}"),
        format!(
            "The copy works. Objects: {}. Encrypted objects checked: {}.",
            report.objects, report.decrypted
        ),
    ];

    if report.needing_kms > 0 {
        lines.push(format!(
            "Not checked, because only your KMS plugin decrypts them: {}.",
            report.needing_kms
        ));
    }

    lines.push(format!("\n{report}"));
    if !differences.is_empty() {
        lines.push(format!("These settings keep their current values:\n  {}\n", differences.join("\n  ")));
    }
    if !serves {
        let warning = "etcd is not serving, so writes after the end of the backup cannot be saved.\n";
        lines.push(warning.to_owned());
    }

    lines.join("\n")
}
