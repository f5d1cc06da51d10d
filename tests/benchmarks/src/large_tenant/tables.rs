//! The tables of large-tenant.md.

use std::collections::BTreeSet;

use super::{Arguments, Measurement, Results};
use crate::page::{Page, range, ratio};
use crate::sample::Sample;
use crate::usage::{ProcessUsage, Usage};

pub(super) fn of(arguments: &Arguments, results: &Results) -> Page {
    let Arguments { rounds, nodes, pods, steady_time } = *arguments;
    let conditions = format!(
        "{rounds} interleaved rounds with {nodes} nodes, {pods} Pods and a steady state of {} s.",
        steady_time.as_secs()
    );
    let mut page = Page::of_this_run("large-tenant", &conditions);
    comparison(&mut page, results, pods);
    incidents(&mut page, results);
    costs(&mut page, results, pods);
    components(&mut page, &results.pilothouse);
    page
}

fn comparison(page: &mut Page, results: &Results, pods: usize) {
    let row = |title: &str, decimals, unit, value: &dyn Fn(&Measurement) -> f64| {
        let [bare, ours] = [&results.bare, &results.pilothouse].map(|rounds| Sample::of(rounds, value));
        [title.to_owned(), range(&bare, decimals, unit), range(&ours, decimals, unit), ratio(&ours, &bare)]
    };
    let pods = pods as f64;
    let rows = [
        row("Scheduling throughput", 1, "Pods/s", &|it| pods / it.scheduling.seconds),
        row("Already running when the last Pod is scheduled", 0, "Pods", &|it| it.running as f64),
        row("Time until all Pods are ready", 1, "s", &|it| it.ready_seconds),
        row("CPU time per scheduled Pod", 1, "ms", &|it| it.scheduling.cpu_seconds() * 1e3 / pods),
        row("CPU in the steady state", 0, "millicores", &|it| it.steady.total(|it| it.millicores)),
        row("Memory in the steady state, without mapped files", 0, "MiB", &|it| {
            it.steady.total(|it| it.memory)
        }),
    ];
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
            range(&Sample::of(rounds, |it| largest(&it.scheduling, |it| it.millicores)), 0, "millicores"),
            range(&Sample::of(rounds, |it| largest(&it.steady, |it| it.millicores)), 0, "millicores"),
        ]
    };
    let header = ["Process", "Peak memory", "CPU while scheduling", "CPU in the steady state"];
    page.table("components", &header, names.into_iter().map(row));
}
