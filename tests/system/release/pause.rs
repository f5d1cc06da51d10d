//! Pauses and resumes a release with workers, during writes.

use std::cell::Cell;
use std::time::Duration;

use backup::store::Target;
use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::Api;
use kube::api::{ObjectMeta, PostParams, WatchEvent, WatchParams};
use test_harness::hosted::Workers;
use test_harness::hosted::samples::PORT;
use test_harness::{Backups, Health, Status, client};
use tokio::time::{Instant, sleep};

use super::installations::catalog;

/// The API servers' shutdown delay is 15 s. The watch can report their deletion late.
const MIN_WRITE_TIME: Duration = Duration::from_secs(13);

pub(super) async fn pause_and_resume(workers: &Workers<'_>, backups: &Backups) {
    let (tenant, release) = (workers.tenant, workers.plane.release);
    // With this delay, the last writes reach the store only because of the shutdown.
    workers.set("backup.maxUploadDelay=50s").await;
    release.wait().await.unwrap();
    let containers = workers.start_samples().await;
    let pods = workers.until(&["-n=samples", "get", "pods", "-o=name"]).await;
    let pod = pods.lines().find(|name| name.starts_with("pod/web-")).unwrap();
    let in_pod =
        async |script: &str| workers.until(&["-n=samples", "exec", pod, "--", "sh", "-c", script]).await;
    let request = format!("curl -s -m 5 -o /dev/null -w '%{{http_code}}\\n' http://web:{PORT}/hostname");
    in_pod(&request).await;
    in_pod(&format!("(until [ -e /tmp/stop ]; do {request}; sleep 0.5; done) >/tmp/codes 2>&1 </dev/null &"))
        .await;
    let identities = ["get", "services,persistentvolumeclaims", "-o=jsonpath={.items[*].metadata.uid}"];
    let objects = tenant.kubectl(&identities).await.unwrap();

    let last = Box::pin(pause_during_writes(workers)).await;
    release.assert_stopped().await;
    let status = Status::of(release, tenant.kubeconfig()).await;
    assert_eq!((status.code, status.verdict.health), (0, Health::Paused), "{}", status.errors);
    let tested = release.test().await;
    assert!(tested.succeeded, "{}{}", tested.output, tested.errors);
    let catalog = catalog(workers, backups).await;
    catalog.plan(None, Target::Revision(last.revision)).expect("the backup has the last write");

    let resumed = Instant::now();
    release.roll_back().await;
    release.wait().await.unwrap();
    println!("the resume took {:.1?}", resumed.elapsed());
    workers.until(&["-n=default", "get", &format!("configmap/write-{}", last.number)]).await;
    workers.until_add_ons_ready().await;
    assert_eq!(tenant.kubectl(&identities).await.unwrap(), objects);
    assert_eq!(workers.sample_containers().await, containers);
    let codes = in_pod("touch /tmp/stop; cat /tmp/codes").await;
    let (all, failed) = (codes.lines().count(), codes.lines().filter(|code| *code != "200").count());
    println!("{failed} of {all} requests to the Service failed");
    assert!(failed == 0 && all > 30, "{codes}");
}

#[derive(Clone, Copy)]
struct Acknowledged {
    number: u64,
    revision: i64,
    at: Instant,
}

/// Returns the last acknowledged write.
async fn pause_during_writes(workers: &Workers<'_>) -> Acknowledged {
    let maps = Api::namespaced(client(&workers.kubeconfig()).await, "default");
    let last = Cell::new(None);
    let pause = async {
        workers.until(&["-n=default", "get", "configmap/write-10"]).await;
        let apply = async {
            workers.plane.release.change(&["--set=paused=true"]).await;
            Instant::now()
        };
        let times = tokio::join!(apply, until_an_api_server_terminates(workers));
        workers.plane.release.wait().await.unwrap();
        times
    };
    let (applied, terminated) = tokio::select! {
        times = Box::pin(pause) => times,
        never = Box::pin(write(&maps, &last)) => never,
    };
    let last = last.get().unwrap();
    let (took, wrote_for) = (applied.elapsed(), last.at.saturating_duration_since(terminated));
    println!(
        "the pause took {took:.1?}; after the API servers' deletion, Helm ran for {:.1?} and writes for {wrote_for:.1?}",
        applied.saturating_duration_since(terminated)
    );
    assert!(wrote_for > MIN_WRITE_TIME, "the writes ended before the API server's shutdown delay");
    assert!(took < Duration::from_secs(85), "a component waited until its timeout");
    last
}

/// Returns when that was seen. Helm can return much later, because it applies other objects afterward.
async fn until_an_api_server_terminates(workers: &Workers<'_>) -> Instant {
    let pods = workers.tenant.objects::<Pod>();
    let servers = WatchParams::default().labels("app.kubernetes.io/component=kube-apiserver");
    let mut events = pods.watch(&servers, "0").await.unwrap().boxed();
    loop {
        if let WatchEvent::Modified(pod) = events.next().await.expect("the watch continues").unwrap()
            && pod.metadata.deletion_timestamp.is_some()
        {
            return Instant::now();
        }
    }
}

async fn write(maps: &Api<ConfigMap>, last: &Cell<Option<Acknowledged>>) -> ! {
    let mut number = 0;
    loop {
        number += 1;
        let metadata = ObjectMeta { name: Some(format!("write-{number}")), ..ObjectMeta::default() };
        let map = ConfigMap { metadata, ..ConfigMap::default() };
        if let Ok(created) = maps.create(&PostParams::default(), &map).await {
            let revision = created.metadata.resource_version.unwrap().parse().unwrap();
            last.set(Some(Acknowledged { number, revision, at: Instant::now() }));
        }
        sleep(Duration::from_millis(50)).await;
    }
}
