//! Renders the README's plot from the saved results. No I/O.

use anyhow::{Context as _, Result};

use super::measurement::Measure;
use super::results::Results;
use super::scenario::Scenario::{self, ApiServerKilled, ControllerKilled, EtcdRolled, MinorUpgrade};
use super::side::Kind;
use crate::plot::{self, Comparison, Row};
use crate::sample::Sample;

const FAILURES: Measure = ("Failed requests", 0, |it| it.failed_reads + it.failed_writes);
const WRITE_GAP: Measure = ("Seconds without a write", 1, |it| it.write_gap);
const CONTROLLER_WAIT: Measure = ("Seconds until controllers work", 1, |it| it.controller_wait);

const ROWS: [(Scenario, &str, Measure); 6] = [
    (ControllerKilled, "The leading controller is killed", CONTROLLER_WAIT),
    (ApiServerKilled, "One of two API servers is killed", FAILURES),
    (EtcdRolled, "etcd rolling update", FAILURES),
    (EtcdRolled, "etcd rolling update", WRITE_GAP),
    (MinorUpgrade, "Kubernetes upgrade", FAILURES),
    (MinorUpgrade, "Kubernetes upgrade", CONTROLLER_WAIT),
];

pub(super) fn plot(results: &Results) -> Result<String> {
    let mut samples = Vec::new();
    for (change, _, (.., value)) in ROWS {
        let sample = |kind: Kind| {
            let run = results.changes().find(|(measured, _)| *measured == change);
            let rounds = run.and_then(|(_, run)| run.measured.get(&kind));
            let rounds =
                rounds.with_context(|| format!("no result for {}, {}", kind.name(), change.name()))?;
            anyhow::Ok(Sample(rounds.iter().map(value).collect()))
        };
        samples.push([sample(Kind::Baseline)?, sample(Kind::Pilothouse)?]);
    }
    let comparisons =
        ROWS.into_iter().zip(&samples).map(|((_, title, (measure, decimals, _)), [plain, ours])| {
            Comparison {
                title,
                measure,
                decimals,
                rows: [Row::baseline("Plain Pods", plain), Row::pilothouse(ours)],
            }
        });
    plot::bars(&comparisons.collect::<Vec<_>>())
}
