//! A control plane with as much data as a real one. The tests print the memory use that
//! `docs/design/management-cluster.md#sizes` reports.

use std::time::Duration;

use etcd_client::{Client, CompactionOptions, DeleteOptions};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Api, PostParams};
use pki_certificates::RotationTarget::Encryption;
use serde_json::json;
use test_harness::{
    Instance, LocalPlane, Phase, Plane, SMALLEST, client, create_namespace, eventually, fill_etcd, memory_mib,
};
use test_load::{Disruption, Settings};

use crate::local::at_phase;

const MIB: usize = 1024 * 1024;
const TIMEOUT: Duration = Duration::from_mins(10);
const NAMESPACE: &str = "bulk";
/// The size of a typical Pod.
const OBJECT_BYTES: usize = 5 * 1024;
const ARGUMENTS: [&str; 5] = [
    "--set=controllerManager.replicas=1",
    "--set=scheduler.replicas=1",
    "--set=etcd.quota=4Gi",
    "--set=etcd.defragmentation.settleTime=10s",
    // Each request of the fill has 100 objects. With these flags, etcd keeps about as much of its
    // log in memory and on disk as it would by default for single objects.
    // A compaction blocks writes for each batch of 1,000 revisions, whatever their size. The filler
    // has values of 256 KiB, so 20 of them are as large as a default batch of objects.
    "--set=etcd.extraArgs={--snapshot-count=100,--snapshot-catchup-entries=50,--compaction-batch-limit=20}",
];

/// A ConfigMap as kube-apiserver stores it. Writing these to etcd is far faster than the API.
fn stored_object(number: usize) -> (String, Vec<u8>) {
    let name = format!("object-{number:07}");
    let metadata = json!({"name": name, "namespace": NAMESPACE, "uid": name});
    let data = json!({"value": "x".repeat(OBJECT_BYTES - 150)});
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
    (format!("/registry/configmaps/{NAMESPACE}/{name}"), object.to_string().into_bytes())
}

async fn print_memory(plane: &LocalPlane, etcd: &mut Client, what: &str) {
    let status = etcd.status().await.unwrap();
    println!("{what}: file {} MiB, in use {} MiB", status.db_size() >> 20, status.raft_used_db_size() >> 20);
    for instance in plane.instances().await.unwrap() {
        let Some(pid) = instance.pid else { continue };
        let [heap, file, peak] = ["RssAnon", "RssFile", "VmHWM"].map(|field| memory_mib(pid, field));
        println!("  {}: anonymous {heap} MiB, mapped {file} MiB, peak {peak} MiB", instance.name);
    }
}

fn database_mib(member: &Instance) -> Option<usize> {
    Some(member.details.get("databaseBytes")?.parse::<usize>().ok()? / MIB)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 5 minutes, 8 GB of disk and 6 GB of memory"]
async fn a_large_database_is_defragmented_without_disruption() {
    let plane = LocalPlane::ready(&ARGUMENTS).await;
    let admin = client(&plane.kubeconfig()).await;
    create_namespace(&admin, NAMESPACE).await;
    let mut etcd = crate::local::etcd::leader::connect(&plane, &plane.instance("etcd-0").await).await;
    print_memory(&plane, &mut etcd, "empty").await;
    let mut stored = 0;
    for objects in [10_000, 50_000] {
        fill_etcd(&mut etcd, objects - stored, |number| stored_object(stored + number)).await;
        stored = objects;
        // Only the cache answers a request with a resource version.
        let (maps, last) =
            (Api::<ConfigMap>::namespaced(admin.clone(), NAMESPACE), format!("object-{:07}", stored - 1));
        let cached = kube::api::GetParams::any();
        eventually("the objects are cached", TIMEOUT, async || maps.get_with(&last, &cached).await).await;
        print_memory(&plane, &mut etcd, &format!("{objects} objects")).await;
    }

    // In total, 680 MiB stay in use in a file of 1.5 GiB.
    let in_use = usize::try_from(etcd.status().await.unwrap().raft_used_db_size()).unwrap();
    let value = vec![b'x'; MIB / 4];
    for (prefix, bytes) in [("kept", (680 * MIB).saturating_sub(in_use)), ("deleted", 860 * MIB)] {
        fill_etcd(&mut etcd, bytes / value.len(), |number| (format!("{prefix}/{number:05}"), value.clone()))
            .await;
    }
    let deleted = etcd.delete("deleted/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    print_memory(&plane, &mut etcd, "filled").await;
    plane.until_ready(TIMEOUT).await;

    // The compaction frees the space. The first defragmentation follows after the settle time.
    let physical = Some(CompactionOptions::new().with_physical());
    etcd.compact(deleted.header().unwrap().revision(), physical).await.unwrap();

    let run =
        Disruption::start(Settings { rate: 50.0, ..Settings::light(plane.kubeconfig()) }).await.unwrap();
    let before = plane.instances().await.unwrap();
    let mut last = Vec::new();
    test_harness::with_slow_polling(plane.until("all members are defragmented", TIMEOUT, |all| {
        let members = || all.iter().filter(|it| it.component == "etcd");
        let now: Vec<_> = members()
            .map(|it| (it.leader, it.restarts, it.ready, database_mib(it).map(|mib| mib / 100)))
            .collect();
        if now != last {
            run.mark(&format!("(leader, restarts, ready, 100 MiB): {now:?}"));
            last = now;
        }
        members().all(|it| it.ready && database_mib(it).is_some_and(|mib| mib < 1000))
    }))
    .await;

    let report = run.stop().await.unwrap();
    println!("{}\n{:#?}", report.text(), report.marks);
    for instance in plane.instances().await.unwrap() {
        instance.details.get("lastDefragmentation").inspect(|it| println!("defragmented {it}"));
    }
    print_memory(&plane, &mut etcd, "defragmented").await;

    assert_eq!(report.problems(), [""; 0]);
    assert_eq!((report.failed_reads(), report.failed_writes()), (0, 0));
    assert!(report.longest_write_gap.without_stalls <= 1.0, "{:?}", report.longest_write_gap);
    plane.until_ready_without_restarts(&before, TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 4 minutes"]
async fn reencrypting_large_secrets_fits_the_memory_limit() {
    let plane = LocalPlane::ready(&SMALLEST).await;
    let secrets = Api::<Secret>::namespaced(client(&plane.kubeconfig()).await, "default");
    // `kubectl apply` leaves an annotation of this size on a large Secret.
    let annotations = json!({"copy": "x".repeat(250 * 1024)});
    for number in 0..300 {
        let secret = json!({"metadata": {"name": format!("large-{number}"), "annotations": annotations}});
        secrets.create(&PostParams::default(), &serde_json::from_value(secret).unwrap()).await.unwrap();
    }
    let bootstrap = plane.instance("cluster-bootstrap-0").await.supervisor_pid.unwrap();
    let before = memory_mib(bootstrap, "VmHWM");
    assert_eq!(plane.command(&["rotate", "encryption-key"]).await.0, 0);
    plane.until_rotation(Encryption, TIMEOUT, at_phase(Phase::Settled, 2)).await;
    let peak = memory_mib(bootstrap, "VmHWM");
    println!("cluster-bootstrap's peak memory grew from {before} to {peak} MiB");
    assert!(peak - before < 32, "the chart's limit is 64 MiB");
}
