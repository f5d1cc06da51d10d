//! Many and large objects in the hosted cluster do not exhaust the processes that read them.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ObjectMeta, PostParams};
use rand::{RngExt as _, SeedableRng as _};
use rand_xorshift::XorShiftRng;
use test_harness::{Backups, SMALLEST, client, create_secret, eventually, fill_etcd, memory_mib};

use crate::local::backup::{BACKUP, TIMEOUT, drill, start};

const LARGE: usize = 1_400_000;
/// Half of the chart's limit for etcd-backup.
const MAX_PEAK_MIB: u64 = 64;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backup_the_key_scan_and_the_drill_read_many_and_large_values() {
    let backups = Backups::in_directory();
    let mut plane = start(&backups, &SMALLEST).await;
    let peak = async |name| memory_mib(plane.instance(name).await.supervisor_pid.unwrap(), "VmHWM");
    let before = (peak("kube-apiserver-0").await, peak(BACKUP).await);

    // The small values come first, so that a reader meets the large ones with its largest page.
    let mut etcd = plane.etcd().await;
    fill_etcd(&mut etcd, 5000, |index| (format!("/registry/widgets/a-{index}"), vec![0; 100])).await;
    let mut noise = vec![0_u8; LARGE];
    XorShiftRng::seed_from_u64(1).fill(&mut noise[..]);
    fill_etcd(&mut etcd, 80, |index| (format!("/registry/widgets/b-{index:02}"), noise.clone())).await;
    let hidden = "/registry/widgets/b-41-old";
    etcd.put(hidden, "k8s:enc:secretbox:v1:key1:value", None).await.unwrap();

    assert_eq!(plane.command(&["rotate", "encryption-key"]).await.0, 0);
    eventually("the scan finds the old value among the large ones", TIMEOUT * 3, async || {
        let details = plane.instance("kube-apiserver-0").await.details;
        if details.values().any(|it| it.contains(hidden)) { Ok(()) } else { Err(details) }
    })
    .await;
    etcd.delete(hidden, None).await.unwrap();
    backups.until_stored(create_secret(&client(&plane.kubeconfig()).await, "default", "last").await).await;
    let after = (peak("kube-apiserver-0").await, peak(BACKUP).await);
    println!("peak MiB of apiserver-supervisor and etcd-backup: from {before:?} to {after:?}");
    assert!(after.0 < before.0 + 20 && after.1 < before.1 + 64);

    plane.stop().await;
    let (code, output) = drill::drill(&backups, &[], None).await;
    assert!(code == 0 && output.contains("5080  widgets"));
}

/// Creates a Secret of 1 MB for each number, and returns the last revision.
async fn create_large_secrets(secrets: &Api<Secret>, numbers: std::ops::Range<u64>) -> i64 {
    let mut revision = String::new();
    for number in numbers {
        let mut noise = vec![0_u8; 1_000_000];
        XorShiftRng::seed_from_u64(number).fill(&mut noise[..]);
        let metadata = ObjectMeta { name: Some(format!("large-{number}")), ..ObjectMeta::default() };
        let secret = Secret {
            metadata,
            data: Some([("a".to_owned(), ByteString(noise))].into()),
            ..Secret::default()
        };
        let created = eventually("a Secret is created", TIMEOUT, async || {
            secrets.create(&PostParams::default(), &secret).await
        });
        revision = created.await.metadata.resource_version.unwrap();
    }
    revision.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: stores 600 MB"]
async fn a_restore_a_base_and_large_secrets_at_once_take_half_of_the_memory_limit() {
    let backups = Backups::in_directory();
    let plane = start(&backups, &[&SMALLEST[..], &["--set=etcd.quota=4Gi"]].concat()).await;
    let secrets = Api::namespaced(client(&plane.kubeconfig()).await, "default");
    let pid = plane.instance(BACKUP).await.supervisor_pid.unwrap();

    backups.until_stored(create_large_secrets(&secrets, 0..540).await).await;
    assert_eq!(plane.command(&["backup", "create"]).await.0, 0);
    let target = create_large_secrets(&secrets, 540..600).await;
    backups.until_stored(target).await;
    println!("before the restore, the peak is {} MiB", memory_mib(pid, "VmHWM"));

    let revision = format!("--revision={target}");
    let flags = [revision.as_str()];
    let (preview, base, _) = tokio::join!(
        Box::pin(backups.restore_in_place(&plane, &flags)),
        Box::pin(plane.command(&["backup", "create"])),
        Box::pin(create_large_secrets(&secrets, 600..660)),
    );
    assert!(preview.is_ok() && base.0 == 0, "{preview:?} {base:?}");

    let peak = memory_mib(pid, "VmHWM");
    println!("the peak of etcd-backup is {peak} MiB");
    assert!(peak <= MAX_PEAK_MIB);
}
