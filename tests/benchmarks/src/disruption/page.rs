//! Renders disruption.md and its plot. No I/O.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::LoadOptions;
use super::change::Change;
use super::measurement::{Measure, Measurement};
use super::results::Results;
use super::side::Kind;
use crate::page::Page;
use crate::plot::{self, Group, Row};
use crate::sample::Sample;

/// The maximum number of problems that the page lists per change and side.
const MAX_PROBLEMS: usize = 10;

/// A table with one row per change. Each cell shows both sides.
struct Table {
    title: &'static str,
    legend: &'static str,
    columns: &'static [Measure],
}

const TABLES: [Table; 6] = [
    Table {
        title: "Failed requests",
        legend: "\
A *retryable* request was not processed, and the server asked the client to send it again: an HTTP/2
GOAWAY, a 429 with Retry-After, or a 503 with Retry-After during a shutdown. It does not count as
failed.",
        columns: &[
            ("Failed reads", 0, |it| it.failed_reads),
            ("Failed writes", 0, |it| it.failed_writes),
            ("Retryable", 0, |it| it.retryable),
        ],
    },
    Table {
        title: "Gaps and recovery time",
        legend: "\
A *gap* is the longest time in which no client had a successful read or write. *Healthy after* is
the time from the start of the change until it is complete and all Pods are Ready.",
        columns: &[
            ("Read gap (s)", 1, |it| it.read_gap),
            ("Write gap (s)", 1, |it| it.write_gap),
            ("Healthy after (s)", 0, |it| it.healthy_after),
        ],
    },
    Table {
        title: "Controllers",
        legend: "\
*Lease pause* is the longest time without a renewal of a leader lease. *Controller wait* is the
longest time until a controller processed a new object. The clients create a Deployment and a Pod
every second to measure it. A new leader must fill its caches first, so the wait can be much longer
than the pause.

![Lease pauses](disruption.svg)",
        columns: &[
            ("Lease pause (s)", 1, |it| it.controller_pause),
            ("Controller wait (s)", 1, |it| it.controller_wait),
        ],
    },
    Table {
        title: "Watches",
        legend: "\
A watch *breaks* when its stream closes. It *relists* if it cannot resume from its last event.
Events that a relist replaces are not checked.",
        columns: &[
            ("Breaks", 0, |it| it.watch_breaks),
            ("Most breaks in one second", 0, |it| it.max_watch_breaks_per_second),
            ("Relists", 0, |it| it.relists),
        ],
    },
    Table {
        title: "etcd elections",
        legend: "Elections are counted by the Raft term. Writes in progress can fail during an election.",
        columns: &[("Elections", 0, |it| it.elections)],
    },
    Table {
        title: "Achieved load",
        legend: "Each client waits for its response, so a busy machine sends fewer requests than planned.",
        columns: &[("Requests per second", 0, |it| it.rate), ("CPU use (%)", 0, |it| it.busy)],
    },
];

/// Renders the page for results that were measured with the given load.
pub(crate) fn render(results: &Results, options: &LoadOptions) -> Page {
    let mut text = String::from(PREFACE);
    conditions(&mut text, results);
    for table in &TABLES {
        table.render(&mut text, results);
    }
    consistency(&mut text, results);
    errors(&mut text, results);
    let _infallible = write!(
        text,
        "## Method\n\n\
         {} clients on one node send {} requests per second through the Service and never retry a failure. 75% of the\n\
         requests are reads and lists, and 25% are writes and deletions. There are {} watches, each on a\n\
         tenth of the objects.\n\n",
        options.clients, options.rate, options.watches,
    );
    if !options.set.is_empty() {
        let _infallible =
            write!(text, "Pilothouse was installed with `--set {}`.\n\n", options.set.join(","));
    }
    text.push_str(METHOD);
    let plots = vec![("disruption.svg", plot(results)), ("headline.svg", super::headline::plot(results))];
    Page { name: "disruption.md", markdown: text, plots }
}

