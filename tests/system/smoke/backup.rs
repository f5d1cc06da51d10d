//! Backs up to a directory, and restores it in place, or into a new control plane with only the age identity.

use test_harness::{
    Backups, Credentials, Outage, SMALLEST, START_TIMEOUT, client, create_secret, eventually, has_secret,
    without_warnings_except,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_control_plane_comes_back_from_a_directory() {
    let backups = Backups::in_directory();
    let mut source = backups.source(&SMALLEST);
    source.start();
    source.until_ready(START_TIMEOUT).await;
    let (admin, old) = (client(&source.kubeconfig()).await, Credentials::read(&source.kubeconfig()).await);
    create_secret(&admin, "default", "in-the-base").await;
    let (code, output, error) = source.command(&["backup", "create"]).await;
    assert_eq!(code, 0, "{output}{error}");
    let target = create_secret(&admin, "default", "in-the-log").await;
    backups.until_stored(create_secret(&admin, "default", "too-late").await).await;
    let (_, table, _) = source.command(&["status"]).await;
    assert!(table.contains("RPO") && table.contains("restorable"), "{table}");
    drop(source);

    let (code, report) = backups.command("verify").await;
    assert!(code == 0 && report.contains("Restorable:"), "{report}");
    let restored = backups.restore(&[&SMALLEST[..], &[&format!("--set=restore.revision={target}")]].concat());
    restored.until_ready(START_TIMEOUT).await;
    let admin = old.client(&format!("https://127.0.0.1:{}", restored.port()));
    for (name, exists) in [("in-the-base", true), ("in-the-log", true), ("too-late", false)] {
        assert_eq!(has_secret(&admin, "default", name).await, exists, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_earlier_state_is_restored_in_place() {
    let backups = Backups::in_directory();
    let mut plane = backups.source(&SMALLEST);
    plane.start();
    plane.until_ready(START_TIMEOUT).await;
    // The command gives up if the recorded version changes while it runs.
    let record = plane.state_directory().join("version-record");
    eventually("the version is recorded", START_TIMEOUT, async || record.metadata()).await;
    plane.until_backup("the first base", |backup| backup.latest_revision.is_some()).await;
    let admin = client(&plane.kubeconfig()).await;
    let target = create_secret(&admin, "default", "before").await;
    backups.until_stored(create_secret(&admin, "default", "after").await).await;

    let revision = format!("--revision={target}");
    let arguments = [revision.as_str(), "--yes"];
    // A restore restarts etcd, and stops the API server for a time that can outlast a controller's Lease.
    let restore = backups.restore_in_place(&plane, &arguments);
    without_warnings_except(&plane, &[Outage::LostLease, Outage::LostQuorum], restore).await.unwrap();
    let admin = client(&plane.kubeconfig()).await;
    assert!(has_secret(&admin, "default", "before").await && !has_secret(&admin, "default", "after").await);
}
