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
            let upstream = all.0.iter().zip(&ours.0).map(|(all, ours)| all - ours).collect();
            [
                side.name.clone(),
                range(all, 0, unit),
                format!("{:.1}", ours.median()),
                format!("{:.1}", Sample(upstream).median()),
                ratio(all, &of(&run.measured[0]).all),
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

fn wake(page: &mut Page, run: &Run<Wake>) {
    let Wake { bare, pilothouse, failed_requests } = &run.measured;
    let row = [
        range(bare, 2, "s"),
        range(pilothouse, 2, "s"),
        ratio(pilothouse, bare),
        failed_requests.to_string(),
    ];
    let header =
        ["Start of a bare kube-apiserver", "First response after a wake", "Ratio", "Failed requests"];
    page.table("wake", &header, [row]);
    page.text("wake-run", describe_run(&format!("{} rounds.", run.rounds), &run.day, &run.machine));
}
