//! `pilothouse list`: one line for each control plane.

use std::collections::BTreeSet;
use std::fmt;
use std::io::Write as _;
use std::pin::pin;

use anyhow::Result;
use base_names::Component;
use base_status::NodeCount;
use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use tabwriter::TabWriter;
use time::OffsetDateTime;
use verdict::{Condition, ControlPlaneStatus, Finding, Health, InstanceStatus, Verdict};

use super::inventory::{Inventory, KeptState, ReleaseId};
use crate::commands::target::Observer;
use crate::local::{ClusterName, StatePaths, state_root};
use crate::status::{Access, Pacer};
use crate::terminal::Progress;

/// The most control planes that are queried or wait for a dead node. A node has up to 250 Pods.
const MAX_PENDING: usize = 250;

/// One control plane, as printed by `pilothouse list -o json`.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Summary {
    /// Null for a local control plane.
    namespace: Option<String>,
    name: String,
    /// The API servers' versions. There are two during an upgrade.
    versions: BTreeSet<String>,
    health: ListedHealth,
    /// Only reachable nodes count as ready.
    nodes: Option<NodeCount>,
    backup: &'static str,
    /// The reason of the problem that decides the health, why the status cannot be read, or what an
    /// uninstall has left.
    reason: String,
    conditions: Vec<Condition>,
    problems: Vec<Finding>,
}

impl Summary {
    /// Returns whether the control plane is known to be available and not degraded, or is uninstalled.
    pub(crate) fn is_healthy(&self) -> bool {
        match self.health {
            ListedHealth::Unknown => false,
            // An uninstall keeps state by default.
            ListedHealth::Uninstalled => true,
            ListedHealth::Known(health) => health.is_healthy(),
        }
    }
}

/// The column HEALTH. Each value is one word, in the table and in JSON.
#[derive(Debug, Clone, Copy, Default, Serialize)]
enum ListedHealth {
    /// The status cannot be read.
    #[default]
    Unknown,
    /// Only the state that an uninstall has kept exists.
    Uninstalled,
    #[serde(untagged)]
    Known(Health),
}

impl fmt::Display for ListedHealth {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => formatter.write_str("Unknown"),
            Self::Uninstalled => formatter.write_str("Uninstalled"),
            Self::Known(health) => write!(formatter, "{health}"),
        }
    }
}

/// Summarizes the control planes in the default state directories. There are none if the parent of
/// those directories is missing or unreadable.
pub(crate) async fn list_local() -> Vec<Summary> {
    let Some(entries) = state_root().and_then(|root| root.read_dir().ok()) else { return Vec::new() };
    let directories: BTreeSet<_> = entries.flatten().map(|entry| entry.path()).collect();

    let mut summaries = Vec::new();
    for path in directories {
        let Some(name) = path.file_name().and_then(|it| it.to_str()?.parse::<ClusterName>().ok()) else {
            continue;
        };
        let paths = StatePaths::new(path).with_flags(format!(" --name {name}"));
        if paths.manifest().exists() {
            summaries.push(summarize(None, name.to_string(), Observer::Local(&paths, &name).status().await));
        }
    }
    summaries
}

/// Summarizes the releases of the chart, and the state that uninstalls have left. A release whose
/// status cannot be read is listed as unknown.
pub(crate) async fn list_hosted(access: &Access<()>, all_namespaces: bool) -> Result<Vec<Summary>> {
    let inventory = Inventory::open(access, all_namespaces).await?;
    let installed = inventory.installed().await?;

    // A label that is not a valid release name is skipped.
    let control_planes = installed.iter().filter_map(|it| Some((it, inventory.control_plane(it)?)));
    let pacer = Pacer::default();
    let requests = stream::iter(control_planes).map(async |(release, hosted)| {
        let status = Box::pin(hosted.status_in_turn(&pacer)).await;
        summarize(Some(hosted.connection().namespace.clone()), release.name.clone(), status)
    });

    let mut responses = pin!(requests.buffer_unordered(MAX_PENDING));
    let mut summaries = Vec::new();
    let progress = Progress::on_stderr();
    while let Some(summary) = responses.next().await {
        summaries.push(summary);
        progress.show(&format!("Read {} of {} control planes", summaries.len(), installed.len()));
    }
    drop(progress);

    // A failure here must not hide the control planes that run.
    match inventory.kept_state(&installed).await {
        Ok(kept) => summaries.extend(kept.into_iter().map(|(release, state)| uninstalled(release, &state))),
        Err(error) => base_telemetry::print_stderr(&format!(
            "pilothouse: warning: uninstalled releases are not shown: {error:#}"
        )),
    }

    summaries.sort_by(|one, other| (&one.namespace, &one.name).cmp(&(&other.namespace, &other.name)));
    Ok(summaries)
}

