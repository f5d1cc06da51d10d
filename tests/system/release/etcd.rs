//! etcd replaces a lost volume, keeps its quorum during a rollout, and scales, all while clients run.
//! A leader with a slow disk hands over.

use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::DeleteParams;
use test_harness::hosted::{HostedPlane, disk_of};
use test_harness::{Load, Plane as _, SlowDisk, assert_planned_etcd_change, eventually};
use tokio::time::Instant;

use super::installations::ETCD_METRICS;
use crate::hosted::etcd::{CHANGED_ANNOTATION, EtcdTest, TIMEOUT};

/// The supervisor waits for up to a minute, and the status can lag.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(100);

pub(super) async fn lose_a_volume(plane: &HostedPlane<'_>) {
    let tenant = plane.release.tenant();
    let members = plane.pods_of(Component::Etcd).await;
    let victim = &members[1];
    let claim = format!("data-{}", victim.name);
    let claims = tenant.objects::<PersistentVolumeClaim>();
    let before = claims.get(&claim).await.unwrap().metadata.uid;

    let load = Load::start(plane.cluster, 1, plane.hosted).await;
    claims.delete(&claim, &DeleteParams::default()).await.unwrap();
    tenant.objects::<Pod>().delete(&victim.name, &DeleteParams::default()).await.unwrap();
    eventually("the claim is recreated", TIMEOUT, async || {
        let now = claims.get_opt(&claim).await.unwrap().and_then(|claim| claim.metadata.uid);
        if now.is_some() && now != before { Ok(()) } else { Err(now) }
    })
    .await;
    EtcdTest::of(plane).until_listed(3).await;
    load.finish("Pod of etcd deleted with its volume").await;

    let members = plane.pods_of(Component::Etcd).await;
    let mut keys = Vec::new();
    for member in &members {
        let metrics = plane.get(member, ETCD_METRICS, "/metrics").await.unwrap();
        let value = |name: &str| {
            let line = metrics.lines().find_map(|line| line.strip_prefix(&format!("{name} ")));
            line.and_then(|value| value.parse::<f64>().ok()).expect("etcd exports the metric")
        };
        assert!(value("etcd_server_is_learner") < 0.5, "{} votes", member.name);
        keys.push(value("etcd_debugging_mvcc_keys_total"));
    }

    println!("keys of the members: {keys:?}");
    // The members are scraped at slightly different times, so their key counts can differ a little.
    assert!(keys.iter().all(|count| *count > 100.0 && (count - keys[0]).abs() < 50.0), "{keys:?}");
}

pub(super) async fn roll(plane: &HostedPlane<'_>) {
    let test = EtcdTest::of(plane);
    let leader = test.leader().await.unwrap().name;
    let before = test.members().await;
    let tracker = test.tracker(3);
    let load = test.load().await;

    let started = Instant::now();
    load.mark("settings changed");
    plane.release.change(&[CHANGED_ANNOTATION]).await;
    eventually("every member is replaced", TIMEOUT, async || {
        let seen = tracker.observations();
        if seen.replaced.len() >= 3 { Ok(()) } else { Err((seen, test.leader().await)) }
    })
    .await;
    test.until_listed(3).await;

    let took = started.elapsed();
    let report = load.finish(&format!("etcd rolled in {took:.0?}, its leadership moved once")).await;
    assert_planned_etcd_change(&report);

    let seen = tracker.observations();
    println!(
        "replaced: {}; at most {} unavailable; {leader} was the leader",
        seen.replaced.join(", "),
        seen.max_unavailable
    );
    assert_eq!((seen.replaced.last(), seen.max_unavailable), (Some(&leader), 1));
    let mut replaced = seen.replaced;
    replaced.sort();
    let names: Vec<String> = before.iter().map(|pod| pod.name.clone()).collect();
    assert_eq!(replaced, names, "each exactly once");
    for pod in test.members().await {
        assert_eq!(pod.restarts, 0, "{pod:?}");
    }
}

pub(super) async fn scale(plane: &HostedPlane<'_>) {
    let test = EtcdTest::of(plane);
    Box::pin(test.scale(3, 5)).await;
    Box::pin(test.scale(5, 1)).await;
    Box::pin(test.scale(1, 3)).await;
}

/// etcd alone keeps its leader at this delay, so only a supervisor can cause the handover.
pub(super) async fn slow_down_the_leader(plane: &HostedPlane<'_>) {
    let leader = plane.etcd_leader().await;
    let _slow = disk_of(plane, &leader).slow(SlowDisk::THROTTLED);
    let is_avoided = async || plane.status().await.check_slow_disk_avoided(&leader.name);
    eventually("the slow disk is reported and avoided", HANDOVER_TIMEOUT, is_avoided).await;
    let tested = plane.release.test().await;
    assert!(tested.succeeded, "{}{}", tested.output, tested.errors);
    eventually("the disk is still reported and avoided", HANDOVER_TIMEOUT, is_avoided).await;
}
