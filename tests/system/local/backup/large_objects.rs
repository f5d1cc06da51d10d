//! Many and large objects in the hosted cluster do not exhaust the processes that read them.

use rand::{RngExt as _, SeedableRng as _};
use rand_xorshift::XorShiftRng;
use test_harness::{Backups, SMALLEST, client, create_secret, eventually, fill_etcd, memory_mib};

use crate::local::backup::{BACKUP, TIMEOUT, drill, start};

const LARGE: usize = 1_400_000;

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
