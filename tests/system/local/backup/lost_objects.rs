//! Objects are lost or damaged after they were verified.

use std::os::unix::fs::FileExt as _;
use std::path::Path;

use test_harness::{Backups, Frozen, SMALLEST};

use crate::local::backup::outages::put;
use crate::local::backup::state::{assert_same, read};
use crate::local::backup::{BACKUP, TIMEOUT, start};

pub(crate) const FREQUENT_ROUNDS: &str = "--set=backup.verifyInterval=2s";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_base_and_lost_keys_are_reported_and_block_no_restore() {
    let backups = Backups::in_directory();
    let plane = start(&backups, &[&SMALLEST[..], &[FREQUENT_ROUNDS]].concat()).await;
    let mut etcd = plane.etcd().await;
    put(&mut etcd, 0, 10).await;
    assert_eq!(plane.command(&["backup", "create"]).await.0, 0);
    backups.until_stored(put(&mut etcd, 1, 10).await).await;

    let frozen = Frozen::supervisor_of(&plane.instance(BACKUP).await);
    let timeline = backups.catalog().await.timelines.remove(0);
    let (folder, base) = (Path::new(&backups.url).join(&timeline.id), timeline.bases[1].name.data_path());
    std::fs::File::options()
        .write(true)
        .open(backups.file(&timeline, &base).await)
        .unwrap()
        .write_all_at(b"oops", 3000)
        .unwrap();
    std::fs::remove_dir_all(folder.join("keys")).unwrap();
    let restored = backups.restore(&SMALLEST);
    restored.until_ready(TIMEOUT).await;
    let expected = read(&etcd, "/outage/", 0).await;
    assert_same(&read(&restored.etcd().await, "/outage/", 0).await, &expected, "the older base");
    drop((restored, frozen));

    plane.until_backup("the damage", |it| it.verification_failure.is_some() && it.damaged_objects == 1).await;
    for name in &timeline.bundles {
        assert!(backups.file(&timeline, &name.path()).await.exists());
    }
    assert_eq!(backups.catalog().await.timelines[0].ranges()[0].from, timeline.ranges()[0].from);
}
