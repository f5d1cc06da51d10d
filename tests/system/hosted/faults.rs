//! Makes every kind of change under load, with random faults from a seed.
//!
//! Requests may fail, but every change must complete without a consistency violation. These
//! environment variables select the runs:
//!
//! - `PILOTHOUSE_SEED=1,2` runs one round of all changes per seed.
//! - `PILOTHOUSE_CHANGE=EtcdScaled,Upgraded` runs only those changes.
//! - `PILOTHOUSE_FAULT=ClockJump` injects that fault into every change. `Etcd` targets a member.
//! - `PILOTHOUSE_PLAN=FILE` replays a plan that an earlier run printed.

mod changes;
mod diagnostics;

use std::panic::{AssertUnwindSafe, resume_unwind};

use changes::Operator;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use test_harness::hosted::fault_plan::{DEFAULT_SEED, Trial, trials_of_all};
use test_harness::hosted::{
    Load, Release, TestNodes, create_secrets, etcd_version, inject, kubernetes_version, read_secrets,
    with_release_on,
};
use tokio::time::{Instant, sleep};

const HA_PODS: usize = 14;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "nightly: about 25 minutes"]
async fn every_change_completes_despite_random_faults() {
    let trials = selected_trials();
    println!("plan: {}", serde_json::to_string(&trials).unwrap());
    let (nodes, versions) = TestNodes::for_upgrade_with_disks("faults").await;
    let [.., older, newer] = versions.as_slice() else { panic!("there is nothing to upgrade: {versions:?}") };
    let settings = [
        &*Release::values_file("values-ha.yaml"),
        &kubernetes_version(older),
        &etcd_version(older),
        // The shortest times that still let API servers leave their Service and rotations complete.
        "--set=apiServer.shutdown.delay=8s",
        "--set=apiServer.shutdown.watchGracePeriod=8s",
        "--set=certificateAuthority.rotation.serviceAccountKeyOverlap=30s",
        "--set=certificateAuthority.rotation.certificateAuthorityOverlap=30s",
    ];
    with_release_on(nodes, &settings, HA_PODS, async |plane, tenant| {
        create_secrets(plane.hosted).await;
        let operator = Operator { plane, tenant, versions: [older, newer], values: Vec::new() };
        Box::pin(run_trials(operator, &trials)).await;
    })
    .await;
}

fn selected_trials() -> Vec<Trial> {
    let mut trials = if let Some(file) = std::env::var_os("PILOTHOUSE_PLAN") {
        serde_json::from_str(&std::fs::read_to_string(file).unwrap()).expect("PILOTHOUSE_PLAN holds a plan")
    } else {
        let seeds = std::env::var("PILOTHOUSE_SEED").unwrap_or_else(|_| DEFAULT_SEED.to_string());
        let seeds: Vec<u64> =
            seeds.split(',').map(|seed| seed.parse().expect("PILOTHOUSE_SEED holds numbers")).collect();
        let kind = std::env::var("PILOTHOUSE_FAULT").unwrap_or_default();
        let trials = trials_of_all(&seeds, &kind);
        assert!(!trials.is_empty(), "no fault is called {kind}");
        trials
    };
    if let Ok(changes) = std::env::var("PILOTHOUSE_CHANGE") {
        let is_named = |change: &str| changes.split(',').any(|name| change.contains(name));
        trials.retain(|trial| is_named(&format!("{:?}", trial.change)));
        assert!(!trials.is_empty(), "no change is called {changes}");
    }
    trials
}

/// Runs the trials in order. After a failure, it continues once the control plane is healthy again.
async fn run_trials(mut operator: Operator<'_>, trials: &[Trial]) {
    let (plane, tenant) = (operator.plane, operator.tenant);
    let mut failed = Vec::new();
    for trial in trials {
        let what = format!("{:?}", trial.change);
        let run_trial = AssertUnwindSafe(Box::pin(run_trial(&mut operator, trial, &what)));
        if run_trial.catch_unwind().await.is_err() {
            println!("FAILED (see the panic above): {what}");
            Box::pin(diagnostics::print(plane, tenant)).await;
            failed.push(trial);
            for node in 1..=3 {
                // A failed drain leaves its node cordoned.
                plane.uncordon(node).await;
            }
            operator.until_healthy().await;
        }
    }
    assert!(failed.is_empty(), "to repeat them: {}", serde_json::to_string(&failed).unwrap());
}

async fn run_trial(operator: &mut Operator<'_>, trial: &Trial, what: &str) {
    let (plane, tenant) = (operator.plane, operator.tenant);
    println!("{what}, with faults {:?}", trial.steps);
    let load = Load::start(plane.cluster, 1, plane.hosted).await;
    load.mark(what);
    let started = Instant::now();
    let change = async {
        operator.make(trial).await;
        println!("{:.1?}: the change is complete", started.elapsed());
    };
    let faults = trial.steps.iter().map(async |step| {
        sleep(step.at).await;
        println!("{:.1?}: {:?}", started.elapsed(), step.fault);
        load.mark(&format!("{:?}", step.fault));
        inject(plane, tenant, &load, step.fault).await;
    });
    // Let the faults finish even if the change panics, so that no node stays dead or process
    // frozen.
    let change = AssertUnwindSafe(Box::pin(change)).catch_unwind();
    let (changed, _) = tokio::join!(change, Box::pin(join_all(faults)));
    changed.unwrap_or_else(|panic| resume_unwind(panic));
    operator.until_healthy().await;
    read_secrets(plane.hosted).await;
    // This asserts that there was no consistency violation.
    load.finish(&format!("{what} (healthy after {:.0?})", started.elapsed())).await;
}
