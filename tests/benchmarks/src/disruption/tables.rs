//! The tables and plots of disruption.md. No I/O.

use std::collections::BTreeMap;

use super::measurement::{Measure, Measurement};
use super::results::{Results, Run};
use super::scenario::Scenario;
use super::side::Kind;
use super::slowness::Slowness;
use crate::page::{Page, ratio};
use crate::plot::{self, Group, Row};
use crate::sample::Sample;

/// The maximum number of problems that the page lists per change and side.
const MAX_PROBLEMS: usize = 10;

/// The name and columns of each table with one row per change.
const TABLES: [(&str, &[Measure]); 6] = [
    (
        "failed",
        &[
            ("Failed reads", 0, |it| it.failed_reads),
            ("Failed writes", 0, |it| it.failed_writes),
            ("Retryable", 0, |it| it.retryable),
        ],
    ),
    (
        "gaps",
        &[
            ("Read gap (s)", 1, |it| it.read_gap),
            ("Write gap (s)", 1, |it| it.write_gap),
            ("Healthy after (s)", 0, |it| it.healthy_after),
        ],
    ),
    (
        "controllers",
        &[
            ("Lease pause (s)", 1, |it| it.controller_pause),
            ("Controller wait (s)", 1, |it| it.controller_wait),
        ],
    ),
    (
        "watches",
        &[
            ("Breaks", 0, |it| it.watch_breaks),
            ("Most breaks in one second", 0, |it| it.max_watch_breaks_per_second),
            ("Relists", 0, |it| it.relists),
        ],
    ),
    ("elections", &[("Elections", 0, |it| it.elections)]),
    ("load", &[("Requests per second", 0, |it| it.rate), ("CPU use (%)", 0, |it| it.busy)]),
];

