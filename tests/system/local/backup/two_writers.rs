//! Two etcd-backup processes write to one timeline, as they do during a rollout. They use no lock and
//! no conditional write (`docs/design/backup.md#bases-and-log`).

use backup::store::Target;
use base_process::{Signal, Spawn};
use test_harness::{Backups, Frozen, SMALLEST, eventually, free_port};

use crate::local::backup::outages::put;
use crate::local::backup::state::Checker;
use crate::local::backup::{BACKUP, TIMEOUT, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overlapping_segments_of_two_writers_restore_the_same_history() {
    let backups = Backups::in_directory();
    let plane = start(&backups, &SMALLEST).await;
    let mut etcd = plane.etcd().await;
    backups.until_stored(put(&mut etcd, 0, 64).await).await;

    let first = plane.instance(BACKUP).await;
    let line = std::fs::read_to_string(format!("/proc/{}/cmdline", first.supervisor_pid.unwrap())).unwrap();
    let mut line: Vec<String> = line.split_terminator('\0').map(str::to_owned).collect();
    line.push(format!("--set=instance.ports.health={}", free_port()));
    let directory = plane.state_directory().join("instances").join(BACKUP).join("runtime");
    // On one machine, the host name and the runtime directory identify the control plane. Like a
    // second Pod, this writer has its own directory at the same path.
    let runtime = tempfile::tempdir().unwrap();
    let second = Spawn::new("/usr/bin/unshare")
        .arguments(["--map-root-user", "--mount", "/bin/sh", "-c"])
        .arguments([r#"/bin/mount --bind "$0" "$1" && shift && chmod 700 "$0" && exec "$@""#])
        .arguments([runtime.path(), &directory])
        .arguments(&line)
        .hostname(BACKUP)
        .death_signal(Some(Signal::SIGKILL));
    let _second = second.allow_any_thread().start().unwrap();

    // Only the second writer can store these changes now. The first stores them again afterward.
    let frozen = Frozen::supervisor_of(&first);
    let mut revisions = vec![put(&mut etcd, 1, 64).await, put(&mut etcd, 2, 64).await];
    backups.until_stored(revisions[1]).await;
    drop(frozen);
    eventually("two segments hold the same revision", TIMEOUT, async || {
        let revision = put(&mut etcd, revisions.len() % 3, 64).await;
        revisions.push(revision);
        backups.until_stored(revision).await;
        let segments = backups.catalog().await.timelines.remove(0).segments;
        let overlap = segments.array_windows().any(|[one, next]| next.name.first <= one.name.last);
        if overlap { Ok(()) } else { Err(segments) }
    })
    .await;

    let mut checker = Checker::new(&backups);
    for revision in revisions {
        assert_eq!(checker.check(&etcd, Target::Revision(revision)).await, revision);
    }
    let (code, report) = backups.command("verify").await;
    assert!(code == 0 && report.matches("Timeline:").count() == 1 && !report.contains("Gap:"), "{report}");
}