/// Summarizes an uninstalled release.
fn uninstalled(release: ReleaseId, state: &KeptState) -> Summary {
    Summary {
        namespace: Some(release.namespace),
        name: release.name,
        health: ListedHealth::Uninstalled,
        backup: "Unknown",
        reason: state.to_string(),
        ..Summary::default()
    }
}

/// Summarizes a control plane. If its status could not be read, it is unknown and not healthy.
fn summarize(namespace: Option<String>, name: String, status: Result<ControlPlaneStatus>) -> Summary {
    let unknown =
        Summary { namespace, name, health: ListedHealth::Unknown, backup: "Unknown", ..Summary::default() };
    let status = match status {
        Ok(status) => status,
        Err(error) => return Summary { reason: base_telemetry::error_chain(&*error), ..unknown },
    };

    let verdict = Verdict::of(&status, OffsetDateTime::now_utc());
    Summary {
        versions: status.of(Component::KubeApiserver).filter_map(version).collect(),
        nodes: status.nodes(),
        reason: verdict.cause().map_or_default(|it| it.problem.reason.to_string()),
        health: ListedHealth::Known(verdict.health),
        conditions: verdict.conditions.into(),
        problems: verdict.problems,
        backup: backup_state(&status),
        ..unknown
    }
}

/// Returns the version that an API server serves, if it has reported one.
fn version(server: &InstanceStatus) -> Option<String> {
    // A supervisor reports the version of its binary only while it emulates an older one.
    let suffix = if server.signals.binary_version.is_some() { "(emulated)" } else { "" };
    Some(server.signals.kubernetes_version.clone()? + suffix)
}

/// Returns the word for the column BACKUP.
fn backup_state(status: &ControlPlaneStatus) -> &'static str {
    if status.is_paused() && status.has(Component::EtcdBackup) {
        return "Paused";
    }

    // If there are several instances, a ready one counts.
    let Some(service) = status.of(Component::EtcdBackup).max_by_key(|it| it.ready) else { return "Off" };
    let Some(backup) = &service.backup else { return "Unknown" };

    let is_restorable = backup.earliest.is_some();
    if backup.verification_failure.is_some() {
        "Damaged"
    } else if service.ready && backup.failure.is_none() && is_restorable {
        "OK"
    } else {
        "NotReady"
    }
}

/// Formats the summaries with aligned columns.
pub(crate) fn list_table(summaries: &[Summary]) -> String {
    let mut writer = TabWriter::new(Vec::new());
    // Writing to a Vec cannot fail.
    let _ = writeln!(writer, "NAMESPACE\tNAME\tVERSION\tHEALTH\tNODES\tBACKUP\tREASON");
    for summary in summaries {
        let _ = writeln!(writer, "{}", table_row(summary));
    }
    String::from_utf8_lossy_owned(writer.into_inner().unwrap_or_default())
}

/// Returns the cells of a control plane, separated by tabs.
fn table_row(summary: &Summary) -> String {
    let versions: Vec<&str> = summary.versions.iter().map(String::as_str).collect();
    let version_cell = if versions.is_empty() { "-".to_owned() } else { versions.join(",") };
    let nodes = summary.nodes.map(|count| format!("{}/{}", count.ready, count.total));
    let cells = [
        summary.namespace.as_deref().unwrap_or("(local)"),
        &summary.name,
        &version_cell,
        &summary.health.to_string(),
        nodes.as_deref().unwrap_or("-"),
        summary.backup,
        &summary.reason,
    ];

    // Each cell is cut to 200 characters on one line, because its text can come from any user's
    // Pods.
    cells.map(|cell| format!("{cell:.200}").replace(char::is_whitespace, " ")).join("\t")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_health_is_the_same_word_in_json_and_in_the_table() {
        for (health, word, is_healthy) in [
            (ListedHealth::Unknown, "Unknown", false),
            (ListedHealth::Uninstalled, "Uninstalled", true),
            (ListedHealth::Known(Health::Ready), "Ready", true),
            (ListedHealth::Known(Health::Degraded), "Degraded", false),
        ] {
            let summary = Summary { health, ..Summary::default() };
            assert_eq!(serde_json::json!(summary)["health"], word);
            assert_eq!(table_row(&summary).split('\t').nth(3), Some(word));
            assert_eq!(summary.is_healthy(), is_healthy);
        }
    }
}
