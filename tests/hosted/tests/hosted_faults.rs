//! Every change of a hosted control plane, disturbed at random moments from a seed, while clients work and check: requests may
//! fail, but nothing acknowledged is lost, no event is missed, nobody leads twice, and each change comes to its end.
//! `PILOTHOUSE_SEED=1,2` makes the runs of these seeds, `PILOTHOUSE_CHANGE=EtcdScaled,Upgraded` some changes of them; `PILOTHOUSE_PLAN=FILE`
//! what a run printed as its plan. `PILOTHOUSE_FAULT=ClockJump` lets that befall every change; with `=Etcd` a member is hurt in each.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

#[path = "hosted_faults/befalling.rs"]
mod befalling;
#[path = "hosted_faults/doing.rs"]
mod doing;
#[path = "hosted_faults/evidence.rs"]
mod evidence;
#[path = "hosted_faults/plan.rs"]
mod plan;

use std::panic::{AssertUnwindSafe, resume_unwind};

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use hosted_tests::{
    Load, Release, Stage, etcd_version, kubernetes_version, make_secrets, on_stage, read_secrets,
};
use tokio::time::{Instant, sleep};

use befalling::befall;
use doing::Doing;
use plan::{Trial, trials_of_all};

const HIGHLY_AVAILABLE: usize = 12;
/// Of a run that is given none: its plan has every kind of fault.
const SEED: u64 = 214;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes twenty-five minutes; cargo xtask test --step hosted-faults"]
async fn every_change_comes_to_its_end_whatever_happens_meanwhile() {
    let trials = chosen();
    println!("plan: {}", serde_json::to_string(&trials).unwrap());
    let (stage, versions) = Stage::to_upgrade_with_disks("faults").await;
    let [.., older, newer] = versions.as_slice() else { panic!("there is nothing to upgrade: {versions:?}") };
    let settings = [
        &*Release::values_file("values-ha.yaml"),
        &kubernetes_version(older),
        &etcd_version(older),
        // As few seconds as the rotations' stages bear, and as API servers need to be left by their Service.
        "--set=apiServer.drain.delaySeconds=8",
        "--set=apiServer.drain.watchGraceSeconds=8",
        "--set=certificateAuthority.rotation.serviceAccountKeyOverlap=30s",
        "--set=certificateAuthority.rotation.certificateAuthorityOverlap=30s",
    ];
    on_stage(stage, &settings, HIGHLY_AVAILABLE, async |scene, tenant| {
        make_secrets(scene.hosted).await;
        let doing = Doing { scene, tenant, versions: [older, newer], values: Vec::new() };
        Box::pin(all_changes(doing, &trials)).await;
    })
    .await;
}

fn chosen() -> Vec<Trial> {
    let mut trials = if let Some(file) = std::env::var_os("PILOTHOUSE_PLAN") {
        serde_json::from_str(&std::fs::read_to_string(file).unwrap()).expect("what a run printed")
    } else {
        let seeds = std::env::var("PILOTHOUSE_SEED").unwrap_or_else(|_| SEED.to_string());
        let seeds: Vec<u64> = seeds.split(',').map(|seed| seed.parse().expect("numbers")).collect();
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

/// One after the other. A failure does not hide what others would show: whatever becomes whole again is changed again.
async fn all_changes(mut doing: Doing<'_>, trials: &[Trial]) {
    let (scene, tenant) = (doing.scene, doing.tenant);
    let mut failed = Vec::new();
    for trial in trials {
        let what = format!("{:?}", trial.change);
        let disturbed = AssertUnwindSafe(Box::pin(disturbed(&mut doing, trial, &what)));
        if disturbed.catch_unwind().await.is_err() {
            println!("FAILED, by what was said above: {what}");
            Box::pin(evidence::tell(scene, tenant)).await;
            failed.push(trial);
            for node in 1..=3 {
                // One whose drain failed is still out.
                scene.give_back(node).await;
            }
            doing.until_whole().await;
        }
    }
    assert!(failed.is_empty(), "to repeat them: {}", serde_json::to_string(&failed).unwrap());
}

async fn disturbed(doing: &mut Doing<'_>, trial: &Trial, what: &str) {
    let (scene, tenant) = (doing.scene, doing.tenant);
    println!("{what}, disturbed by {:?}", trial.steps);
    let load = Load::start(scene.cluster, 1, scene.hosted).await;
    load.mark(what);
    let began = Instant::now();
    let change = async {
        doing.make(trial).await;
        println!("{:.1?}: the change is made", began.elapsed());
    };
    let faults = trial.steps.iter().map(async |step| {
        sleep(step.at).await;
        println!("{:.1?}: {:?}", began.elapsed(), step.fault);
        load.mark(&format!("{:?}", step.fault));
        befall(scene, tenant, &load, step.fault).await;
    });
    // No node is left dead, and no process frozen, by a change that fails.
    let change = AssertUnwindSafe(Box::pin(change)).catch_unwind();
    let (changed, _) = tokio::join!(change, Box::pin(join_all(faults)));
    changed.unwrap_or_else(|panic| resume_unwind(panic));
    doing.until_whole().await;
    read_secrets(scene.hosted).await;
    // What was promised is looked at there.
    load.end(&format!("{what} (whole after {:.0?})", began.elapsed())).await;
}
