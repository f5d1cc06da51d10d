//! Upgrades through every pinned minor version of Kubernetes and etcd while clients run.
//!
//! Broken settings, skipped versions and downgrades must be rejected while the old Pods keep
//! serving. The `rollouts` test covers the last of these upgrades.

use management_cluster::ComponentVersions;
use test_harness::hosted::{
    HostedPlane, Release, Tenant, TestNodes, Upgrade, etcd_version, kubernetes_version, series,
    with_release_on,
};
use tokio::time::Instant;

const HA_PODS: usize = 14;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emulated_upgrade_is_rolled_back_and_finished_under_load() {
    let (nodes, versions) = TestNodes::for_upgrade("emulation").await;
    let [.., older, newer] = versions.as_slice() else { panic!("there is nothing to upgrade: {versions:?}") };
    let values = [
        "--set=etcd.replicas=1,certificateAuthority.replicas=1,konnectivity.enabled=false",
        &kubernetes_version(older),
    ];
    with_release_on(nodes, &values, 9, async |plane, tenant| {
        let upgrade = Upgrade { plane, tenant, older, newer };
        upgrade.recorded(older).await;
        Box::pin(upgrade.emulate_roll_back_and_finish()).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 8 minutes"]
async fn upgrades_through_every_minor_version_and_rejects_skips() {
    let (nodes, versions) = TestNodes::for_upgrade("upgrade").await;
    let [oldest, _, ..] = versions.as_slice() else { panic!("there is nothing to upgrade: {versions:?}") };
    let values = [
        &Release::values_file("values-ha.yaml"),
        // All images are preloaded, so a missing image fails at once.
        "--set=images.pullPolicy=Never",
        &kubernetes_version(oldest),
        &etcd_version(oldest),
    ];
    with_release_on(nodes, &values, HA_PODS, async |plane, tenant| {
        Box::pin(upgrade_all_versions(plane, tenant, &versions)).await;
    })
    .await;
}

/// Upgrades Kubernetes and then etcd, from the oldest version to the newest.
async fn upgrade_all_versions(plane: &HostedPlane<'_>, tenant: &Tenant, versions: &[ComponentVersions]) {
    let steps: Vec<Upgrade<'_>> =
        versions.windows(2).map(|pair| Upgrade { plane, tenant, older: &pair[0], newer: &pair[1] }).collect();
    let first = steps[0];
    first.recorded(first.older).await;
    timed("broken upgrades", Box::pin(first.roll_back_broken_upgrades())).await;
    for (index, step) in steps.iter().enumerate() {
        if let Some(beyond) = versions.get(index + 2) {
            timed("skipped version", Box::pin(step.check_skip_rejected(beyond))).await;
        }
        timed("upgrade", Box::pin(step.upgrade_kubernetes())).await;
    }
    // Not every Kubernetes minor version has a new etcd minor version.
    let other_etcd = |step: &&Upgrade<'_>| series(&step.older.etcd) != series(&step.newer.etcd);
    for step in steps.iter().filter(other_etcd) {
        step.until_etcd_cluster_version(step.older).await;
        timed("half of etcd", Box::pin(step.roll_back_partial_etcd_upgrade())).await;
        timed("etcd", Box::pin(step.upgrade_etcd())).await;
        timed("etcd back", Box::pin(step.check_etcd_downgrade_rejected())).await;
    }
}

async fn timed(what: &str, step: impl Future<Output = ()>) {
    let started = Instant::now();
    step.await;
    println!("[{what} took {:.0?}]", started.elapsed());
}
