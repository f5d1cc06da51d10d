//! Checks each claim of the README's feature list on real nodes, with one management cluster.
//!
//! `cargo xtask test --suite release` selects the steps and prints their results. To add a claim, add its
//! step to [`step`], and its words to `xtask/src/test/release.rs`.

mod autoscaler;
mod backup;
mod changes;
mod cloud;
mod dead_node;
mod etcd;
mod grow;
mod hibernation;
pub(crate) mod installations;
mod joining;
mod keys;
mod namespace;
mod pause;
mod queue;
mod tools;

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use management_cluster::ManagementCluster;
use test_harness::explorer::check_invariants_around;
use test_harness::hosted::{HostedPlane, TestNodes, Workers};
use test_harness::{Backups, older_components, with_slow_polling};

use self::queue::{Queue, SLOW_DISK};

/// A step, by the release that it needs. A step leaves a shared release healthy.
#[derive(Clone, Copy)]
enum Step {
    /// Installs its own release in the namespace `tenant`.
    Own(for<'a> fn(&'a ManagementCluster) -> LocalBoxFuture<'a, ()>),
    /// Shares a release with the default replicas and timings.
    Default(for<'a> fn(&'a HostedPlane<'a>) -> LocalBoxFuture<'a, ()>),
    /// Shares a release with two workers and a backup.
    Workers(for<'a> fn(&'a Workers<'a>, &'a Backups) -> LocalBoxFuture<'a, ()>),
}

/// This step needs a release of the previous Kubernetes version, so it is the first of its kind.
const UPGRADE: &str = "upgrade";
/// This step needs workers that have not joined, so it is the first of its kind.
const KUBEADM: &str = "kubeadm";
/// The size in bytes of a node's sparse disk, which a step slows down. It holds one default volume.
const DISK: u64 = 10 << 30;

fn step(name: &str) -> Step {
    match name {
        UPGRADE => Step::Default(|plane| Box::pin(changes::upgrade(plane))),
        "lost_volume" => Step::Default(|plane| Box::pin(etcd::lose_a_volume(plane))),
        "etcd_rollout" => Step::Default(|plane| Box::pin(etcd::roll(plane))),
        "scale_etcd" => Step::Default(|plane| Box::pin(etcd::scale(plane))),
        "rotate_keys" => Step::Default(|plane| Box::pin(keys::rotate(plane))),
        SLOW_DISK => Step::Default(|plane| Box::pin(etcd::slow_down_the_leader(plane))),
        "grow" => Step::Own(|cluster| Box::pin(grow::from_small_to_default(cluster))),
        "hibernate" => Step::Own(|cluster| Box::pin(hibernation::sleep_and_wake(cluster))),
        "autoscaler" => Step::Own(|cluster| Box::pin(autoscaler::scale_and_pause(cluster))),
        "manifests" => Step::Own(|cluster| Box::pin(tools::manifests(cluster))),
        "postgresql" => Step::Own(|cluster| Box::pin(tools::postgresql(cluster))),
        "flux" => Step::Own(|cluster| Box::pin(tools::flux(cluster))),
        "cloud" => Step::Own(|cluster| Box::pin(cloud::initialize_nodes(cluster))),
        "cluster_api" => Step::Own(|cluster| Box::pin(joining::cluster_api(cluster))),
        KUBEADM => Step::Workers(|workers, _| Box::pin(joining::kubeadm(workers))),
        "harmful_change" => Step::Workers(|workers, _| Box::pin(changes::reject(workers))),
        "backup" => Step::Workers(|workers, backups| Box::pin(backup::store_each_write(workers, backups))),
        "restore" => Step::Workers(|workers, backups| Box::pin(backup::restore_and_undo(workers, backups))),
        "namespace" => Step::Workers(|workers, backups| Box::pin(namespace::restore(workers, backups))),
        "pause" => Step::Workers(|workers, backups| Box::pin(pause::pause_and_resume(workers, backups))),
        "dead_node" => Step::Workers(|workers, _| Box::pin(dead_node::kill_and_replace(workers))),
        _ => panic!("there is no step {name}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claims() {
    let mut queue = Queue::from_environment();
    let mut failed = Vec::new();
    // A failed step can leave anything behind, so the remaining steps get a new cluster.
    while let Some(first) = queue.current() {
        let older = if first == UPGRADE { older_components() } else { Vec::new() };
        let nodes = TestNodes::own("release", |options| {
            options.extra_components = older;
            options.volume_disk = Some(DISK);
            options.cloud = true;
        })
        .await;
        let run = with_slow_polling(Box::pin(run_steps(&nodes.cluster, &mut queue)));
        if AssertUnwindSafe(run).catch_unwind().await.is_err() {
            failed.push(queue.finish("failed"));
        }
    }
    assert_eq!(failed, [""; 0], "these steps failed");
}

async fn run_steps(cluster: &ManagementCluster, queue: &mut Queue) {
    while let Some(first) = queue.current() {
        Box::pin(installations::remove(cluster)).await;

        match step(first) {
            Step::Own(check) => queue.run(check(cluster)).await,
            Step::Default(_) => {
                Box::pin(installations::with_default(cluster, first == UPGRADE, async |plane| {
                    while let Some(Step::Default(check)) = queue.current().map(step) {
                        queue.run(Box::pin(check_invariants_around(plane, check(plane)))).await;
                    }
                }))
                .await;
            }
            Step::Workers(_) => {
                Box::pin(installations::with_workers(cluster, async |workers, backups| {
                    if queue.current() != Some(KUBEADM) {
                        workers.join_all().await;
                    }
                    while let Some(Step::Workers(check)) = queue.current().map(step) {
                        let check = check_invariants_around(&workers.plane, check(workers, backups));
                        queue.run(Box::pin(check)).await;
                    }
                }))
                .await;
            }
        }
    }
}