/// Lists the dates, machines, repetitions and notes, each with the changes that it applies to.
fn conditions(text: &mut String, results: &Results) {
    let mut facts: Vec<(String, Vec<&str>)> = Vec::new();
    for (change, run) in results.changes() {
        let machine = format!("Measured on {} with {}.", run.day, run.machine);
        let rounds = (run.rounds() > 1).then(|| format!("Measured {} times.", run.rounds()));
        for fact in [machine].into_iter().chain(rounds).chain(run.notes.iter().cloned()) {
            match facts.iter_mut().find(|(known, _)| *known == fact) {
                Some((_, changes)) => changes.push(change.name()),
                None => facts.push((fact, vec![change.name()])),
            }
        }
    }
    for (fact, changes) in facts {
        let is_all = changes.len() == results.changes().count();
        let scope = if is_all { "All rows".to_owned() } else { format!("*{}*", changes.join("*, *")) };
        let _infallible = writeln!(text, "- {scope}: {fact}");
    }
    text.push('\n');
}

impl Table {
    /// Omits the changes for which the whole row is zero.
    fn render(&self, text: &mut String, results: &Results) {
        let headings: Vec<&str> = self.columns.iter().map(|(heading, ..)| *heading).collect();
        let _infallible = write!(
            text,
            "## {}\n\n{}\n\n| Change (plain Pods / Pilothouse) | {} |\n|---|{}\n",
            self.title,
            self.legend,
            headings.join(" | "),
            "---|".repeat(headings.len())
        );
        let mut omitted = false;
        for (change, run) in results.changes() {
            let is_zero = |it: &Measurement| self.columns.iter().all(|(.., value)| value(it) == 0.0);
            if run.measured.values().flatten().all(is_zero) {
                omitted = true;
                continue;
            }
            let _infallible = write!(text, "| {} |", change.name());
            for &(_, decimals, value) in self.columns {
                let [plain, supervised] =
                    [Kind::Baseline, Kind::Pilothouse].map(|kind| match run.measured.get(&kind) {
                        Some(rounds) => Sample(rounds.iter().map(value).collect()).summary(decimals),
                        None => "n/a".to_owned(),
                    });
                let _infallible = write!(text, " {plain} / {supervised} |");
            }
            text.push('\n');
        }
        text.push_str(if omitted { "\nThese values are 0 for all other changes.\n\n" } else { "\n" });
    }
}

/// Lists the failed requests by error, summed over all rounds and operations.
fn errors(text: &mut String, results: &Results) {
    text.push_str(
        "## Errors\n\nFailed requests by error, summed over all runs. This includes failed attempts to start a watch.\n\n\
         | Change | Error | Count (plain Pods / Pilothouse) |\n|---|---|---|\n",
    );
    for (change, run) in results.changes() {
        let mut counts: BTreeMap<&str, BTreeMap<Kind, u64>> = BTreeMap::new();
        for (kind, rounds) in &run.measured {
            for (failure, count) in rounds.iter().flat_map(|it| &it.failures) {
                let error = failure.split_once(' ').map_or(failure.as_str(), |(_operation, error)| error);
                *counts.entry(error).or_default().entry(*kind).or_default() += count;
            }
        }
        for (error, counts) in counts {
            let [plain, supervised] = [Kind::Baseline, Kind::Pilothouse].map(|kind| {
                let count = counts.get(&kind).copied().unwrap_or_default();
                if run.measured.contains_key(&kind) { count.to_string() } else { "n/a".to_owned() }
            });
            let _infallible = writeln!(text, "| {} | {error} | {plain} / {supervised} |", change.name());
        }
    }
    text.push('\n');
}

