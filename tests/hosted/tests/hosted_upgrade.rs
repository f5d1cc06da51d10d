//! A hosted control plane goes through every minor version of Kubernetes that is pinned, and through etcd's, by one value each,
//! while clients work and check. What cannot work, would skip a version or go back is refused with a sentence, and the old ones
//! serve. The last of these upgrades, half done and back too, is shown in every run: `hosted_changes`.
#![allow(
    clippy::panic,
    clippy::print_stdout,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

use hosted_tests::{
    Release, Scene, Stage, Tenant, Upgrade, etcd_version, kubernetes_version, on_stage, series,
};
use management_cluster::ComponentVersions;
use tokio::time::Instant;

const HIGHLY_AVAILABLE: usize = 12;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes eight minutes; cargo xtask test --step hosted-faults"]
async fn every_minor_version_is_gone_through_and_none_is_skipped() {
    let (stage, versions) = Stage::to_upgrade("upgrade").await;
    let [oldest, _, ..] = versions.as_slice() else { panic!("there is nothing to upgrade: {versions:?}") };
    let values = [
        &Release::values_file("values-ha.yaml"),
        // All images are there: one that is missing is known to be missing at once.
        "--set=images.pullPolicy=Never",
        &kubernetes_version(oldest),
        &etcd_version(oldest),
    ];
    on_stage(stage, &values, HIGHLY_AVAILABLE, async |scene, tenant| {
        Box::pin(all_the_way(scene, tenant, &versions)).await;
    })
    .await;
}

/// From the oldest to the newest, first of Kubernetes, then of etcd.
async fn all_the_way(scene: &Scene<'_>, tenant: &Tenant, versions: &[ComponentVersions]) {
    let steps: Vec<Upgrade<'_>> =
        versions.windows(2).map(|pair| Upgrade { scene, tenant, older: &pair[0], newer: &pair[1] }).collect();
    let first = steps[0];
    first.recorded(first.older).await;
    timed("what cannot work", Box::pin(first.fails_and_heals())).await;
    for (index, step) in steps.iter().enumerate() {
        if let Some(beyond) = versions.get(index + 2) {
            timed("what would skip a version", Box::pin(step.skips_none(beyond))).await;
        }
        timed("upgrade", Box::pin(step.is_done())).await;
    }
    // Not every minor version of Kubernetes comes with another of etcd.
    let other_etcd = |step: &&Upgrade<'_>| series(&step.older.etcd) != series(&step.newer.etcd);
    for step in steps.iter().filter(other_etcd) {
        step.etcd_agrees_on(step.older).await;
        timed("half of etcd", Box::pin(step.of_etcd_is_half_done_and_undone())).await;
        timed("etcd", Box::pin(step.of_etcd_is_done())).await;
        timed("etcd back", Box::pin(step.of_etcd_is_not_undone())).await;
    }
}

async fn timed(what: &str, step: impl Future<Output = ()>) {
    let began = Instant::now();
    step.await;
    println!("[{what} took {:.0?}]", began.elapsed());
}
