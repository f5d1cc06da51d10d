//! Upgrades through every pinned minor version of Kubernetes and etcd while clients run.
//!
//! Broken settings, skipped versions and downgrades must be rejected while the old Pods keep
//! serving. The `rollouts` test covers the last of these upgrades.

use base_names::{Component, ports};
use management_cluster::ComponentVersions;
use test_harness::hosted::samples::PORT;
use test_harness::hosted::{
    HostedPlane, Release, Tenant, TestNodes, Upgrade, WORKER_TIMEOUT, Workers, etcd_version,
    kubernetes_version, node_options, series, upgrade_versions, with_release_on, with_workers,
};
use test_harness::{components, eventually, next_components};
use tokio::time::Instant;

const HA_PODS: usize = 14;
/// A feature gate that the default version has, and the next one does not.
const REMOVED_GATE: &str = "NFTablesProxyMode";
const PROXY_GATES: &str = "addons.kubeProxy.configuration.featureGates";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: builds the next Kubernetes version"]
async fn the_next_version_rejects_removed_gates_and_serves_workers() {
    let older = &ComponentVersions::of(&components()).await.unwrap();
    let newer = &ComponentVersions::of(&next_components()).await.unwrap();
    let nodes = TestNodes::own("next", |options| {
        options.nodes = 2;
        options.extra_components = vec![next_components()];
    })
    .await;
    let test = async |workers: &Workers<'_>| {
        let upgrade = Upgrade { plane: &workers.plane, tenant: workers.tenant, older, newer };
        let release = workers.plane.release;
        Box::pin(workers.load_kube_proxy(&next_components())).await;
        workers.join_all().await;
        upgrade.recorded(older).await;

        let all = [Component::KubeApiserver, Component::KubeControllerManager, Component::KubeScheduler];
        upgrade.check_removed_gate_rejected("featureGates", REMOVED_GATE, &all).await;
        upgrade.check_removed_gate_rejected(PROXY_GATES, REMOVED_GATE, &[Component::KubeApiserver]).await;

        let emulated = format!("--set=emulatedVersion={}", older.kubernetes);
        release.change(&[&kubernetes_version(newer), &emulated]).await;
        upgrade.until_running(newer, older).await;
        upgrade.until_nodes_follow(older).await;
        release.roll_back().await;
        upgrade.until_running(older, older).await;

        release.change(&[&kubernetes_version(newer)]).await;
        upgrade.until_running(newer, newer).await;
        upgrade.until_nodes_follow(newer).await;
        workers.until_add_ons_ready().await;
        check_removed_gate_withheld(workers).await;

        // The Service is new, so only the new kube-proxy can have written its rules.
        workers.start_samples().await;
        let request = format!("curl --fail --silent --max-time 5 http://web:{PORT}/hostname");
        let answer =
            workers.until(&["-n=samples", "exec", "deployment/metrics", "--", "sh", "-c", &request]).await;
        assert!(answer.starts_with("web-"), "{answer}");
    };
    Box::pin(with_workers(&nodes, &[], test)).await;
}

/// Adds the removed gate after the upgrade, as a rollback to an old revision could.
async fn check_removed_gate_withheld(workers: &Workers<'_>) {
    let plane = &workers.plane;
    plane.release.change(&[&format!("--set={PROXY_GATES}.{REMOVED_GATE}=true")]).await;
    eventually("cluster-bootstrap names the gate", WORKER_TIMEOUT, async || {
        for pod in plane.pods_of(Component::ClusterBootstrap).await {
            let status = plane.get(&pod, ports::HEALTH, "/statusz").await;
            if status.is_ok_and(|it| it.contains(&format!("has no feature gate {REMOVED_GATE}"))) {
                return Ok(());
            }
        }
        Err(())
    })
    .await;
    let published = workers.until(&["-n=kube-system", "get", "configmap/kube-proxy", "-o=yaml"]).await;
    assert!(!published.contains(REMOVED_GATE), "{published}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emulated_upgrade_is_rolled_back_and_finished_under_load() {
    let nodes = TestNodes::own("emulation", node_options::older_images).await;
    let versions = upgrade_versions().await;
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
    let nodes = TestNodes::own("upgrade", node_options::older_images).await;
    let versions = upgrade_versions().await;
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
    let steps: Vec<Upgrade<'_>> = versions
        .array_windows()
        .map(|[one, next]| Upgrade { plane, tenant, older: one, newer: next })
        .collect();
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
