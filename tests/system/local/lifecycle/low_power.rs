//! A control plane with `lowPower` still heals, keeps its watches current and backs up every write.

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams, WatchEvent, WatchParams};
use test_harness::{Backups, Frozen, Instance, SMALLEST, client, create_secret, with_slow_polling};
use tokio::time::{Instant, timeout};

const TIMEOUT: Duration = Duration::from_secs(180);
const SCHEDULER: &str = "kube-scheduler-0";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_backups_and_restarts_work() {
    let backups = Backups::in_directory();
    let mut plane = backups.source(&[SMALLEST.as_slice(), &["--set=lowPower=true"]].concat());
    plane.start();
    plane.until_ready(TIMEOUT).await;
    let scheduler = plane.instance(SCHEDULER).await;
    assert_eq!(scheduler.child_flag("leader-elect-retry-period").unwrap(), "5s");

    // A watch of a resource that never changes must advance before etcd is compacted.
    let admin = client(&plane.kubeconfig()).await;
    let nodes = Api::<Node>::all(admin.clone());
    let written = create_secret(&admin, "default", "first").await;
    let began = Instant::now();
    let mut watch = nodes.watch(&WatchParams::default(), "0").await.unwrap().boxed();
    let has_advanced = |event| match event {
        WatchEvent::Bookmark(it) => it.metadata.resource_version.parse::<i64>().unwrap() >= written,
        other => panic!("{other:?}"),
    };
    let bookmark = async { while !has_advanced(watch.try_next().await.unwrap().unwrap()) {} };
    timeout(TIMEOUT, bookmark).await.unwrap();
    println!("bookmark: {:.1?}", began.elapsed());

    // The first bookmark takes a minute, so all supervisors save power by now.
    let written = create_secret(&admin, "default", "second").await;
    let began = Instant::now();
    let listed = nodes.list(&ListParams::default()).await.unwrap().metadata.resource_version.unwrap();
    assert!(listed.parse::<i64>().unwrap() >= written);
    println!("consistent list: {:.1?}", began.elapsed());
    let until = async |what: &str, holds: &dyn Fn(&Instance) -> bool| {
        let began = Instant::now();
        with_slow_polling(plane.until(what, TIMEOUT, |all| all.iter().any(holds))).await;
        println!("{what}: {:.1?}", began.elapsed());
    };
    let revision = Some(written.unsigned_abs());
    until("backed up", &|it| it.backup.as_ref().is_some_and(|it| it.latest_revision >= revision)).await;

    let _frozen = Frozen::of(&scheduler);
    until("unready", &|it| it.name == SCHEDULER && !it.ready).await;
    until("replaced", &|it| it.name == SCHEDULER && it.restarts == 1 && it.signals.leader == Some(true))
        .await;
}
