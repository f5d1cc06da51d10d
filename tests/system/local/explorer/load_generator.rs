//! Tests the load generator: it reports no failures without faults, and counts them after a crash.

use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use test_harness::{LocalPlane, eventually};
use test_load::{Disruption, Report, Settings};

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const QUIET: Duration = Duration::from_secs(10);

fn assert_no_problems(report: &Report) {
    println!("{}", report.text());
    assert_eq!(report.problems(), [""; 0]);
    assert!(report.writes.acknowledged > 0 && report.watches.events > 0, "{report:#?}");
}

async fn quiet_run(settings: Settings) -> Report {
    let quiet = Disruption::start(settings).await.expect("the load starts");
    quiet.finished().await;
    let report = quiet.stop().await.expect("the checks succeed");
    assert_no_problems(&report);
    assert_eq!((report.failed(), report.watch_breaks()), (0, 0));
    report
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: tests the harness"]
async fn a_quiet_run_has_no_failures_and_a_killed_api_server_has_them_counted() {
    let plane = LocalPlane::ready(&[]).await;

    let settings = Settings { duration: QUIET, ..Settings::light(plane.kubeconfig()) };
    let watches = settings.watches as u64;
    let report = quiet_run(settings).await;
    assert_eq!(report.watches.events, report.writes.acknowledged * watches, "every watch shows every change");
    assert!(report.leases.iter().all(|lease| lease.renewals > 0), "{:#?}", report.leases);

    let light = Settings::light(plane.kubeconfig());
    let report = quiet_run(Settings { duration: QUIET, watches: 20, selective_watches: true, ..light }).await;
    assert_eq!(report.watches.events, report.writes.acknowledged * 2, "2 of 20 watches see each change");

    let run = Disruption::start(Settings::light(plane.kubeconfig())).await.expect("the load starts");
    eventually("some requests succeed", RECOVERY_TIMEOUT, async || match run.request_counts() {
        (succeeded, 0) if succeeded > 100 => Ok(()),
        so_far => Err(so_far),
    })
    .await;
    run.mark("both API servers killed");
    for name in ["kube-apiserver-0", "kube-apiserver-1"] {
        let pid = plane.instance(name).await.pid.expect("the process is running");
        kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).expect("it can be killed");
    }
    let (before, _) = eventually("requests fail", RECOVERY_TIMEOUT, async || match run.request_counts() {
        (succeeded, failed) if failed > 0 => Ok((succeeded, failed)),
        so_far => Err(so_far),
    })
    .await;
    eventually("requests succeed again", RECOVERY_TIMEOUT, async || match run.request_counts() {
        (succeeded, _) if succeeded > before + 100 => Ok(()),
        so_far => Err(so_far),
    })
    .await;
    let report = run.stop().await.expect("the checks succeed");
    assert_no_problems(&report);
    assert!(report.failed_reads() + report.failed_writes() > 0, "{report:#?}");
    assert!(report.watch_breaks() >= watches, "every watch was cut: {report:#?}");
    assert!(report.longest_read_gap.seconds > 0.2, "{:?}", report.longest_read_gap);
    assert!(report.timeline.iter().any(|second| !second.failed.is_empty()));
    assert_eq!(report.marks.len(), 1);
}
