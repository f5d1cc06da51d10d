//! Renders start.md and its plot. No I/O.

use std::fmt::Write as _;

use super::overhead::Overhead;
use crate::page::{Page, range};
use crate::plot::{self, Group, Row};
use crate::sample::{Sample, Starts};

/// The results of the start benchmark.
pub(crate) struct Results {
    pub(crate) baseline: Starts,
    pub(crate) pilothouse: Starts,
    pub(crate) overhead: Overhead,
    pub(crate) machine: String,
}

/// Renders the page.
pub(crate) fn render(results: &Results) -> Page {
    let mut text = String::from(PREFACE);
    let rounds = results.pilothouse.api_ready.0.len();
    let _infallible = write!(
        text,
        "Machine: {}.\n\n\
         Times are the median (minimum to maximum) of {rounds} interleaved starts. Ratios are Pilothouse\n\
         divided by the baseline.\n\n\
         | Time until | Baseline | Pilothouse | Ratio of medians | Ratio of minimums |\n\
         |---|---|---|---|---|\n",
        results.machine
    );
    for (what, baseline, pilothouse) in [
        ("The first API server is ready", &results.baseline.api_ready, &results.pilothouse.api_ready),
        ("Both leader leases are held", &results.baseline.leases_held, &results.pilothouse.leases_held),
    ] {
        let ratios = [pilothouse.median() / baseline.median(), pilothouse.min() / baseline.min()];
        let [medians, fastest] = ratios.map(|ratio| format!("{ratio:.2}"));
        let (baseline, pilothouse) = (seconds(baseline), seconds(pilothouse));
        let _infallible = writeln!(text, "| {what} | {baseline} | {pilothouse} | {medians} | {fastest} |");
    }
    text.push_str("\n![Start times](start.svg)\n\n## Overhead\n\n");
    let overhead = &results.overhead;
    let _infallible = write!(
        text,
        "The control plane is ready and idle for {} s. Each row shows the maximum over a component's\n\
         instances. *Own memory* is resident memory that no file backs. *With binary* adds the resident pages\n\
         of the binary, which processes share and the kernel can drop. For comparison, etcd and the\n\
         Kubernetes components use {:.0} MiB in total, including their binaries.\n\n\
         | Process | Own memory (MiB) | With binary (MiB) | CPU (% of one core) |\n|---|---|---|---|\n",
        overhead.period.as_secs(),
        overhead.children_memory
    );
    for (component, memory) in &overhead.memory {
        let [with_binary, cpu] =
            [&overhead.with_binary, &overhead.cpu].map(|of| of.get(component).copied().unwrap_or_default());
        let name = test_harness::supervisor_of(component);
        let _infallible = writeln!(text, "| {name} | {memory:.1} | {with_binary:.1} | {cpu:.2} |");
    }
    text.push_str("\n| Binary | Size (MiB) |\n|---|---|\n");
    for (name, size) in &overhead.size {
        let _infallible = writeln!(text, "| {name} | {size:.1} |");
    }
    text.push_str(METHOD);
    Page {
        name: "start.md",
        markdown: text,
        plots: vec![("start.svg", plot(&results.baseline, &results.pilothouse))],
    }
}

fn plot(baseline: &Starts, pilothouse: &Starts) -> anyhow::Result<String> {
    let group = |text, baseline, pilothouse| Group {
        text,
        rows: vec![Row::baseline("baseline", baseline), Row::pilothouse(pilothouse)],
    };
    plot::dots(
        "seconds (dots are starts, lines are medians)",
        "Start time on one machine",
        &[
            group("first ready API server", &baseline.api_ready, &pilothouse.api_ready),
            group("both leases held", &baseline.leases_held, &pilothouse.leases_held),
        ],
    )
}

fn seconds(sample: &Sample) -> String {
    range(sample, 2, "s")
}

const PREFACE: &str = "# Start time and overhead on one machine

To repeat this benchmark and regenerate this page, run `cargo xtask bench start`. Times depend on
the machine, so compare the ratios.

## Start time

";

const METHOD: &str = "
## Method

Each start creates a control plane with three etcd members, two API servers, two controller managers
and two schedulers. The clock starts with the first process.

- *Pilothouse* starts from an empty state directory. It creates its CAs, keys and certificates
  within the measured time.
- The *baseline* starts the same binaries with the same flags, all at once and without supervisors.
  Its CAs, keys and certificates already exist.

Start times can fall into a fast and a slow group, which makes the medians misleading. Compare the
minimums too.
";
