//! The tables of large-tenant.md.

use std::collections::BTreeSet;

use anyhow::Result;

use super::{Measurement, Part, Results, Workload};
use crate::page::{Page, range, ratio};
use crate::sample::Sample;
use crate::usage::{ProcessUsage, Usage};

const PAGE: &str = "large-tenant";

/// Replaces the tables of one part. Without a baseline, its comparisons are only printed.
pub(super) fn publish(part: Part, workload: &Workload, results: &Results) -> Result<()> {
    let conditions = format!(
        "{} nodes and {} Pods. Rounds: {}. Failed measurements: {}.",
        workload.nodes,
        workload.pods,
        results.pilothouse.len(),
        results.failures.len()
    );

    let (mut page, mut printed) = (Page::saved(PAGE)?, Page::new(PAGE));
    let compared = if results.bare.is_empty() { &mut printed } else { &mut page };

    if part == Part::Cluster {
        let conditions = format!("{conditions} Steady state: {} s.", workload.steady_time.as_secs());
        compared.describe_this_run("run", &conditions);
        comparison(compared, results, workload.pods);
        incidents(compared, results);
        costs(compared, results, workload.pods);
        page.describe_this_run("components-run", &conditions);
        components(&mut page, &results.pilothouse);
    } else {
        let name = if part == Part::Deployment { "deployment" } else { "deployment-single" };
        compared.describe_this_run(&format!("{name}-run"), &conditions);
        let scheduled =
            compare(results, "Time until all Pods are scheduled", 1, "s", &|it| it.scheduling.seconds);
        let rows = std::iter::once(scheduled).chain(common_rows(results));
        compared.table(name, &["One Deployment", "Bare", "Pilothouse", "Ratio"], rows);
    }

    printed.print();
    page.publish()
}

fn compare(
    results: &Results,
    title: &str,
    decimals: usize,
    unit: &str,
    value: &dyn Fn(&Measurement) -> f64,
) -> [String; 4] {
    let [bare, ours] = [&results.bare, &results.pilothouse].map(|rounds| Sample::of(rounds, value));
    let quotient = if bare.median() > 0.0 { ratio(&ours, &bare) } else { String::new() };
    [title.to_owned(), range(&bare, decimals, unit), range(&ours, decimals, unit), quotient]
}

fn common_rows(results: &Results) -> [[String; 4]; 3] {
    let percentile = "Ordinary client: 99th percentile (objective: 1000 ms)";
    [
        compare(results, "Time until all Pods are ready", 1, "s", &|it| it.ready_seconds),
        compare(results, percentile, 0, "ms", &|it| it.requests.percentile(99.0)),
        compare(results, "Ordinary client: failed", 0, "requests", &|it| {
            it.requests.0.iter().filter(|time| time.is_infinite()).count() as f64
        }),
    ]
}

fn comparison(page: &mut Page, results: &Results, pods: usize) {
    let row = |title: &str, decimals, unit, value: &dyn Fn(&Measurement) -> f64| {
        compare(results, title, decimals, unit, value)
    };
    let pods = pods as f64;
    let rows = [
        row("Scheduling throughput", 1, "Pods/s", &|it| pods / it.scheduling.seconds),
        row("Already running when the last Pod is scheduled", 0, "Pods", &|it| it.running as f64),
        row("CPU time per scheduled Pod", 1, "ms", &|it| it.scheduling.cpu_seconds() * 1e3 / pods),
        row("CPU in the steady state", 0, "millicores", &|it| it.steady.total(|it| it.millicores)),
        row("Memory in the steady state, without mapped files", 0, "MiB", &|it| {
            it.steady.total(|it| it.memory)
        }),
        row("Sum of the memory peaks, with mapped files", 0, "MiB", &|it| {
            it.steady.total(|it| it.peak_memory)
        }),
    ];
    let rows = common_rows(results).into_iter().chain(rows);
    page.table("comparison", &["All processes", "Bare", "Pilothouse", "Ratio"], rows);
}

fn costs(page: &mut Page, results: &Results, pods: usize) {
    let row = |name: &str, is_counted: &dyn Fn(&ProcessUsage) -> bool| {
        let cost = |usage: &Usage| {
            usage.total(|it| if is_counted(it) { it.millicores } else { 0.0 }) * usage.seconds / pods as f64
        };
        let sides = [&results.bare, &results.pilothouse];
        let cells =
            |value: &dyn Fn(&Measurement) -> f64| sides.map(|it| range(&Sample::of(it, value), 1, "ms"));
        let [bare, ours] = cells(&|it| cost(&it.scheduling));
        let [bare_total, our_total] = cells(&|it| cost(&it.scheduling) + cost(&it.starting));
        [name.to_owned(), bare, ours, bare_total, our_total]
    };
    let upstream = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];
    let rows = upstream.map(|name| row(name, &|it| it.name == name));
    let sums = [row("Pilothouse binaries", &|it| it.ours), row("All", &|_| true)];
    let header = ["Process", "Until scheduled: bare", "Pilothouse", "Until ready: bare", "Pilothouse"];
    page.table("costs", &header, rows.into_iter().chain(sums));
}

fn incidents(page: &mut Page, results: &Results) {
    let exited = results.bare.iter().flat_map(|round| round.steady.exited());
    let exited: Vec<String> = exited.map(str::to_owned).collect();
    let row = |(title, lines): (&str, &Vec<String>)| {
        let distinct: BTreeSet<String> = lines.iter().cloned().collect();
        [title.to_owned(), lines.len().to_string(), Vec::from_iter(distinct).join("<br>")]
    };
    let rows = [
        ("Readiness flaps under Pilothouse", &results.incidents.flaps),
        ("Restarts under Pilothouse, for any reason", &results.incidents.restarts),
        ("Bare processes that exited", &exited),
        ("Rounds that did not finish and are left out above", &results.failures),
    ];
    page.table("incidents", &["In all rounds", "Count", "Details"], rows.map(row));
}

fn components(page: &mut Page, rounds: &[Measurement]) {
    let processes = rounds.iter().flat_map(|round| &round.steady.processes);
    let names: BTreeSet<(bool, &str)> = processes.map(|it| (it.ours, it.name.as_str())).collect();
    let row = |(_, name): (bool, &str)| {
        let largest = |usage: &Usage, field: fn(&ProcessUsage) -> f64| {
            usage.processes.iter().filter(|it| it.name == name).map(field).fold(0.0, f64::max)
        };
        [
            name.to_owned(),
            range(&Sample::of(rounds, |it| largest(&it.steady, |it| it.peak_memory)), 0, "MiB"),
            range(&Sample::of(rounds, |it| largest(&it.steady, |it| it.memory)), 0, "MiB"),
            range(&Sample::of(rounds, |it| largest(&it.scheduling, |it| it.millicores)), 0, "millicores"),
            range(&Sample::of(rounds, |it| largest(&it.steady, |it| it.millicores)), 0, "millicores"),
        ]
    };
    let header = [
        "Process",
        "Peak memory",
        "Memory in the steady state",
        "CPU while scheduling",
        "CPU in the steady state",
    ];
    page.table("components", &header, names.into_iter().map(row));
}