/// Like [`Measure`], for a value that only some changes have.
type OptionalMeasure = (&'static str, usize, fn(&Measurement) -> Option<f64>);

const EXTRA: [OptionalMeasure; 4] = [
    ("Writes per second", 0, |it| it.peak_writes),
    ("Out of the Service after (s)", 1, |it| it.left_service),
    ("Health requests per second", 1, |it| it.health_requests),
    ("New connections per second", 1, |it| it.new_connections),
];
/// The page has these in other tables.
const TIMES: [OptionalMeasure; 5] = [
    ("Median write (s)", 3, |it| Some(it.slowness.as_ref()?.median_write)),
    ("Read gap (s)", 1, |it| Some(it.read_gap)),
    ("Write gap (s)", 1, |it| Some(it.write_gap)),
    ("Lease pause (s)", 1, |it| Some(it.controller_pause)),
    ("Controller wait (s)", 1, |it| Some(it.controller_wait)),
];

/// Prints how the rounds so far compare with each other side.
pub(super) fn print_ratios(change: Scenario, run: &Run) {
    for other in [Kind::Baseline, Kind::OtherBuild] {
        for [change, measure, theirs, ours, ratio] in
            ratios(change, run, other, &[&TIMES[..], &EXTRA].concat())
        {
            let (other, rounds) = (other.name(), run.rounds());
            println!("  {change}, {measure}: {other} {theirs}, ours {ours}, ratio {ratio}, rounds {rounds}");
        }
    }
}

fn ratios(change: Scenario, run: &Run, other: Kind, measures: &[OptionalMeasure]) -> Vec<[String; 5]> {
    let row = |&(name, decimals, value): &OptionalMeasure| {
        let sample = |kind| {
            let values: Vec<f64> = run.measured.get(&kind)?.iter().filter_map(value).collect();
            (!values.is_empty()).then_some(Sample(values))
        };
        let (theirs, ours) = (sample(other)?, sample(Kind::Pilothouse)?);
        let ratio = ratio(&ours, &theirs);
        Some([
            change.name().to_owned(),
            name.to_owned(),
            theirs.summary(decimals),
            ours.summary(decimals),
            ratio,
        ])
    };
    measures.iter().filter_map(row).collect()
}

pub(super) fn of(results: &Results) -> Page {
    let mut page = Page::new("disruption");
    for (name, columns) in TABLES {
        let mut header = vec!["Change (plain Pods / Pilothouse)"];
        header.extend(columns.iter().map(|(heading, ..)| *heading));
        page.table(name, &header, results.changes().filter_map(|(change, run)| row(change, run, columns)));
    }
    slowness(&mut page, results);
    let extra: Vec<_> =
        results.changes().flat_map(|(change, run)| ratios(change, run, Kind::Baseline, &EXTRA)).collect();
    if !extra.is_empty() {
        page.table("extra", &["Change", "Measure", "Plain Pods", "Pilothouse", "Ratio"], extra);
    }
    let runs = results.changes().map(|(change, run)| {
        let sides = if run.together { "together" } else { "one at a time" }.to_owned();
        [change.name().to_owned(), run.rounds().to_string(), sides, run.day.clone(), run.machine.clone()]
    });
    page.table("runs", &["Change", "Runs", "Sides", "Date", "Machine"], runs);
    page.table("errors", &["Change", "Error", "Count (plain Pods / Pilothouse)"], errors(results));
    page.text("violations", violations(results));
    page.plot("disruption.svg", plot(results));
    page
}

fn slowness(page: &mut Page, results: &Results) {
    fn sample(rounds: &[Measurement], value: fn(&Slowness) -> Option<f64>) -> Sample {
        Sample(rounds.iter().filter_map(|round| value(round.slowness.as_ref()?)).collect())
    }

    let mut rows = Vec::new();
    for (change, run) in results.changes().filter(|(change, _)| change.is_slowness()) {
        let cell = |decimals: usize, value: fn(&Slowness) -> Option<f64>| {
            both_sides(run, |rounds| {
                let values = sample(rounds, value);
                if values.0.is_empty() { "n/a".to_owned() } else { values.summary(decimals) }
            })
        };
        let writes = |kind: Kind| {
            run.measured
                .get(&kind)
                .map(|all| sample(all, |it| Some(it.median_write)))
                .filter(|it| !it.0.is_empty())
        };
        let both = writes(Kind::Pilothouse).zip(writes(Kind::Baseline));

        rows.push([
            change.name().to_owned(),
            cell(3, |it| Some(it.median_write)),
            both.map_or_else(|| "n/a".to_owned(), |(ours, plain)| ratio(&ours, &plain)),
            both_sides(run, |all| Sample::of(all, |it| it.failed_reads + it.failed_writes).summary(0)),
            cell(0, |it| Some(it.handover?.0)),
            cell(0, |it| Some(it.handover?.1)),
            cell(0, |it| Some(it.leases_lost)),
            cell(0, |it| Some(it.restarted)),
        ]);
    }

    let header = [
        "Fault (plain Pods / Pilothouse)",
        "Median write (s)",
        "Ratio",
        "Failed requests",
        "Handover after (s)",
        "Failed writes after it",
        "Leases lost",
        "Processes restarted",
    ];
    if !rows.is_empty() {
        page.table("slowness", &header, rows);
    }
}

/// Formats a cell with the values of both sides.
fn both_sides(run: &Run, value: impl Fn(&[Measurement]) -> String) -> String {
    let side = |kind| run.measured.get(&kind).map_or_else(|| "n/a".to_owned(), |rounds| value(rounds));
    format!("{} / {}", side(Kind::Baseline), side(Kind::Pilothouse))
}

/// Returns `None` if the whole row is zero.
fn row(change: Scenario, run: &Run, columns: &[Measure]) -> Option<Vec<String>> {
    let is_zero = |round: &Measurement| columns.iter().all(|(.., value)| value(round) == 0.0);
    if run.measured.values().flatten().all(is_zero) {
        return None;
    }
    let mut cells = vec![change.name().to_owned()];
    for &(_, decimals, value) in columns {
        cells.push(both_sides(run, |rounds| Sample::of(rounds, value).summary(decimals)));
    }
    Some(cells)
}

fn errors(results: &Results) -> Vec<[String; 3]> {
    let mut rows = Vec::new();
    for (change, run) in results.changes() {
        for error in count_errors(run.measured.values().flatten()).into_keys() {
            let counts = both_sides(run, |rounds| count_errors(rounds).get(error).unwrap_or(&0).to_string());
            rows.push([change.name().to_owned(), error.to_owned(), counts]);
        }
    }
    rows
}

/// Counts the failed requests by error, summed over all rounds and operations.
fn count_errors<'a>(rounds: impl IntoIterator<Item = &'a Measurement>) -> BTreeMap<&'a str, u64> {
    let mut counts = BTreeMap::new();
    for (failure, count) in rounds.into_iter().flat_map(|round| &round.failures) {
        let error = failure.split_once(' ').map_or(failure.as_str(), |(_operation, error)| error);
        *counts.entry(error).or_default() += count;
    }
    counts
}

fn violations(results: &Results) -> String {
    let mut lines = Vec::new();
    for (change, run) in results.changes() {
        for (kind, rounds) in &run.measured {
            let label = format!("- {}, {}", kind.name(), change.name());
            let lost: f64 = rounds.iter().map(|it| it.lost_writes).sum();
            let missed: f64 = rounds.iter().map(|it| it.missed_events).sum();
            let problems: Vec<&String> = rounds.iter().flat_map(|it| &it.problems).collect();
            if lost + missed == 0.0 && problems.is_empty() {
                continue;
            }
            lines.push(format!("{label}: {lost} lost writes, {missed} missed events"));
            lines.extend(problems.iter().take(MAX_PROBLEMS).map(|problem| format!("{label}: {problem}")));
            if let Some(more @ 1..) = problems.len().checked_sub(MAX_PROBLEMS) {
                lines.push(format!("{label}: {more} more"));
            }
        }
    }
    if lines.is_empty() { "No run had a violation, on either side.".to_owned() } else { lines.join("\n") }
}

fn plot(results: &Results) -> anyhow::Result<String> {
    let pauses = |rounds: &Vec<Measurement>| Sample(rounds.iter().map(|it| it.controller_pause).collect());
    let samples: Vec<(Scenario, Vec<(Kind, Sample)>)> = results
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
                    Kind::Baseline | Kind::OtherBuild => Row::baseline(kind.name(), sample),
                    Kind::Pilothouse => Row::pilothouse(sample),
                })
                .collect(),
        })
        .collect();
    plot::dots("seconds (dots are runs, lines are medians)", "Longest time without a lease renewal", &groups)
}
