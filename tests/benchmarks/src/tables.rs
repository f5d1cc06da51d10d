//! The rows of docs/benchmarks.md. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::results::Results;
use crate::sample::Sample;
use crate::side::Kind;

/// The results of each benchmark, by its command.
type Saved = BTreeMap<&'static str, Results>;
/// A benchmark, one of its quantities, the row's title, and the number of decimals.
type Row = (&'static str, &'static str, &'static str, usize);

const COMPARED: [Row; 24] = [
    ("upgrade", "install/seconds", "Install (s)", 0),
    ("upgrade", "upgrade/seconds", "Upgrade Kubernetes (s)", 0),
    ("upgrade", "upgrade/failed-requests", "Failed requests meanwhile", 0),
    ("failures", "controller/controller-wait", "Leading controller killed: controllers pause (s)", 1),
    ("failures", "api-server/failed-requests", "API server killed: failed requests", 0),
    ("failures", "etcd-leader/write-gap", "etcd leader killed: writes pause (s)", 1),
    ("failures", "etcd-leader/slowest-request", "Slowest request meanwhile (s)", 1),
    ("failures", "etcd-leader-saturated/write-gap", "etcd leader killed at peak writes: writes pause (s)", 1),
    ("failures", "etcd-leader-saturated/slowest-request", "Slowest request meanwhile (s)", 1),
    ("failures", "etcd-leader-saturated/failed-requests", "Failed writes meanwhile", 0),
    ("failures", "node/last-failure", "Node dead: requests fail for (s)", 0),
    ("election", "etcd-leader/write-gap", "etcd leader killed with spare CPU: writes pause (s)", 1),
    ("election", "etcd-leader/slowest-request", "Slowest request meanwhile (s)", 1),
    ("election", "etcd-leader/failed-requests", "Failed requests meanwhile", 0),
    ("election", "crds/etcd-leader/write-gap", "The same with 500 CRDs: writes pause (s)", 1),
    ("election", "crds/etcd-leader/slowest-request", "Slowest request meanwhile (s)", 1),
    ("peak-writes", "writes-per-second", "Peak writes per second", 0),
    ("idle", "millicores", "Idle CPU (millicores)", 0),
    ("idle", "memory", "Idle memory (MiB)", 0),
    ("idle", "pods", "Pods", 0),
    ("idle", "supervisor-memory", "Idle memory of one supervisor (MiB)", 1),
    ("idle", "supervisor-size", "Size of its binary (MB)", 0),
    ("idle-crds", "millicores", "Idle CPU with 500 CRDs (millicores)", 0),
    ("idle-crds", "memory", "Idle memory with 500 CRDs (MiB)", 0),
];

const PROXY: [Row; 14] = [
    ("proxy", "kill/write-gap", "etcd leader killed: writes pause (s)", 2),
    ("proxy", "kill/resume", "Of that, after the election (s)", 2),
    ("proxy", "kill/slowest-request", "Slowest request meanwhile (s)", 1),
    ("proxy", "crds/kill/write-gap", "The same with 500 CRDs: writes pause (s)", 2),
    ("proxy", "crds/kill/resume", "Of that, after the election (s)", 2),
    ("proxy", "crds/kill/slowest-request", "Slowest request meanwhile (s)", 1),
    ("proxy", "stop/write-gap", "Planned stop of the leader: writes pause (s)", 2),
    ("proxy", "stop/slowest-request", "Slowest request meanwhile (s)", 2),
    ("proxy", "stop/failed-requests", "Failed requests in all 50 stops", 0),
    ("proxy", "writes-per-second", "Peak writes per second", 0),
    ("proxy", "large-reads-per-second", "Reads of 900 kB per second", 0),
    ("proxy", "lists/small-read-p99", "A small read during lists of 10 MB, 99th percentile (ms)", 0),
    ("proxy", "crds/server-memory", "kube-apiserver's memory with 500 CRDs (MiB)", 0),
    ("proxy", "crds/supervisor-memory", "Its supervisor's memory (MiB)", 0),
];

const ALONE: [Row; 22] = [
    ("backup", "lag-p99", "Backup lag, 99th percentile (s)", 1),
    ("restore", "write-gap", "A restore stops writes (s)", 0),
    ("restore", "namespace/100/seconds", "A namespace comes back from 100 MiB (s)", 0),
    ("restore", "namespace/100/write-gap", "Longest pause of another namespace's writes (s)", 1),
    ("restore", "namespace/100/command-memory", "Peak memory of the command (MiB)", 0),
    ("restore", "namespace/100/etcd-memory-growth", "Added memory in etcd's Pods (MiB)", 0),
    ("restore", "namespace/400/seconds", "A namespace comes back from 400 MiB (s)", 0),
    ("restore", "namespace/400/write-gap", "Longest pause of another namespace's writes (s)", 1),
    ("restore", "namespace/400/command-memory", "Peak memory of the command (MiB)", 0),
    ("restore", "namespace/400/etcd-memory-growth", "Added memory in etcd's Pods (MiB)", 0),
    ("wake", "stopped", "A write wakes a stopped API server (s)", 1),
    ("wake", "frozen", "A write wakes a frozen one (s)", 2),
    ("fleet", "tenants", "Tenants in the fleet", 0),
    ("fleet", "install/seconds", "One commit installs all (s)", 0),
    ("fleet", "upgrade/seconds", "One commit upgrades all (s)", 0),
    ("fleet", "upgrade/failed-writes", "Failed writes meanwhile, of all tenants", 0),
    ("fleet", "upgrade/failed-connections", "Of those, refused or broken connections", 0),
    ("fleet", "upgrade/write-gap-longest", "Longest pause of a tenant's writes (s)", 0),
    ("fleet", "upgrade/requests", "Management API requests per second meanwhile", 0),
    ("fleet", "tenant/requests", "The same for one idle tenant", 2),
    ("fleet", "tenant/millicores", "CPU in its Pods (millicores)", 0),
    ("fleet", "tenant/memory", "Memory in its Pods (MiB)", 0),
];

const NOT_MEASURED: &str = "Not measured";

pub(crate) fn benchmarks() -> BTreeSet<&'static str> {
    COMPARED.iter().chain(&PROXY).chain(&ALONE).map(|(benchmark, ..)| *benchmark).collect()
}

