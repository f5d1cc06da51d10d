//! The backup gives way to the defragmentation of a full etcd.

use etcd_client::{Client, SnapshotStreaming};
use test_harness::{Backups, LocalPlane, SMALLEST, eventually};

use crate::local::backup::{TIMEOUT, start};

/// Fills etcd to its quota. It stays full until the result is dropped.
pub(super) async fn fill(plane: &LocalPlane) -> (Client, SnapshotStreaming) {
    let (mut etcd, mut reader) = (plane.etcd().await, plane.etcd().await);
    let mut write = async || etcd.put("/ballast", vec![0; 1 << 20], None).await;
    for _ in 0..20 {
        write().await.unwrap();
    }
    // This snapshot keeps the defragmentation waiting.
    let unread = reader.snapshot().await.unwrap();
    eventually("the defragmentation waits", TIMEOUT, async || {
        while write().await.is_ok() {}
        let details = plane.instance("etcd-0").await.details;
        if details.get("alarm").is_some_and(|it| it.contains("sending a snapshot")) {
            Ok(())
        } else {
            Err(details)
        }
    })
    .await;
    (reader, unread)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_base_is_taken_while_writes_wait_for_a_defragmentation() {
    let backups = Backups::in_directory();
    let plane = start(&backups, &[&SMALLEST[..], &["--set=etcd.quota=100Mi"]].concat()).await;
    let unread = Box::pin(fill(&plane)).await;
    let (code, output, errors) = plane.command(&["backup", "create"]).await;
    assert!(code != 0 && output.contains("has been defragmented"), "{output}{errors}");

    drop(unread);
    let mut etcd = plane.etcd().await;
    let write = async || etcd.put("/ballast", vec![0; 1 << 20], None).await;
    let written = eventually("etcd accepts writes", TIMEOUT, write).await;
    backups.until_stored(written.header().unwrap().revision()).await;
    assert_eq!(backups.catalog().await.timelines.len(), 1);
}
