//! The clients of the comparisons, and what they notice of a change or a failure.

use std::time::Duration;

use anyhow::{Result, ensure};
use test_harness::Load;
use test_load::model::Outcome;
use test_load::{Mix, Report, Settings};
use tokio::time::{Instant, sleep};

use crate::machine;
use crate::results::Results;
use crate::side::{Kind, Side, TIMEOUT};

/// Skips the clients' TLS handshakes.
const WARM_UP: Duration = Duration::from_secs(3);
/// Covers late effects, such as endpoint updates and expiring Leases.
const COOL_DOWN: Duration = Duration::from_secs(5);

/// How hard the clients work.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Pace {
    /// 20 clients send 40 requests per second, a quarter of them writes, and there are 50 watches.
    Light,
    /// 32 clients write as fast as they can.
    Peak,
    /// The same without the objects that show whether the controllers work.
    PeakWithoutProbes,
}

/// Starts the clients on `node`. They use the API servers' Service, and never retry.
pub(crate) async fn start(side: &Side<'_>, node: u8, pace: Pace) -> Load {
    let common = Settings { duration: TIMEOUT * 2, ..Settings::new(side.plane.hosted.kubeconfig()) };
    let mix = Mix { reads: 0, lists: 0, writes: 1, deletes: 0 };
    let peak = Settings { clients: 32, fresh_clients: 0, rate: 100_000.0, watches: 0, mix, ..common.clone() };
    let settings = match pace {
        Pace::Light => {
            let mix = Mix { reads: 70, lists: 5, writes: 21, deletes: 4 };
            Settings { rate: 40.0, mix, selective_watches: true, ..common }
        }
        Pace::Peak => peak,
        Pace::PeakWithoutProbes => Settings { leases: Vec::new(), ..peak },
    };
    Load::start_with(side.plane.cluster, node, side.plane.hosted, settings).await
}

/// Stops the clients. Fails if they have seen a lost write, a stale read, a missed event or two leaders.
pub(crate) async fn finish(side: &Side<'_>, load: Load) -> Result<Report> {
    let report = load.report().await;
    ensure!(report.violations().is_empty(), "{:?} was inconsistent: {:?}", side.kind, report.violations());
    Ok(report)
}

/// What the clients of one side have noticed.
pub(crate) struct Observation {
    kind: Kind,
    report: Report,
    /// The duration of the action.
    time: Duration,
    /// The use of the machine's CPUs meanwhile, in percent.
    busy: f64,
}

impl Observation {
    /// Runs `action` under `load`, which it stops.
    pub(crate) async fn of(
        side: &Side<'_>,
        load: Load,
        action: impl Future<Output = Result<()>>,
    ) -> Result<Self> {
        sleep(WARM_UP).await;
        load.mark("action");
        let began = Instant::now();
        let (outcome, busy) = machine::busy_during(action).await?;
        let time = began.elapsed();
        outcome?;

        sleep(COOL_DOWN).await;
        let namespace = load.namespace().to_owned();
        let report = finish(side, load).await?;
        // The deletion must not slow the next measurement.
        side.until_deleted(&namespace).await;
        Ok(Self { kind: side.kind, report, time, busy })
    }

    /// Adds the quantities `action/*`.
    pub(crate) fn record(&self, action: &str, results: &mut Results) {
        let report = &self.report;
        let began = report.marks.first().map_or(0.0, |mark| mark.at);
        let failures = report.requests.iter().filter(|it| matches!(it.outcome, Outcome::Failed(_)));
        let last_failure = failures.map(|it| it.ended.as_secs_f64() - began).fold(0.0, f64::max);
        let slowest =
            report.requests.iter().map(|it| it.ended.saturating_sub(it.begun)).max().unwrap_or_default();

        for (quantity, value) in [
            ("seconds", self.time.as_secs_f64()),
            ("cpus-busy-percent", self.busy),
            ("machine-stalled", f64::from(u8::from(report.invalid_reason().is_some()))),
            ("requests-per-second", report.achieved_rate()),
            ("failed-requests", (report.failed_reads() + report.failed_writes()) as f64),
            ("failed-writes", report.failed_writes() as f64),
            ("last-failure", last_failure),
            ("write-gap", report.longest_write_gap.seconds),
            ("slowest-request", slowest.as_secs_f64()),
            ("controller-wait", report.longest_wait_for_controllers()),
        ] {
            results.add(self.kind, &format!("{action}/{quantity}"), value);
        }
    }
}
