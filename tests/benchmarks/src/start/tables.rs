//! The tables and the plot of start.md.

use super::overhead::Overhead;
use crate::page::{Page, range, ratio};
use crate::plot::{self, Group, Row};
use crate::sample::Starts;

pub(super) fn of(baseline: &Starts, pilothouse: &Starts, overhead: &Overhead) -> Page {
    let conditions = format!(
        "{} interleaved starts. The overhead was measured over {} idle seconds.\n\
         etcd and the Kubernetes components used {:.0} MiB in total, including their binaries.",
        pilothouse.api_ready.0.len(),
        overhead.period.as_secs(),
        overhead.children_memory
    );
    let mut page = Page::of_this_run("start", &conditions);
    times(&mut page, baseline, pilothouse);
    let processes = overhead.memory.iter().map(|(component, memory)| {
        [
            test_harness::supervisor_of(component).to_owned(),
            format!("{memory:.1}"),
            format!("{:.1}", overhead.with_binary[component]),
            format!("{:.2}", overhead.cpu[component]),
        ]
    });
    let header = ["Process", "Own memory (MiB)", "With binary (MiB)", "CPU (% of one core)"];
    page.table("processes", &header, processes);
    let sizes = overhead.size.iter().map(|(name, size)| [name.clone(), format!("{size:.1}")]);
    page.table("binaries", &["Binary", "Size (MiB)"], sizes);
    page
}

fn times(page: &mut Page, baseline: &Starts, pilothouse: &Starts) {
    let mut rows = Vec::new();
    let mut groups = Vec::new();
    for (text, baseline, pilothouse) in [
        ("The first API server is ready", &baseline.api_ready, &pilothouse.api_ready),
        ("Both leader leases are held", &baseline.leases_held, &pilothouse.leases_held),
    ] {
        rows.push([
            text.to_owned(),
            range(baseline, 2, "s"),
            range(pilothouse, 2, "s"),
            ratio(pilothouse, baseline),
            format!("{:.2}", pilothouse.min() / baseline.min()),
        ]);
        groups.push(Group {
            text,
            rows: vec![Row::baseline("baseline", baseline), Row::pilothouse(pilothouse)],
        });
    }
    let header = ["Time until", "Baseline", "Pilothouse", "Ratio of medians", "Ratio of minimums"];
    page.table("times", &header, rows);
    page.text("plot", "![Start times](start.svg)");
    let axis = "seconds (dots are starts, lines are medians)";
    page.plot("start.svg", plot::dots(axis, "Start time on one machine", &groups));
}
