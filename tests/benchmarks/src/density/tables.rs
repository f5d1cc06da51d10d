//! The tables of density.md.

use super::capacity::{GIB, Limit};
use super::hibernation::{Load, PERIOD, Results};
use super::usage::{Group, Usage, Use};
use crate::page::{Page, range};

/// The number of control planes that the page extrapolates to.
const MANY: f64 = 1000.0;

/// The groups whose use grows with the number of sleeping control planes.
const GROUPS: [(Group, &str); 5] = [
    (Group::Etcd, "etcd"),
    (Group::Pilothouse, "Pilothouse processes"),
    (Group::Runtime, "containerd, runc, CNI, sandboxes and init containers"),
    (Group::Nodes, "kubelet, kube-proxy and DNS"),
    (Group::Management, "The management cluster's control plane"),
];

pub(super) fn of(results: &Results) -> Page {
    let Results { control_planes, wakes, restarts, .. } = results;
    let summary = format!(
        "{} of {control_planes} writes succeeded, in a median of {}. Container restarts: {restarts}.",
        wakes.0.len(),
        range(wakes, 1, "s"),
    );
    let mut page = Page::of_this_run("density", &summary);
    cost(&mut page, results);
    needs(&mut page, results);
    limits(&mut page, results);
    page
}

fn total(usage: &Usage) -> Use {
    usage.sum(|group| GROUPS.iter().any(|(counted, _)| *counted == group))
}

/// Returns the millicores and MiB of one control plane.
fn each(results: &Results, all: Use) -> (f64, f64) {
    let count = f64::from(results.control_planes);
    (1000.0 * all.cpu_seconds / PERIOD.as_secs_f64() / count, all.mebibytes / count)
}

fn cost(page: &mut Page, results: &Results) {
    let usage = &results.asleep.usage;
    let row = |label: &str, all| {
        let (millicores, mebibytes) = each(results, all);
        [label.to_owned(), format!("{millicores:.1}"), format!("{mebibytes:.1}")]
    };
    let mut rows = GROUPS.map(|(group, label)| row(label, usage.of(group))).to_vec();
    rows.push(row("**Total**", total(usage)));
    page.table("cost", &["Processes", "CPU (millicores)", "Memory (MiB)"], rows);
}

fn needs(page: &mut Page, results: &Results) {
    let (reserved, count) = (results.reserved, f64::from(results.control_planes));
    let Load { usage, requests_per_second, watches, database_bytes } = &results.asleep;
    let (millicores, mebibytes) = each(results, total(usage));
    let rows = [
        ("Pods", reserved.pods, 0),
        ("Services", reserved.services, 0),
        ("CPU requests (cores)", reserved.cores, 2),
        ("Memory requests (GiB)", reserved.memory_bytes / GIB, 2),
        ("CPU in use while asleep (cores)", millicores / 1000.0, 3),
        ("Memory in use while asleep (GiB)", mebibytes / 1024.0, 3),
        ("Management API requests per second", requests_per_second / count, 2),
        ("Management API watches, including the kubelets'", watches / count, 1),
        ("Management database (MiB)", database_bytes / count / (GIB / 1024.0), 2),
    ];
    let rows = rows.map(|(what, one, decimals)| {
        [what.to_owned(), format!("{one:.decimals$}"), format!("{:.0}", one * MANY)]
    });
    page.table("needs", &["Resource", "One", "1,000"], rows);
}

fn limits(page: &mut Page, results: &Results) {
    let database_bytes = results.asleep.database_bytes / f64::from(results.control_planes);
    let node = results.reserved.node_limits();
    let cluster = results.reserved.cluster_limits(database_bytes);
    let row = |scope: &str, limit: Limit| {
        [scope.to_owned(), limit.name.to_owned(), limit.control_planes.to_string()]
    };
    let mut rows = node.map(|limit| row("Node", limit)).to_vec();
    rows.extend(cluster.map(|limit| row("Cluster", limit)));
    page.table("limits", &["Scope", "Limit", "Control planes that fit"], rows);
    let nodes = (MANY / node[0].control_planes).ceil();
    page.text("nodes", format!("1,000 control planes need {nodes} such nodes."));
}
