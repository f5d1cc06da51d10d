//! Values that are valid but cannot work do not stop the only member, and a rollback repairs etcd.

use std::time::Duration;

use base_names::Component::Etcd;
use test_harness::eventually;
use test_harness::hosted::{HostedPlane, Release, TestNodes, create_secrets, read_secrets, with_release_on};
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(300);
const PODS: usize = 7;
const WRONG_SELECTOR: &str = "--set=pods.nodeSelector.pool=typo";
/// etcd parses this flag, and then exits because the election timeout is too short for it.
const WRONG_FLAG: &str = "--set=etcd.extraArgs={--heartbeat-interval=5000}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_member_stays_until_its_replacement_can_start() {
    let values = [&*Release::values_file("values-small.yaml")];
    Box::pin(with_release_on(TestNodes::shared(1).await, &values, PODS, async |plane, _| {
        create_secrets(plane.hosted).await;
        let quota = ["create", "quota", "memory", "--namespace=tenant", "--hard=limits.memory=50Gi"];
        plane.cluster.kubectl(quota).await.unwrap();
        let member = plane.pods_of(Etcd).await.remove(0);
        for (value, cause) in [
            (WRONG_SELECTOR, "node affinity/selector"),
            ("--set=etcd.image.repository=localhost/does-not-exist", "does-not-exist"),
            ("--set=etcd.resources.requests.cpu=1000", "Insufficient cpu"),
            // Every Job lacks its Pod at first. The remedy appears only if that lasts.
            ("--set=etcd.resources.limits.memory=100Gi", "describe job"),
            (WRONG_FLAG, "--heartbeat-interval"),
        ] {
            plane.release.change(&[value]).await;
            let status = eventually(&format!("the member reports {cause:?}"), TIMEOUT, async || {
                assert_eq!(plane.uids_of(Etcd).await, [member.uid.clone()].into(), "{value}");
                let document = plane.document(&member).await?;
                let status = format!("{:?} {:?}", document.details.get("update"), document.problems);
                if status.contains(cause) { Ok(status) } else { Err(status) }
            })
            .await;
            println!("{value}: {status}");
            read_secrets(plane.hosted).await;
            plane.release.roll_back().await;
            until_repaired(plane).await;
            assert_eq!(plane.uids_of(Etcd).await, [member.uid.clone()].into(), "{value}");
        }

        let harmless = ["--set=etcd.extraArgs={--heartbeat-interval=150}"];
        plane.replaced(Etcd, TIMEOUT, async || drop(plane.release.change(&harmless).await)).await;
        until_repaired(plane).await;

        // Without the check, the member leaves. The rollback must then bring it back.
        plane.release.change(&["--set=etcd.preflight=false", WRONG_SELECTOR]).await;
        until_unscheduled(plane, 1).await;
        plane.release.roll_back().await;
        until_repaired(plane).await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn going_back_repairs_three_members_that_a_resume_has_stranded() {
    let values = [
        &*Release::values_file("values-small.yaml"),
        "--set=etcd.replicas=3,etcd.pod.spreadOverNodes=None,podDisruptionBudgets=true",
    ];
    Box::pin(with_release_on(TestNodes::shared(1).await, &values, PODS + 2, async |plane, _| {
        create_secrets(plane.hosted).await;
        plane.release.change(&["--set=paused=true"]).await;
        plane.release.wait().await.unwrap();
        plane.release.change(&["--set=paused=false", WRONG_SELECTOR]).await;
        until_unscheduled(plane, 3).await;

        // The correction has another mistake. The disruption budget protects these running Pods.
        let corrected = plane.release.try_upgrade(&[WRONG_FLAG]).await;
        assert!(corrected.succeeded, "{}", corrected.errors);
        eventually("etcd crashes in all Pods", TIMEOUT, async || {
            let mut crashed = 0;
            for pod in plane.pods_of(Etcd).await.iter().filter(|pod| pod.address.is_some()) {
                crashed += usize::from(pod.restarts > 0 || plane.document(pod).await?.signals.crashed);
            }
            if crashed == 3 { Ok(()) } else { Err(format!("{crashed} have crashed")) }
        })
        .await;

        plane.release.roll_back_to(1).await;
        until_repaired(plane).await;
    }))
    .await;
}

async fn until_unscheduled(plane: &HostedPlane<'_>, members: usize) {
    eventually("no etcd Pod has a node", TIMEOUT, async || {
        let pods = plane.pods_of(Etcd).await;
        if pods.len() == members && pods.iter().all(|pod| pod.node.is_none()) { Ok(()) } else { Err(pods) }
    })
    .await;
}

async fn until_repaired(plane: &HostedPlane<'_>) {
    let started = Instant::now();
    plane.release.wait().await.unwrap();
    eventually("the API responds", TIMEOUT, async || {
        plane.hosted.kubectl(1, &["get", "--raw=/readyz"]).await
    })
    .await;
    println!("ready and up to date after {:.0?}", started.elapsed());
    read_secrets(plane.hosted).await;
}
