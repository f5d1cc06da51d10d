//! The tables of conformance.md. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::{Results, TestResult, reasons};
use crate::page::{Page, describe_run};

/// Counts of passed, not passed and not run.
type Counts = [usize; 3];

pub(super) fn of(results: &Results) -> Page {
    let mut groups: BTreeMap<&str, Counts> = BTreeMap::new();
    let (mut total, mut problems): (Counts, _) = ([0; 3], Vec::new());
    for (name, result) in &results.tests {
        let column = result.as_ref().map_or(2, |result| usize::from(!result.passed()));
        let group = name.trim_start_matches('[').split(']').next().unwrap_or_default();
        groups.entry(group).or_default()[column] += 1;
        total[column] += 1;
        if column != 0 {
            let title = escape(&name.replace(" [Conformance]", ""));
            problems.push([title, reason(name, result.as_ref())]);
        }
    }

    let rows = groups.into_iter().chain([("**All**", total)]).map(|(group, counts)| {
        let [passed, failed, left] = counts.map(|count| count.to_string());
        let tests = results.tests.iter().filter(|(name, _)| name.starts_with(&format!("[{group}]")));
        [group.to_owned(), passed, failed, left, days(tests.map(|(_, result)| result))]
    });
    let summary = format!(
        "{} of the {} conformance tests of Kubernetes {} pass.",
        total[0],
        results.tests.len(),
        results.kubernetes
    );

    let mut page = Page::new("conformance");
    page.text("run", describe_run(&summary, &days(results.tests.values()), &results.machine));
    page.table("groups", &["Group", "Passed", "Did not pass", "Did not run", "Date"], rows);
    page.table("problems", &["Test", "Reason"], problems);
    page
}

fn days<'a>(results: impl Iterator<Item = &'a Option<TestResult>>) -> String {
    let days: BTreeSet<_> = results.flatten().map(|result| result.day.as_str()).collect();
    Vec::from_iter(days).join(", ")
}

fn reason(name: &str, result: Option<&TestResult>) -> String {
    match (result, reasons::of(name)) {
        (None, _) => "No run has included it yet.".to_owned(),
        (Some(_), Some(reason)) => reason.to_owned(),
        (Some(result), None) => format!("Not analyzed. It {}: {}", result.state, escape(&result.message)),
    }
}

/// Escapes what would start a link or an HTML tag.
fn escape(text: &str) -> String {
    text.replace('<', "&lt;").replace("](", "] (")
}
