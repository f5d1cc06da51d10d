//! The tables and the plot of hosted.md.

use super::footprint::{CpuTime, Footprint};
use super::rounds::Installs;
use super::{Arguments, Results};
use crate::page::{Page, range, ratio};
use crate::plot::{self, Group, Row};
use crate::sample::Sample;

pub(super) fn of(arguments: &Arguments, results: &Results) -> Page {
    let sides = [&results.baseline, &results.pilothouse, &results.mounted];
    let busy = Sample(sides.iter().flat_map(|installs| installs.busy.0.clone()).collect());
    let conditions = format!(
        "{} interleaved installs. CPU use before each install: {}.\n\
         Memory was read {} s after all Pods were Ready.",
        arguments.rounds,
        range(&busy, 0, "%"),
        arguments.settle_time.as_secs()
    );
    let mut page = Page::of_this_run("hosted", &conditions);
    times(&mut page, sides);
    cpu_time(&mut page, sides);
    memory(&mut page, results);
    page.text("plot", "![Install times](hosted.svg)");
    page.plot("hosted.svg", plot(results));
    page
}

fn times(page: &mut Page, sides: [&Installs; 3]) {
    let row = |what: &str, of: fn(&Installs) -> &Sample| {
        let [baseline, pilothouse, mounted] = sides.map(of);
        [
            what.to_owned(),
            range(baseline, 1, "s"),
            range(pilothouse, 1, "s"),
            ratio(pilothouse, baseline),
            range(mounted, 1, "s"),
            ratio(mounted, baseline),
        ]
    };
    let [baseline, pilothouse, mounted] = sides.map(|installs| installs.restarts.to_string());
    let rows = [
        row("The API is ready", |installs| &installs.api_ready),
        row("All Pods are Ready", |installs| &installs.all_ready),
        row("Helm exits", |installs| &installs.helm),
        ["Container restarts".to_owned(), baseline, pilothouse, String::new(), mounted, String::new()],
    ];
    page.table("times", &["Step", "Baseline", "Pilothouse", "Ratio", "With image volumes", "Ratio"], rows);
}

fn cpu_time(page: &mut Page, sides: [&Installs; 3]) {
    let row = |what: &str, value: fn(&CpuTime) -> f64| {
        let [baseline, pilothouse, mounted] = sides.map(|side| range(&Sample::of(&side.work, value), 1, "s"));
        [what.to_owned(), baseline, pilothouse, mounted]
    };
    let rows = [
        row("Whole machine", |work| work.machine),
        row("etcd and Kubernetes processes", |work| work.upstream),
        row("Pilothouse processes", |work| work.pilothouse),
    ];
    page.table("cpu", &["Processes", "Baseline", "Pilothouse", "With image volumes"], rows);
}

fn memory(page: &mut Page, results: &Results) {
    let row = |what: &str, decimals, value: fn(&Footprint) -> f64| {
        let cell = |side: &Installs| range(&Sample::of(&side.footprints, value), decimals, "MiB");
        [what.to_owned(), cell(&results.baseline), cell(&results.pilothouse)]
    };
    let processes = results.pilothouse.footprints.iter().map(|it| it.pilothouse_processes).max();
    let ours = format!("Pilothouse ({} processes)", processes.unwrap_or_default());
    let rows = [
        row("Whole control plane", 0, |footprint| footprint.total()),
        row("etcd and Kubernetes", 0, |footprint| footprint.upstream),
        row(&ours, 1, |footprint| footprint.pilothouse),
    ];
    page.table("memory", &["Processes", "Baseline", "Pilothouse"], rows);
}

fn plot(results: &Results) -> anyhow::Result<String> {
    let Results { pilothouse, mounted, baseline, .. } = results;
    let group = |text, of: fn(&Installs) -> &Sample| Group {
        text,
        rows: vec![
            Row::baseline("plain Pods", of(baseline)),
            Row::pilothouse(of(pilothouse)),
            Row::pilothouse(of(mounted)).labeled("image volumes"),
        ],
    };
    plot::dots(
        "seconds (dots are installs, lines are medians)",
        "Install time",
        &[group("API ready", |it| &it.api_ready), group("all Pods Ready", |it| &it.all_ready)],
    )
}
