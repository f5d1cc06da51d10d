//! A new control plane whose name has a backup.

use test_harness::remedy::offered_consent;
use test_harness::{Backups, SMALLEST};

use crate::local::backup::{TIMEOUT, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_control_plane_does_not_start_beside_its_earlier_backup() {
    let backups = Backups::in_directory();
    let mut lost = start(&backups, &SMALLEST).await;
    lost.stop().await;
    let timeline = backups.catalog().await.timelines.remove(0).id;

    let mut empty = backups.source(&SMALLEST);
    empty.assert_start_fails(&["would start empty", &timeline, "identityFile"]).await;
    let consent = format!("--set=acceptedChanges={{{}}}", offered_consent(&empty.output())[0]);
    start(&backups, &[&SMALLEST[..], &[&consent]].concat()).await.stop().await;

    println!("the consent does not apply to the next loss, and a control plane with data needs none");
    backups.source(&[&SMALLEST[..], &[&consent]].concat()).assert_start_fails(&["would start empty"]).await;
    lost.start();
    lost.until_ready(TIMEOUT).await;
}
