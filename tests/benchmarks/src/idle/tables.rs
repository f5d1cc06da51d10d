//! The tables of idle.md. No I/O.

use super::results::{Idle, Results, Run, Split, Wake};
use crate::page::{Page, describe_run, range, ratio};
use crate::sample::Sample;

pub(super) fn of(results: &Results) -> Page {
    let mut page = Page::new("idle");
    if let Some(run) = &results.single {
        idle(&mut page, "single", run);
    }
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

/// A median would leave out the rounds in which Go collects garbage.
fn mean_and_range(sample: &Sample, unit: &str) -> String {
    format!("{:.0} {unit} ({:.0} to {:.0})", sample.mean(), sample.min(), sample.max())
}

fn ratio_of_means(sample: &Sample, baseline: &Sample) -> String {
    format!("{:.2}", sample.mean() / baseline.mean())
}

fn wake(page: &mut Page, run: &Run<Wake>) {
    let Wake { bare, pilothouse, frozen, failed_requests } = &run.measured;
    let sides =
        [("Start of a bare kube-apiserver", bare), ("Wake, stopped", pilothouse), ("Wake, frozen", frozen)];
    let rows =
        sides.into_iter().map(|(name, times)| [name.to_owned(), range(times, 2, "s"), ratio(times, bare)]);
    page.table("wake", &["Event", "Time", "Ratio"], rows);
    let conditions = format!("{} rounds. Failed requests: {failed_requests}.", run.rounds);
    page.text("wake-run", describe_run(&conditions, &run.day, &run.machine));
}
