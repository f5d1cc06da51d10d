//! Restores by time: during sleep, while the backup is behind, with a wrong clock, and a second time.

use backup::store::{Target, rfc3339};
use test_harness::{Backups, Frozen, LocalPlane, ProcessClock, SMALLEST, eventually, open_process};
use time::{Duration, OffsetDateTime};

use crate::local::backup::lost_objects::FREQUENT_ROUNDS;
use crate::local::backup::outages::put;
use crate::local::backup::state::read;
use crate::local::backup::{BACKUP, TIMEOUT, start};

pub(crate) const HIBERNATE: &str = "--set=hibernation.after=8s";

pub(crate) async fn until_asleep(plane: &LocalPlane) {
    plane
        .until("the API server sleeps", TIMEOUT, |all| {
            all.iter().any(|it| it.name == "kube-apiserver-0" && it.pid.is_none())
        })
        .await;
}

/// Prepares a control plane that restores `time`, and backs up to the same store.
fn restoring(backups: &Backups, time: OffsetDateTime, more: &[&str]) -> LocalPlane {
    let (flags, time) = (backups.restore_flags(), format!("--set=restore.time={}", rfc3339(time)));
    backups.source(&[&SMALLEST[..], &flags.each_ref().map(String::as_str), &[&time], more].concat())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_time_that_stays_in_the_settings_drops_no_work_and_no_revocation() {
    let backups = Backups::in_directory();
    let mut plane = start(&backups, &SMALLEST).await;
    let time = OffsetDateTime::now_utc();
    backups.until_stored(put(&mut plane.etcd().await, 0, 10).await).await;
    plane.stop().await;

    let mut plane = restoring(&backups, time, &[]);
    plane.start();
    plane.until_ready(TIMEOUT).await;
    put(&mut plane.etcd().await, 1, 10).await;
    assert_eq!(plane.command(&["rotate", "admin-kubeconfig"]).await.0, 0);
    plane.stop().await;

    let later = backups.catalog().await.timelines.pop().unwrap().id;
    let message = ["would drop all work", "remove restore.time and restore.revision", &later];
    restoring(&backups, time, &[]).assert_start_fails(&message).await;
    let ignore = ["--set", &format!("acceptedChanges={{drop-timeline/{later}}}")];
    let mut plane = restoring(&backups, time, &ignore);
    plane.start();
    plane.until_ready(TIMEOUT).await;
    assert!(read(&plane.etcd().await, "/outage/", 0).await.is_empty());
    assert_eq!((backups.catalog().await.timelines.len(), backups.admin_kubeconfig().await), (3, 2));
    let is_named = async || {
        if plane.output().contains("It was created by a restore of") { Ok(()) } else { Err(plane.output()) }
    };
    eventually("`up` names the restored state", TIMEOUT, is_named).await;
    plane.stop().await;
    restoring(&backups, time, &ignore).assert_start_fails(&["would drop all work"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_during_sleep_is_restored_and_a_time_during_a_delay_is_rejected() {
    let backups = Backups::in_directory();
    let plane = start(&backups, &[&SMALLEST[..], &[HIBERNATE]].concat()).await;
    let mut etcd = plane.etcd().await;
    let frozen = Frozen::supervisor_of(&plane.instance(BACKUP).await);
    let mut pace = tokio::time::interval(std::time::Duration::from_secs(1));
    for key in 0..10 {
        pace.tick().await;
        put(&mut etcd, key, 10).await;
    }
    let behind = OffsetDateTime::now_utc() - Duration::SECOND;
    drop(frozen);
    backups.until_stored(put(&mut etcd, 10, 10).await).await;
    restoring(&backups, behind, &[]).assert_start_fails(&["the backup was behind"]).await;

    let asleep = eventually("a time 40 s after the last change is restorable", 2 * TIMEOUT, async || {
        let timeline = backups.catalog().await.timelines.remove(0);
        let time = timeline.segments.last().unwrap().name.until + Duration::seconds(40);
        timeline.plan(Target::Time(time)).map(|_| time)
    })
    .await;
    drop(plane);
    let mut plane = restoring(&backups, asleep, &[]);
    plane.start();
    plane.until_ready(TIMEOUT).await;
    assert_eq!(read(&plane.etcd().await, "/outage/", 0).await.len(), 11);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_is_eight_days_ahead_deletes_nothing() {
    let backups = Backups::in_directory();
    let plane = start(&backups, &[&SMALLEST[..], &[FREQUENT_ROUNDS]].concat()).await;
    put(&mut plane.etcd().await, 0, 10).await;
    assert_eq!(plane.command(&["backup", "create"]).await.0, 0);
    let earliest = async || backups.catalog().await.timelines[0].ranges()[0].from;
    let before = earliest().await;

    let process = open_process(plane.instance(BACKUP).await.supervisor_pid.unwrap()).unwrap();
    let clock =
        eventually("its clock is set", TIMEOUT, async || ProcessClock::jump(&process, 8 * 86_400).await)
            .await;
    let mut last = None;
    for _round in 0..5 {
        last = plane.until_backup("the next round", |it| it.last_verification > last).await.last_verification;
    }
    assert_eq!(earliest().await, before);
    plane
        .until_backup("the wrong clock", |it| it.failure.as_ref().is_some_and(|it| it.contains("clock")))
        .await;
    drop(clock);
    plane.until_backup("no failure", |it| it.failure.is_none()).await;
}