fn consistency(text: &mut String, results: &Results) {
    text.push_str(CONSISTENCY);
    let mut any = false;
    for (change, run) in results.changes() {
        for (kind, rounds) in &run.measured {
            let label = format!("- {}, {}", kind.name(), change.name());
            let lost: f64 = rounds.iter().map(|it| it.lost_writes).sum();
            let missed: f64 = rounds.iter().map(|it| it.missed_events).sum();
            let problems: Vec<&String> = rounds.iter().flat_map(|it| &it.problems).collect();
            if lost + missed == 0.0 && problems.is_empty() {
                continue;
            }
            any = true;
            let _infallible = writeln!(text, "{label}: {lost} lost writes, {missed} missed events");
            for problem in problems.iter().take(MAX_PROBLEMS) {
                let _infallible = writeln!(text, "{label}: {problem}");
            }
            if let Some(more @ 1..) = problems.len().checked_sub(MAX_PROBLEMS) {
                let _infallible = writeln!(text, "{label}: {more} more");
            }
        }
    }
    text.push_str(if any { "\n" } else { "No run had a violation, on either side.\n\n" });
}

fn plot(results: &Results) -> anyhow::Result<String> {
    let pauses = |rounds: &Vec<Measurement>| Sample(rounds.iter().map(|it| it.controller_pause).collect());
    let samples: Vec<(Change, Vec<(Kind, Sample)>)> = results
        .changes()
        .map(|(change, it)| (change, it.measured.iter().map(|(kind, it)| (*kind, pauses(it))).collect()))
        .collect();
    let groups: Vec<Group<'_>> = samples
        .iter()
        .map(|(change, kinds)| Group {
            text: change.name(),
            rows: kinds
                .iter()
                .map(|(kind, sample)| match kind {
                    Kind::Baseline => Row::baseline(kind.name(), sample),
                    Kind::Pilothouse => Row::pilothouse(sample),
                })
                .collect(),
        })
        .collect();
    plot::dots("seconds (dots are runs, lines are medians)", "Longest time without a lease renewal", &groups)
}

const PREFACE: &str = "# Disruption during changes and failures

This benchmark applies the same changes to plain Pods and to Pilothouse while clients use the API.

To repeat it and regenerate this page, run `cargo xtask bench disruption` as root. It creates three
nodes on the machine and removes them afterwards. Add `--changes NAMES` to measure only some rows.
The raw results are in [disruption.json](disruption.json).

Each cell shows *plain Pods / Pilothouse*. Times depend on the machine, so compare the two values.
A row is a single run unless noted. Repeated rows show the median (minimum to maximum).

";

const CONSISTENCY: &str = "## Consistency

Every run checks for these violations:

- An acknowledged write is lost, or a rejected write is applied.
- A watch misses an event or delivers it twice.
- A read is stale, goes back in time, or returns a value that was never written.
- A controller has two leaders at once.

";

const METHOD: &str = "\
Each control plane has three etcd members on volumes, two API servers, two controller managers and
two schedulers. Only one control plane is installed at a time. The three nodes, the management
cluster and the clients share one machine.

- *Plain Pods* are a StatefulSet and Deployments with kubeadm's flags and probes, without
  supervisors.
- *Pilothouse* uses `values-ha.yaml`.

| Change | How it is made |
|---|---|
| minor version upgraded | From the previous minor version. Pilothouse changes one chart value. Plain Pods use `kubectl set image`, API servers first. |
| rolled | `kubectl rollout restart`. |
| stopped, killed, frozen | `kubectl delete pod`, SIGKILL and SIGSTOP. |
| Retry-After | With `apiServer.shutdown.sendRetryAfter=true`, which is not the default (ADR 30). |
| many watches | With 20 times the watches and 1/20 of the requests (ADR 22). |
| node drained | The node has an API server, but not the etcd leader. |
| single API server | With one replica instead of two. |
| scaled, rotated | One chart value per step. Clients reload their kubeconfig from its Secret. |
| all certificates renewed | Pilothouse renews 12-minute certificates automatically. Plain Pods are restarted, as `kubeadm certs renew all` requires. |

Some rows show n/a for plain Pods. They have no single command to scale etcd or to rotate keys and
CAs. Their containers have only one process, so killing the container equals killing the controller.
The Retry-After row only compares two Pilothouse settings.
";
