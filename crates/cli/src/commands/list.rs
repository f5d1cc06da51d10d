//! `pilothouse list`: one line for each control plane.

use std::collections::BTreeSet;
use std::io::Write as _;

use anyhow::Result;
use base_names::Component;
use futures_util::{StreamExt as _, stream};
use net::health::NodeCount;
use serde::Serialize;
use tabwriter::TabWriter;
use time::OffsetDateTime;
use verdict::{Condition, ControlPlaneStatus, Finding, Verdict};

use crate::commands::target::Observer;
use crate::local::{ClusterName, StatePaths, state_root};
use crate::status::{Access, HostedControlPlane};

/// The number of control planes that are queried at once. Each takes one connection per Pod.
const CONCURRENCY: usize = 4;

/// One control plane, as printed by `pilothouse list -o json`.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Summary {
    /// Null for a local control plane.
    namespace: Option<String>,
    name: String,
    /// The API servers' versions. There are two during an upgrade.
    versions: BTreeSet<String>,
    health: String,
    /// Only reachable nodes count as ready.
    nodes: Option<NodeCount>,
    backup: &'static str,
    /// The reason of the problem that decides the health, or why the status cannot be read.
    reason: String,
    conditions: Vec<Condition>,
    problems: Vec<Finding>,
    #[serde(skip)]
    is_healthy: bool,
}

impl Summary {
    /// Returns whether the control plane is known to be available and not degraded.
    pub(crate) fn is_healthy(&self) -> bool {
        self.is_healthy
    }
}

/// Summarizes the control planes in the default state directories.
pub(crate) async fn list_local() -> Vec<Summary> {
    let entries = state_root().and_then(|root| root.read_dir().ok()).into_iter().flatten().flatten();
    let mut summaries = Vec::new();
    for path in entries.map(|entry| entry.path()).collect::<BTreeSet<_>>() {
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

/// Summarizes the releases of the chart. A release whose status cannot be read is listed as unknown.
pub(crate) async fn list_hosted(access: &Access<()>, all_namespaces: bool) -> Result<Vec<Summary>> {
    let releases = HostedControlPlane::find_all(access, all_namespaces).await?;
    let summaries = stream::iter(releases).map(async |(name, mut hosted)| {
        summarize(Some(hosted.connection().namespace.clone()), name, hosted.status().await)
    });
    let mut summaries: Vec<Summary> = summaries.buffer_unordered(CONCURRENCY).collect().await;
    summaries.sort_by(|one, other| (&one.namespace, &one.name).cmp(&(&other.namespace, &other.name)));
    Ok(summaries)
}

fn summarize(namespace: Option<String>, name: String, status: Result<ControlPlaneStatus>) -> Summary {
    let unknown =
        Summary { namespace, name, health: "Unknown".to_owned(), backup: "Unknown", ..Summary::default() };
    let status = match status {
        Ok(status) => status,
        Err(error) => return Summary { reason: base_telemetry::error_chain(&*error), ..unknown },
    };
    let servers = || status.of(Component::KubeApiserver);
    let verdict = Verdict::of(&status, OffsetDateTime::now_utc());
    let service = status.of(Component::EtcdBackup).max_by_key(|it| it.ready);
    let backup = match service.map(|it| (it.ready, &it.backup)) {
        _ if status.is_paused() && status.has(Component::EtcdBackup) => "Paused",
        None => "Off",
        Some((_, None)) => "Unknown",
        Some((_, Some(it))) if it.verification_failure.is_some() => "Damaged",
        Some((true, Some(it))) if it.failure.is_none() && it.earliest.is_some() => "OK",
        Some(_) => "NotReady",
    };
    Summary {
        versions: servers()
            .filter_map(|it| {
                let suffix = if it.signals.binary_version.is_some() { "(emulated)" } else { "" };
                Some(it.signals.kubernetes_version.clone()? + suffix)
            })
            .collect(),
        nodes: status.nodes(),
        reason: verdict.cause().map(|it| it.problem.reason.to_string()).unwrap_or_default(),
        health: verdict.health.to_string(),
        is_healthy: verdict.is_healthy(),
        conditions: verdict.conditions.into(),
        problems: verdict.problems,
        backup,
        ..unknown
    }
}

/// Formats the summaries with aligned columns.
pub(crate) fn list_table(summaries: &[Summary]) -> String {
    let mut writer = TabWriter::new(Vec::new());
    // Writing to a Vec cannot fail.
    let _ = writeln!(writer, "NAMESPACE\tNAME\tVERSION\tHEALTH\tNODES\tBACKUP\tREASON");
    for it in summaries {
        let versions = it.versions.iter().cloned().reduce(|all, next| all + "," + &next);
        let nodes = it.nodes.map(|it| format!("{}/{}", it.ready, it.total));
        let [versions, nodes] = [&versions, &nodes].map(|it| it.as_deref().unwrap_or("-"));
        let cells = [
            it.namespace.as_deref().unwrap_or("(local)"),
            &it.name,
            versions,
            &it.health,
            nodes,
            it.backup,
            &it.reason,
        ];
        // The text comes from other people's Pods, so it could be huge or have several lines.
        let cells = cells.map(|cell| format!("{cell:.200}").replace(char::is_whitespace, " "));
        let _ = writeln!(writer, "{}", cells.join("\t"));
    }
    String::from_utf8_lossy(&writer.into_inner().unwrap_or_default()).into_owned()
}
