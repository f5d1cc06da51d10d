//! The results of a soak run, and the tables and the plot of soak.md.

use std::collections::BTreeMap;
use std::time::Duration;

use test_load::Report;

use super::growth::Levels;
use super::samples::{QUANTITIES, Samples};
use crate::page::Page;
use crate::plot::{Panel, lines};

#[derive(Default)]
pub(super) struct Results {
    /// The time under load and faults.
    pub(super) duration: Duration,
    pub(super) samples: Samples,
    pub(super) trials: Vec<(super::faults::Trial, Report)>,
    /// Checks that failed during the run.
    pub(super) failures: Vec<String>,
}

impl Results {
    /// Returns all reasons why the run has failed.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = self.failures.clone();
        problems.extend(self.trials.iter().flat_map(|(_, report)| report.violations()));
        for ((pod, _), history) in self.samples.values().flatten() {
            for (points, (quantity, tolerance)) in history.iter().zip(QUANTITIES) {
                let growing = Levels::of(points).filter(|levels| levels.grow(tolerance));
                problems.extend(growing.map(|it| format!("{pod} grows. {quantity}: {:.2?}", it.0)));
            }
        }
        problems
    }

    fn processes(&self, page: &mut Page) {
        let rows = self.samples.iter().filter_map(|(component, processes)| {
            let [memory, files] = processes.values().max_by_key(|history| history[0].len())?;
            let levels = |points, digits: usize| {
                Levels::of(points).map_or("too short to judge".to_owned(), |it| {
                    it.0.map(|level| format!("{level:.digits$}")).join(", ")
                })
            };
            let peak = processes.values().flat_map(|it| &it[0]).map(|it| it.1).fold(0.0, f64::max);
            let life = format!("{:.0} min", memory.last()?.0 - memory.first()?.0);
            Some([component.clone(), life, levels(memory, 1), levels(files, 0), format!("{peak:.1} MiB")])
        });
        let header = ["Component", "Longest life", "Its memory in MiB", "Its open files", "Highest sample"];
        page.table("processes", &header, rows);
    }

    fn faults(&self, page: &mut Page) {
        let mut kinds = BTreeMap::<_, Vec<_>>::new();
        for (fault, report) in &self.trials {
            kinds.entry(fault.kind().to_owned()).or_default().push(report);
        }

        let rows = kinds.into_iter().map(|(kind, reports)| {
            let sum = |count: fn(&Report) -> u64| reports.iter().copied().map(count).sum::<u64>().to_string();
            [
                kind,
                sum(|_| 1),
                sum(Report::succeeded),
                sum(Report::failed),
                sum(|it| it.writes.acknowledged),
                sum(|it| it.writes.lost.len() as u64),
            ]
        });
        let header = [
            "Fault",
            "Times",
            "Successful requests",
            "Failed requests",
            "Acknowledged writes",
            "Lost writes",
        ];
        page.table("faults", &header, rows);
    }

    pub(super) fn tables(&self, seed: u64) -> Page {
        let (minutes, problems) = (self.duration.as_secs() / 60, self.problems());
        let verdict = if problems.is_empty() {
            "found no lost write and no growing process.".to_owned()
        } else {
            format!("**failed**:\n\n- {}\n", problems.join("\n- "))
        };
        let summary = format!("A run of **{minutes} minutes** with seed {seed} {verdict}");
        let mut page = Page::of_this_run("soak", &summary);
        self.processes(&mut page);
        self.faults(&mut page);
        let panels = self.samples.iter().flat_map(|(component, processes)| {
            [0, 1].map(|index| Panel {
                title: format!("{component}: {}", QUANTITIES[index].0),
                lines: processes.values().map(|history| history[index].clone()).collect(),
            })
        });
        page.plot("soak.svg", lines("minutes", &panels.collect::<Vec<_>>()));
        page
    }
}
