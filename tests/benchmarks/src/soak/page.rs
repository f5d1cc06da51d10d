//! The results of a soak run, and their page.

use std::collections::BTreeMap;
use std::time::Duration;

use test_load::Report;

use super::growth::Levels;
use super::samples::{QUANTITIES, Samples};
use crate::machine;
use crate::page::{Page, table};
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

    fn processes(&self) -> String {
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
        table(["Component", "Longest life", "Its memory in MiB", "Its open files", "Highest sample"], rows)
    }

    fn faults(&self) -> String {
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
        table(
            [
                "Fault",
                "Times",
                "Successful requests",
                "Failed requests",
                "Acknowledged writes",
                "Lost writes",
            ],
            rows,
        )
    }

    pub(super) fn page(&self, seed: u64, requested: Duration) -> Page {
        let (minutes, problems) = (self.duration.as_secs() / 60, self.problems());
        let verdict = if problems.is_empty() {
            "found no lost write and no growing process.".to_owned()
        } else {
            format!("**failed**:\n\n- {}", problems.join("\n- "))
        };
        let (processes, faults, machine) = (self.processes(), self.faults(), machine::describe());
        let requested = humantime::format_duration(requested).to_string().replace(' ', "");
        let markdown = format!(
            "# Soak test

A run of **{minutes} minutes** with seed {seed} {verdict}

![Memory and open files over time, with one line per process](soak.svg)

The table covers Pilothouse's own processes, without etcd and Kubernetes. The three numbers are the
25th percentiles in the second, third and last quarter of a process's life.

{processes}
{faults}
- ChildFrozen: an etcd or Kubernetes process is paused with SIGSTOP for 2 to 15 s.
- ChildKilled: an etcd or Kubernetes process is killed with SIGKILL.
- ContainerKilled: all processes of a container are killed with SIGKILL.
- LargeCsrs: the tenant creates 100 certificate signing requests of 250 kB each.
- LeaderPartitioned: etcd's leader cannot reach the other members for 2 to 15 s.
- NodeDead: the third management node is down for 10 to 60 s. The clients run on the first.
- WorkersCutOff: the workers cannot reach the API server for 70 to 120 s. The clients still can.

Faults run one at a time. Some supervisors are never killed, so that leaks have time to show.

## Method

```sh
PILOTHOUSE_DURATION={requested} PILOTHOUSE_SEED={seed} cargo xtask test --suite soak
```

- The default duration is two hours. The suite writes this page and all samples to `target/soak`.
- A highly available release runs on three test nodes, with two workers and a backup to MinIO.
  The certificates of its components are valid for 12 minutes.
- Clients send 25 requests per second around each fault, and then read back all acknowledged writes.
  At the end, the suite reads Secrets from before the first fault, and verifies the backup.
- Memory is the anonymous resident memory of the Pilothouse process, without its child. It is sampled
  every 10 s while the Pod is ready.
- Open files include sockets. Short peaks occur when a component, such as the controller manager,
  opens many connections through its supervisor at once.
- A process counts as growing if its 25th percentile rises twice in a row by more than 0.25 MiB or one
  file. The test misses slower leaks, and skips processes that ran for less than 10 minutes.
- Machine: {machine}
"
        );
        let panels = self.samples.iter().flat_map(|(component, processes)| {
            [0, 1].map(|index| Panel {
                title: format!("{component}: {}", QUANTITIES[index].0),
                lines: processes.values().map(|history| history[index].clone()).collect(),
            })
        });
        Page {
            name: "soak.md",
            markdown,
            plots: vec![("soak.svg", lines("minutes", &panels.collect::<Vec<_>>()))],
        }
    }
}
