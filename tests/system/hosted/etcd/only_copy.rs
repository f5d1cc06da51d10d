//! A change of a value keeps the data of a single etcd member.

use std::time::Duration;

use base_names::Component::Etcd;
use net::health::Reason;
use test_harness::eventually;
use test_harness::hosted::{HostedPlane, Release, TestNodes, create_secrets, read_secrets, with_release_on};

const TIMEOUT: Duration = Duration::from_secs(300);
const PODS: usize = 7;
const DEBUG: &str = "--set=logging.level=debug";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_small_preset_keeps_its_data_in_an_update() {
    let values = [&*Release::values_file("values-small.yaml")];
    Box::pin(with_release_on(
        TestNodes::own("volume", |it| it.nodes = 1).await,
        &values,
        PODS,
        async |plane, _| {
            create_secrets(plane.hosted).await;
            assert_data_outlives_the_pod(plane, DEBUG).await;
        },
    ))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_dir_blocks_the_update_until_there_are_more_members() {
    let values = [&*Release::values_file("values-small.yaml"), "--set=etcd.storage.emptyDir=true"];
    Box::pin(with_release_on(
        TestNodes::own("empty", |it| it.nodes = 1).await,
        &values,
        PODS,
        async |plane, _| {
            create_secrets(plane.hosted).await;
            let member = plane.pods_of(Etcd).await.remove(0);
            plane.release.change(&[DEBUG]).await;
            eventually("the member reports the blocked update", TIMEOUT, async || {
                let problems = plane.document(&member).await?.problems;
                let is_blocked = problems.iter().any(|problem| problem.reason == Reason::UpdateBlocked);
                if is_blocked { Ok(()) } else { Err(format!("{problems:?}")) }
            })
            .await;
            plane.until_healthy(TIMEOUT).await;
            plane.assert_eviction_blocked(1, Etcd).await;
            assert_eq!(plane.uids_of(Etcd).await, [member.uid].into());

            // Follow the remedy.
            let scaled = HostedPlane { pods: PODS + 2, ..*plane };
            assert_data_outlives_the_pod(&scaled, "--set=etcd.replicas=3").await;
        },
    ))
    .await;
}

async fn assert_data_outlives_the_pod(plane: &HostedPlane<'_>, change: &str) {
    plane.replaced(Etcd, TIMEOUT, async || drop(plane.release.change(&[change]).await)).await;
    plane.until_healthy(TIMEOUT).await;
    eventually("the API responds", TIMEOUT, async || {
        plane.hosted.kubectl(1, &["get", "--raw=/readyz"]).await
    })
    .await;
    read_secrets(plane.hosted).await;
}