/// Says where and until when the results were measured, with one sentence for each machine.
pub(crate) fn machines(saved: &Saved) -> String {
    let mut last_dates = BTreeMap::new();
    for run in saved.values().filter(|it| !it.date.is_empty()) {
        let last = last_dates.entry(&run.machine).or_insert(&run.date);
        *last = (*last).max(&run.date);
    }

    let sentences = last_dates.iter().map(|(machine, date)| format!("Last measured on {date}: {machine}."));
    sentences.collect::<Vec<_>>().join("\n")
}

/// The table of the rows whose baseline is plain Pods.
pub(crate) fn compared(saved: &Saved) -> String {
    with_baseline(saved, "Plain Pods", &COMPARED)
}

/// The table of the rows whose baseline is an API server with direct connections to etcd.
pub(crate) fn proxy(saved: &Saved) -> String {
    with_baseline(saved, "Direct", &PROXY)
}

fn with_baseline(saved: &Saved, baseline: &str, rows: &[Row]) -> String {
    let header = format!("| Benchmark | Measure | {baseline} | Pilothouse | Ratio |\n|---|---|--:|--:|--:|");
    table(&header, rows, |row| {
        let (benchmark, quantity, _, decimals) = *row;
        match Kind::ALL.map(|kind| saved[benchmark].sample(kind, quantity)) {
            [Some(plain), Some(ours)] => {
                format!("{} | {} | {}", plain.summary(decimals), ours.summary(decimals), ratio(ours, plain))
            }
            [None, Some(ours)] => format!("| {} |", ours.summary(decimals)),
            [_, None] => format!("{NOT_MEASURED} | |"),
        }
    })
}

/// The table of the rows that have none.
pub(crate) fn alone(saved: &Saved) -> String {
    table("| Benchmark | Measure | Pilothouse |\n|---|---|--:|", &ALONE, |row| {
        let (benchmark, quantity, _, decimals) = *row;
        let sample = saved[benchmark].sample(Kind::Pilothouse, quantity);
        sample.map_or_else(|| NOT_MEASURED.to_owned(), |it| it.summary(decimals))
    })
}

/// Names each benchmark only in its first row.
fn table(header: &str, rows: &[Row], cells: impl Fn(&Row) -> String) -> String {
    let mut lines = vec![header.to_owned()];
    let mut named = BTreeSet::new();
    for row @ (benchmark, _, title, _) in rows {
        let name = if named.insert(benchmark) { format!(" `{benchmark}` ") } else { String::new() };
        lines.push(format!("|{name}| {title} | {} |", cells(row)));
    }
    lines.join("\n")
}

fn ratio(sample: &Sample, baseline: &Sample) -> String {
    if let Some([ratio, low, high]) = sample.paired_ratio(baseline) {
        format!("{ratio:.2} ({low:.2} to {high:.2})")
    } else if baseline.median() > 0.0 {
        format!("{:.2}", sample.median() / baseline.median())
    } else {
        String::new()
    }
}
