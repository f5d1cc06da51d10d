//! The tables of idle-in-pods.md, with one column for each side.

use std::collections::BTreeSet;

use super::processes::NODE_PROGRAMS;
use super::requests::{Rates, Rows};
use crate::page::Page;
use crate::usage::Usage;

/// A row is left out if it is below this value on every side. It still counts for the totals.
const SMALLEST_SHOWN: f64 = 0.05;

/// What one side used, summed over the rounds.
#[derive(Default)]
pub(super) struct Cost {
    name: String,
    rounds: u32,
    /// Millicores of the processes in the Pods.
    pods: Rows,
    /// Millicores of the node's programs, minus those of an empty node.
    node: Rows,
    /// MiB of the processes in the Pods.
    memory: f64,
    /// MiB of the largest of Pilothouse's own processes.
    largest_own_memory: f64,
    api: Rows,
    etcd: Rows,
}

impl Cost {
    pub(super) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    pub(super) fn add_round(&mut self, usage: &Usage, empty_node: &Usage, rates: Rates) {
        self.rounds += 1;
        let own = usage.processes.iter().filter(|process| process.ours);
        self.largest_own_memory += own.map(|process| process.memory).fold(0.0, f64::max);
        for process in &usage.processes {
            if NODE_PROGRAMS.contains(&process.name.as_str()) {
                *self.node.entry(process.name.clone()).or_default() += process.millicores;
            } else {
                let owner = if process.ours { "ours" } else { "upstream" };
                *self.pods.entry(format!("{}, {owner}", process.name)).or_default() += process.millicores;
                self.memory += process.memory;
            }
        }
        for process in &empty_node.processes {
            *self.node.entry(process.name.clone()).or_default() -= process.millicores;
        }
        for (sums, rows) in [(&mut self.api, rates.api), (&mut self.etcd, rates.etcd)] {
            for (name, rate) in rows {
                *sums.entry(name).or_default() += rate;
            }
        }
    }

    fn millicores(&self) -> f64 {
        self.pods.values().chain(self.node.values()).sum()
    }

    fn in_pods(&self) -> f64 {
        self.pods.values().sum()
    }

    fn ours(&self) -> f64 {
        self.pods.iter().filter(|(name, _)| name.ends_with("ours")).fold(0.0, |sum, (_, used)| sum + used)
    }

    fn mean(&self, sum: f64) -> f64 {
        sum / f64::from(self.rounds)
    }
}

pub(super) fn fill(mut page: Page, sides: &[Cost]) -> Page {
    let mut totals = vec![
        row("**CPU in millicores**", sides, 0, |side| side.mean(side.millicores())),
        row("Of that, in the Pods", sides, 0, |side| side.mean(side.in_pods())),
        row("Of that, kubelet and container runtime", sides, 0, |side| side.mean(side.node.values().sum())),
        row("Millicores of Pilothouse's own processes", sides, 1, |side| side.mean(side.ours())),
        row("Memory of the Pods in MiB", sides, 0, |side| side.mean(side.memory)),
        row("Of that, the largest of Pilothouse's own processes", sides, 1, |side| {
            side.mean(side.largest_own_memory)
        }),
        row("API requests per second", sides, 1, |side| side.mean(side.api.values().sum())),
        row("etcd calls per second", sides, 1, |side| side.mean(side.etcd.values().sum())),
    ];
    for baseline in sides {
        let title = format!("CPU ratio to *{}*", baseline.name);
        totals.push(row(&title, sides, 2, |side| side.millicores() / baseline.millicores()));
        totals.push(row("The same, only in the Pods", sides, 2, |side| side.in_pods() / baseline.in_pods()));
    }

    let cpu = [breakdown(sides, 1, |side| &side.pods), breakdown(sides, 1, |side| &side.node)].concat();
    for (block, title, rows) in [
        ("totals", "", totals),
        ("cpu", "Millicores", cpu),
        ("api", "API requests per second", breakdown(sides, 2, |side| &side.api)),
        ("etcd", "etcd calls per second", breakdown(sides, 2, |side| &side.etcd)),
    ] {
        let mut header = vec![title];
        header.extend(sides.iter().map(|side| side.name.as_str()));
        page.table(block, &header, rows);
    }
    page
}

fn breakdown(sides: &[Cost], decimals: usize, rows_of: fn(&Cost) -> &Rows) -> Vec<Vec<String>> {
    let names: BTreeSet<&String> = sides.iter().flat_map(|side| rows_of(side).keys()).collect();
    let mut rows = Vec::new();
    for name in names {
        let value = |side: &Cost| side.mean(rows_of(side).get(name).copied().unwrap_or_default());
        if sides.iter().any(|side| value(side) >= SMALLEST_SHOWN) {
            rows.push(row(name, sides, decimals, value));
        }
    }
    rows
}

fn row(title: &str, sides: &[Cost], decimals: usize, value: impl Fn(&Cost) -> f64) -> Vec<String> {
    let cells = sides.iter().map(|side| format!("{:.decimals$}", value(side)));
    std::iter::once(title.to_owned()).chain(cells).collect()
}
