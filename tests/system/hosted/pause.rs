//! Pauses and resumes a release with workers, during writes.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use backup::store::Target;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::{ObjectMeta, PostParams};
use management_cluster::{HUB_ADDRESS, values_for_workers};
use test_harness::hosted::samples::PORT;
use test_harness::hosted::{Helm, Move, Release, Tenant, TestNodes, Workers, helm_binary, with_workers_of};
use test_harness::{Backups, Health, Minio, NetworkNamespace, Status, client};
use tokio::time::{Instant, sleep};

const VALUES: [&str; 4] = [
    "--set=etcd.replicas=3,etcd.storage.size=1Gi,etcd.quota=512Mi",
    "--set=apiServer.replicas=1,apiServer.shutdown.delay=15s,konnectivity.replicas=1",
    "--set=controllerManager.replicas=1,scheduler.replicas=1,certificateAuthority.replicas=1",
    // With this delay, the last writes reach the store only because of the shutdown.
    "--set=backup.maxUploadDelay=50s",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: needs MinIO"]
async fn a_pause_backs_up_the_last_write_and_workloads_keep_serving() {
    let nodes = TestNodes::own("pause", |it| it.nodes = 1).await;
    let minio = Minio::start_in(&nodes.cluster.outside_network().unwrap(), HUB_ADDRESS).await;
    let steps = Move::through(minio.url("demo"));
    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "tenant").await;
    steps.create_secrets(&tenant).await;
    let mut values = steps.backup_values();
    values.extend(values_for_workers().iter().map(|value| format!("--set={value}")));
    let values: Vec<&str> = values.iter().map(String::as_str).chain(VALUES).collect();
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let release = Release::new(&tenant, &helm, "demo", &values);
    let test = async |workers: &Workers<'_>| {
        workers.join_all().await;
        let containers = workers.start_samples().await;
        let pods = workers.until(&["-n=samples", "get", "pods", "-o=name"]).await;
        let pod = pods.lines().find(|name| name.starts_with("pod/web-")).unwrap();
        let in_pod =
            async |script: &str| workers.until(&["-n=samples", "exec", pod, "--", "sh", "-c", script]).await;
        let request = format!("curl -s -m 5 -o /dev/null -w '%{{http_code}}\\n' http://web:{PORT}/hostname");
        in_pod(&request).await;
        in_pod(&format!("(while true; do {request}; sleep 0.5; done) >/tmp/codes 2>&1 </dev/null &")).await;
        let identities = ["get", "services,persistentvolumeclaims", "-o=jsonpath={.items[*].metadata.uid}"];
        let objects = tenant.kubectl(&identities).await.unwrap();

        let last = Box::pin(pause_during_writes(workers)).await;
        release.assert_stopped().await;
        let status = Status::of(&release, tenant.kubeconfig()).await;
        assert_eq!((status.code, status.verdict.health), (0, Health::Paused), "{}", status.errors);
        let tested = release.test().await;
        assert!(tested.succeeded, "{}{}", tested.output, tested.errors);
        let (backups, network) = (Backups::at(minio.url("demo")), NetworkNamespace::outside(&nodes.cluster));
        let store = backups.store();
        let catalog = network.run(async move { store.catalog().await }).await.unwrap();
        catalog.plan(None, Target::Revision(last.revision)).expect("the backup has the last write");

        let resumed = Instant::now();
        release.roll_back().await;
        release.wait().await.unwrap();
        println!("the resume took {:.1?}", resumed.elapsed());
        workers.until(&["-n=default", "get", &format!("configmap/write-{}", last.number)]).await;
        workers.until_add_ons_ready().await;
        assert_eq!(tenant.kubectl(&identities).await.unwrap(), objects);
        assert_eq!(workers.sample_containers().await, containers);
        let codes = in_pod("cat /tmp/codes").await;
        let (all, failed) = (codes.lines().count(), codes.lines().filter(|code| *code != "200").count());
        println!("{failed} of {all} requests to the Service failed");
        assert!(failed == 0 && all > 30, "{codes}");
    };
    Box::pin(with_workers_of(&nodes.cluster, &tenant, &release, test)).await;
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
        workers.plane.release.change(&["--set=paused=true"]).await;
        let applied = Instant::now();
        workers.plane.release.wait().await.unwrap();
        applied
    };
    let applied = tokio::select! {
        applied = Box::pin(pause) => applied,
        never = Box::pin(write(&maps, &last)) => match never {},
    };
    let last = last.get().unwrap();
    let (took, wrote_for) = (applied.elapsed(), last.at.saturating_duration_since(applied));
    println!("the pause took {took:.1?}, and writes succeeded for {wrote_for:.1?} of that");
    assert!(wrote_for > Duration::from_secs(8), "the writes ended before the API server's shutdown delay");
    assert!(took < Duration::from_secs(85), "a component waited until its timeout");
    last
}

async fn write(maps: &Api<ConfigMap>, last: &Cell<Option<Acknowledged>>) -> Infallible {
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
