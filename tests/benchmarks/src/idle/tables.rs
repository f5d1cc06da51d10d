//! The tables of idle.md. No I/O.

use super::results::{Idle, Results, Run, Split, Variant, Wake};
use crate::page::{Page, describe_run, range, ratio};
use crate::sample::Sample;

pub(super) fn of(results: &Results) -> Page {
    let mut page = Page::new("idle");
    if let Some(run) = &results.single {
        idle(&mut page, "single", run);
    }
    variants(&mut page, &results.variants);
    if let Some(run) = &results.highly_available {
        idle(&mut page, "ha", run);
    }
    if let Some(run) = &results.wake {
        wake(&mut page, run);
    }
    page
}

fn idle(page: &mut Page, part: &str, run: &Run<Vec<Idle>>) {
    let mut quantity = |title: &str, unit: &str, of: fn(&Idle) -> &Split| {
        let row = |side: &Idle| {
            let Split { all, ours } = of(side);
            [
                side.name.clone(),
                mean_and_range(all, unit),
                format!("{:.1}", ours.mean()),
                format!("{:.1}", all.mean() - ours.mean()),
                ratio_of_means(all, &of(&run.measured[0]).all),
            ]
        };
        let name = format!("{part}-{}", title.to_lowercase());
        page.table(
            &name,
            &[title, "All processes", "Ours", "Upstream", "Ratio"],
            run.measured.iter().map(row),
        );
    };
    quantity("CPU", "millicores", |side| &side.millicores);
    quantity("Memory", "MiB", |side| &side.memory);
    let Run { rounds, round_seconds, settle_seconds, .. } = run;
    let schedule = format!(
        "{rounds} idle rounds of {round_seconds} s, beginning {settle_seconds} s after the last start."
    );
    page.text(&format!("{part}-run"), describe_run(&schedule, &run.day, &run.machine));
}

fn variants(page: &mut Page, variants: &[Variant]) {
    let usage = |side: &Idle, baseline: &Idle| {
        vec![
            side.name.clone(),
            mean_and_range(&side.millicores.all, "millicores"),
            ratio_of_means(&side.millicores.all, &baseline.millicores.all),
            format!("{:.0} MiB", side.memory.all.mean()),
        ]
    };
    let idle = variants.iter().map(|it| usage(&it.idle, &variants[0].idle));
    page.table("variants-idle", &["Idle", "CPU", "Ratio", "Memory"], idle);
    let loaded = variants.iter().map(|Variant { steady, workload, .. }| {
        let mut row = usage(steady, &variants[0].steady);
        row.extend([format!("{:.1} s", workload.start_cpu_seconds), range(&workload.list_seconds, 2, "s")]);
        row
    });
    let header =
        ["10 nodes and 300 Pods", "CPU", "Ratio", "Memory", "CPU time to start the Pods", "20 lists"];
    page.table("variants-loaded", &header, loaded);
}

/// A median would leave out the rounds in which Go collects garbage.
fn mean_and_range(sample: &Sample, unit: &str) -> String {
    format!("{:.0} {unit} ({:.0} to {:.0})", sample.mean(), sample.min(), sample.max())
}

fn ratio_of_means(sample: &Sample, baseline: &Sample) -> String {
    format!("{:.2}", sample.mean() / baseline.mean())
}

fn wake(page: &mut Page, run: &Run<Wake>) {
    let Wake { bare, pilothouse, earlier, frozen, failed_requests } = &run.measured;
    let sides = [
        ("Start of a bare kube-apiserver", bare),
        ("Wake, stopped, earlier preset", earlier),
        ("Wake, stopped", pilothouse),
        ("Wake, frozen", frozen),
    ];
    let rows =
        sides.into_iter().map(|(name, times)| [name.to_owned(), range(times, 2, "s"), ratio(times, earlier)]);
    page.table("wake", &["Event", "Time", "Ratio"], rows);
    let conditions = format!("{} rounds. Failed requests: {failed_requests}.", run.rounds);
    page.text("wake-run", describe_run(&conditions, &run.day, &run.machine));
}
