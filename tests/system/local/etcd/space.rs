//! Database space: an exceeded quota, full volumes, alarms, and defragmentation under load.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use base_status::StatusDocument;
use etcd_client::{
    AlarmAction, AlarmOptions, AlarmType, Client, CompactionOptions, DeleteOptions, Txn, TxnOp,
};
use nix::sys::signal::Signal;
use test_harness::send_signal;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::local::etcd::harness::{Cluster, SOON, Writer, leads, reports};

const MIB: u64 = 1024 * 1024;

fn accepts_writes(all: &[StatusDocument]) -> bool {
    all.iter().all(|it| !it.signals.rejects_writes)
}

#[tokio::test(flavor = "multi_thread")]
async fn exceeded_quota_is_compacted_and_the_alarm_is_cleared() {
    let cluster = Cluster::healthy(1, &["etcd.quota=16Mi"]).await;
    let mut client = cluster.client_of(0).await;
    let value = vec![b'x'; 1024 * 1024];
    let mut rejected = false;
    for _ in 0..40 {
        rejected |= client
            .put("same", value.clone(), None)
            .await
            .is_err_and(|error| error.to_string().contains("space"));
    }
    assert!(rejected, "the NOSPACE alarm was never raised");
    let deadline = Instant::now() + SOON;
    while client.put("after", "alarm", None).await.is_err() {
        assert!(Instant::now() < deadline, "etcd still rejects writes");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    cluster.until("the alarm to clear", Duration::from_secs(15), accepts_writes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_defragmentation_waits_for_a_snapshot_and_is_not_repeated_after_a_kill() {
    let mut cluster = Cluster::healthy(1, &["etcd.quota=32Mi"]).await;
    let alarm_has = |text: &'static str| {
        move |all: &[StatusDocument]| {
            all.iter().any(|it| it.details.get("alarm").is_some_and(|it| it.contains(text)))
        }
    };
    let (mut client, mut reader) = (cluster.client_of(0).await, cluster.client_of(0).await);
    let mut unread = None;
    for number in 0..600 {
        if number == 250 {
            unread = Some(reader.snapshot().await.unwrap());
        }
        let key = format!("/registry/example.com/widgets/{number}");
        if let Err(error) = client.put(key, vec![0; 64 << 10], None).await {
            assert!(error.to_string().contains("space"), "{error}");
            break;
        }
    }
    cluster.until("the wait for the snapshot", SOON, alarm_has("finish sending a snapshot")).await;
    cluster.until("the largest resource", SOON, alarm_has("largest resources: widgets.example.com (")).await;
    client.get("any", None).await.unwrap();

    // The open snapshot holds this defragmentation until the supervisor and etcd are killed together.
    client.defragment().await.unwrap_err();
    cluster.kill_supervisor(0);
    drop(unread);
    for _start in 0..2 {
        cluster.start(0);
        cluster.until("the interruption", SOON, alarm_has("etcd died during the last attempt")).await;
        assert!(!cluster.supervisor(0).log().contains("finished defragmenting"));
        cluster.kill_supervisor(0);
    }

    cluster.start(0);
    cluster.until("the alarm", SOON, |all| !accepts_writes(all)).await;
    let mut client = cluster.client_of(0).await;
    client.delete("/registry/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    cluster.until("the alarm to clear", SOON, |all| all.len() == 1 && accepts_writes(all)).await;
    client.put("after", "alarm", None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_joins_only_with_space_for_the_data_and_again_after_it_stalled() {
    let mut cluster = Cluster::with_small_volumes(3, SMALL_VOLUME_MIB, &[]);
    cluster.etcd_arguments = vec!["--snapshot-catchup-entries=5"];
    cluster.start_all();
    cluster.until_healthy(SOON).await;
    (0..3).for_each(|member| cluster.enlarge_volume(member, 3 * SMALL_VOLUME_MIB));
    fill_and_empty(&cluster, 70, 1).await;

    // A limit on the file size fakes a disk that fills up after the check. It allows a log segment.
    let (wrapper, limited) = (cluster.directory().join("etcd"), cluster.directory().join("etcd.limited"));
    let script = format!(
        "#!/bin/bash\n[ -e $0.limited ] && ulimit -f 65536\nexec {} \"$@\"\n",
        cluster.etcd.display()
    );
    base_fs::write_private(&limited, b"").unwrap();
    base_fs::write_private(&wrapper, script.as_bytes()).unwrap();
    std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o700)).unwrap();
    cluster.etcd = wrapper;
    // The next supervisor gets an empty volume of the original size.
    cluster.kill_supervisor(2);
    cluster.start(2);
    cluster
        .until("the wait for space", SOON, |all| all.iter().any(|it| reports(it, "expand the volume")))
        .await;
    assert_eq!(cluster.voters().await, Some(3), "the member has changed the cluster");

    cluster.enlarge_volume(2, 3 * SMALL_VOLUME_MIB);
    let failures =
        || cluster.supervisor(2).log().matches("failed to save incoming database snapshot").count();
    cluster.until("the learner to stall", SOON, |_| failures() > 0).await;

    // About 70 MiB are free, which is enough for a voter but not for the database.
    cluster.enlarge_volume(2, SMALL_VOLUME_MIB + 14);
    cluster.kill_child_if_any(2).await;
    cluster
        .until("the wait for space", SOON, |all| all.iter().any(|it| reports(it, "expand the volume")))
        .await;
    cluster.enlarge_volume(2, 3 * SMALL_VOLUME_MIB);
    let before = failures();
    cluster.until("the learner to stall again", SOON, |_| failures() > before).await;
    std::fs::remove_file(limited).unwrap();
    // The leader's supervisor would do this after five minutes.
    let mut client = cluster.client_of(0).await;
    let list = client.member_list().await.unwrap();
    client.member_remove(list.members().iter().find(|it| it.is_learner()).unwrap().id()).await.unwrap();
    println!("joined again after {:?}", cluster.until_healthy(SOON).await);
}

/// Two log segments of 64 MB each, a full database, and a small margin.
const SMALL_VOLUME_MIB: u64 = 122 + 32 + 22;

#[tokio::test(flavor = "multi_thread")]
async fn exceeded_quota_on_full_volumes_is_reported_until_space_is_freed() {
    let mut cluster = Cluster::with_small_volumes(3, SMALL_VOLUME_MIB, &["etcd.quota=32Mi"]);
    cluster.start_all();
    cluster.until_healthy(SOON).await;
    let mut client = cluster.client_of(0).await;

    // Small values in large transactions leave few free pages. etcd commits ten times a second, and
    // each commit frees the last pages of the previous one.
    let value = vec![b'x'; 8 * 1024];
    let (mut stored, filling) = (0, Instant::now());
    loop {
        let puts =
            (0..100).map(|number| TxnOp::put(format!("distinct/{stored}/{number}"), value.clone(), None));
        match client.txn(Txn::new().and_then(puts.collect::<Vec<_>>())).await {
            Ok(_) => stored += 1,
            Err(error) if error.to_string().contains("space") => break,
            Err(error) => println!("a write failed: {error}"),
        }
        assert!(stored < 50 && filling.elapsed() < SOON, "no NOSPACE alarm after {stored} writes");
    }

    cluster.until("all supervisors to respond", SOON, |all| all.len() == 3).await;
    let pids = |all: &[StatusDocument]| all.iter().map(|it| (it.pid, it.restarts)).collect::<Vec<_>>();
    let before = pids(&cluster.statuses().await);

    let alarm = |all: &[StatusDocument]| all.iter().find_map(|it| it.details.get("alarm").cloned());
    let reported = |all: &[StatusDocument], what: &str| {
        let objects = "live data fills the 32 MiB quota on etcd-";
        alarm(all).is_some_and(|reported| reported.contains(objects) && reported.contains(what))
    };
    let no_space = "it needs 200 MiB of free disk space";
    cluster.until("the obstacle to be reported", SOON, |all| reported(all, no_space)).await;
    cluster
        .until("all members to be ready", SOON, |all| all.len() == 3 && all.iter().all(|it| it.ready))
        .await;

    let all = cluster.statuses().await;
    assert_eq!(pids(&all), before);
    let defragmented = |it: &StatusDocument| it.details.contains_key("lastDefragmentation");
    assert!(!all.iter().any(defragmented), "{all:#?}");

    // Delete first. With only more space, a futile defragmentation would delay the next by a
    // minute.
    client.delete("distinct/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    (0..3).for_each(|member| cluster.enlarge_volume(member, 3 * SMALL_VOLUME_MIB));
    let enlarged = Instant::now();
    while client.put("after", "alarm", None).await.is_err() {
        let now = cluster.statuses().await;
        assert!(enlarged.elapsed() < 3 * SOON, "{:?}", alarm(&now));
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    println!("writes succeeded {:?} after the volumes were enlarged", enlarged.elapsed());
    cluster.until("the alarm to clear", Duration::from_secs(15), accepts_writes).await;

    // 29 MiB is 90% of the quota, above which a database counts as full.
    let bytes =
        |it: &StatusDocument| it.details.get("databaseBytes").and_then(|reported| reported.parse().ok());
    let emptied = |it: &StatusDocument| bytes(it).is_some_and(|bytes: u64| bytes < 29 * MIB);
    cluster.until("all databases to shrink", SOON, |all| all.len() == 3 && all.iter().all(emptied)).await;
    cluster.until("the original processes", SOON, |all| pids(all) == before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_alarm_is_reported_until_the_member_is_replaced_and_the_alarm_disarmed() {
    let mut cluster = Cluster::healthy(3, &[]).await;
    let mut client = cluster.client_of(0).await;
    let mut damaged = AlarmOptions::new();
    damaged.with_member(u64::from_str_radix(&cluster.member_id(1).await, 16).unwrap());
    // Raise the alarm as etcd's leader does when it finds a mismatch.
    client.alarm(AlarmAction::Activate, AlarmType::Corrupt, Some(damaged)).await.unwrap();
    let alarmed = |it: &&StatusDocument| it.signals.rejects_writes;
    cluster
        .until("one member to report the alarm", SOON, |all| {
            let reporters: Vec<_> = all.iter().filter(alarmed).collect();
            let names_the_member = |alarm: &String| alarm.starts_with("CORRUPT; the data of etcd-1 differs");
            matches!(reporters[..], [only] if only.details.get("alarm").is_some_and(names_the_member))
        })
        .await;
    client.put("while", "corrupt", None).await.unwrap_err();

    // The steps of docs/repair-etcd.md#clear-a-corrupt-alarm.
    cluster.lose_volume(1);
    cluster.start(1);
    let has_leader_and_waits = |all: &[StatusDocument]| {
        all.iter().any(leads) && all.iter().any(|it| it.name == "etcd-1" && it.last_observation.is_some())
    };
    cluster.until("the empty member to wait", SOON, has_leader_and_waits).await;
    cluster.etcdctl(0, &["alarm", "disarm"]).await;
    cluster.until_healthy(SOON).await;
    cluster.until("the alarm to clear", SOON, |all| all.len() == 3 && accepts_writes(all)).await;
    client.put("after", "alarm", None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_survivor_is_recovered_and_the_others_join_when_it_has_space() {
    let mut cluster = Cluster::healthy(3, &[]).await;
    let mut client = cluster.client_of(2).await;
    client.put("kept", "value", None).await.unwrap();
    for number in 0..17 {
        client.put(format!("ballast/{number}"), vec![0; 1 << 20], None).await.unwrap();
    }
    // The quota comes after the data, so that no defragmentation can make room.
    cluster.settings.push("etcd.quota=16Mi".to_owned());
    cluster.kill_supervisor(2);
    cluster.start(2);
    cluster.until_healthy(SOON).await;
    cluster.client_of(2).await.put("rejected", "value", None).await.unwrap_err();
    (0..2).for_each(|member| cluster.lose_volume(member));
    (0..2).for_each(|member| cluster.start(member));
    cluster
        .until("the advice to recover", SOON, |all| all.iter().any(|it| reports(it, "recover --lost")))
        .await;
    let (code, output) = cluster.recover(2, &["--lost", "etcd-0", "--lost", "etcd-1", "--yes"]).await;
    assert_eq!(code, 0, "{output}");
    let waits =
        |it: &StatusDocument| it.reason.contains("etcd to accept writes") && reports(it, "space exceeded");
    cluster.until("a member to say why it cannot join", SOON, |all| all.iter().any(waits)).await;

    let everything = DeleteOptions::new().with_prefix();
    cluster.client_of(2).await.delete("ballast/", Some(everything)).await.unwrap();
    cluster.until_healthy(3 * SOON).await;
    assert_eq!(cluster.client_of(0).await.get("kept", None).await.unwrap().count(), 1);
}

/// Shorter waits between writes are not recorded.
const LONG: Duration = Duration::from_millis(100);

/// The results of a client that writes through one member.
struct ClientStats {
    waits: Vec<Duration>,
    failed: usize,
    writes: usize,
}

/// Writes through a single member, to measure how long its clients wait.
async fn write_through(
    cluster: &Cluster,
    member: usize,
    stop: watch::Receiver<bool>,
) -> JoinHandle<ClientStats> {
    let mut client = cluster.client_of(member).await;
    tokio::spawn(async move {
        let mut stats = ClientStats { waits: Vec::new(), failed: 0, writes: 0 };
        let mut last = Instant::now();
        while !*stop.borrow() {
            match client.put(format!("through/{member}"), "x", None).await {
                Ok(_) => stats.writes += 1,
                Err(error) => {
                    println!("a write through etcd-{member} failed: {error}");
                    stats.failed += 1;
                }
            }
            stats.waits.extend(Some(last.elapsed()).filter(|wait| *wait > LONG));
            last = Instant::now();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        stats
    })
}

async fn database_mib(client: &mut Client) -> Option<u64> {
    let status = tokio::time::timeout(Duration::from_millis(500), client.status()).await.ok()?.ok()?;
    Some(u64::try_from(status.db_size()).unwrap() / MIB)
}

/// Fills the databases, deletes most of the data and compacts. The files keep their size.
async fn fill_and_empty(cluster: &Cluster, kept_mib: u64, mib: u64) {
    let mut client = cluster.client_of(0).await;
    let value = vec![b'x'; 256 * 1024];
    for number in 0..4 * (kept_mib + mib) {
        let directory = if number < 4 * kept_mib { "kept" } else { "ballast" };
        client.put(format!("{directory}/{number:05}"), value.clone(), None).await.unwrap();
    }
    let deleted = client.delete("ballast/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    let revision = deleted.header().unwrap().revision();
    client.compact(revision, Some(CompactionOptions::new().with_physical())).await.unwrap();
}

/// Counts late heartbeats and elections in the logs.
fn stalls(cluster: &Cluster) -> usize {
    let is_stall = |line: &&str| {
        line.contains("failed to send out heartbeat on time") || line.contains("is starting a new election")
    };
    (0..3).map(|member| cluster.supervisor(member).log().lines().filter(is_stall).count()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_defragmented_one_at_a_time_under_load() {
    for _ in 0..3 {
        if defragment_under_load().await {
            return;
        }
    }
    panic!("all three attempts were disturbed by an election");
}

/// Returns `false` if an unrelated election disturbed the attempt, as after a machine stall.
async fn defragment_under_load() -> bool {
    let megabytes = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let kept = megabytes("PILOTHOUSE_KEPT_MIB").unwrap_or(16);
    let mib = megabytes("PILOTHOUSE_BALLAST_MIB").unwrap_or(64);

    let settle = ["etcd.defragmentation.minFreeBytes=32Mi", "etcd.defragmentation.settleTime=6s"];
    let cluster = Cluster::healthy(3, &settle).await;
    cluster.until("one leader", SOON, |all| all.iter().filter(|it| leads(it)).count() == 1).await;
    let leader = cluster.statuses().await.into_iter().find(leads).unwrap().name;

    let stalls_before = stalls(&cluster);
    let writer = Writer::start(&cluster).await;
    let (stop, stopped) = watch::channel(false);
    fill_and_empty(&cluster, kept, mib).await;
    let mut stats = Vec::new();
    for member in 0..3 {
        stats.push(write_through(&cluster, member, stopped.clone()).await);
    }

    let mut clients = Vec::new();
    for member in 0..3 {
        clients.push(cluster.client_of(member).await);
    }
    let started = Instant::now();
    let mut order: Vec<(usize, Duration)> = Vec::new();
    let mut full: BTreeMap<usize, u64> = BTreeMap::new();
    while order.len() < 3 {
        for (member, client) in clients.iter_mut().enumerate() {
            let Some(now) = database_mib(client).await else { continue };
            let most = full.entry(member).or_default();
            *most = now.max(*most);
            if *most >= kept + mib && now < kept + mib / 2 && order.iter().all(|(done, _)| *done != member) {
                println!("etcd-{member} from {most} to {now} MiB after {:?}", started.elapsed());
                order.push((member, started.elapsed()));
            }
        }
        assert!(started.elapsed() < Duration::from_secs(120), "{order:?} of {full:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    cluster
        .until("defragmentation to finish", SOON, |all| {
            all.iter().all(|it| !it.details.contains_key("defragmentation"))
        })
        .await;

    stop.send(true).unwrap();
    let mut failed = 0;
    for (member, stats) in stats.into_iter().enumerate() {
        let stats = stats.await.unwrap();
        println!(
            "clients of etcd-{member}: {} writes, {} failed, waits above {LONG:?}: {:?}",
            stats.writes, stats.failed, stats.waits
        );
        failed += stats.failed;
    }
    println!("{} writes", writer.check(&cluster).await);

    let still_leads = cluster.statuses().await.iter().any(|it| leads(it) && it.name == leader);
    if (failed > 0 || !still_leads) && stalls(&cluster) > stalls_before {
        return false;
    }

    assert!(still_leads, "leadership moved");
    assert_eq!(failed, 0);
    assert_eq!(format!("etcd-{}", order[2].0), leader, "{order:?}");
    let pause = order.array_windows().map(|[one, next]| next.1.saturating_sub(one.1)).min().unwrap();
    assert!(pause >= Duration::from_secs(6), "only {pause:?} between two defragmentations");
    let lines: usize =
        (0..3).map(|member| cluster.supervisor(member).tail().matches("defragmented\"").count()).sum();
    assert_eq!(lines, 3, "each member must be defragmented once");
    assert!(cluster.statuses().await.iter().all(|it| it.restarts == 0));
    true
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_leader_hands_over_before_its_turn() {
    let mut cluster = Cluster::healthy(3, &["etcd.defragmentation.settleTime=6s"]).await;
    cluster.until("a leader", SOON, |all| all.len() == 3 && all.iter().any(leads)).await;
    let leader = cluster.statuses().await.iter().position(leads).unwrap();
    fill_and_empty(&cluster, 110, 150).await;
    // Every member is defragmented online, whichever supervisor leads at the time.
    let defragmented = |member| cluster.supervisor(member).log().contains("finished defragmenting directory");
    cluster.until("all members to be defragmented", 4 * SOON, |_| (0..3).all(defragmented)).await;
    cluster.until_healthy(SOON).await;
    let log = cluster.supervisor(leader).log();
    let (before, _) = log.split_once("finished defragmenting directory").unwrap();
    assert!(before.contains("leadership transfer finished"), "{log}");
    assert!(cluster.statuses().await.iter().all(|it| it.restarts == 0));
}

/// A member that is unresponsive for 10 s without a known reason is killed.
const KILLED_AFTER: Duration = Duration::from_secs(12);

/// Lets a process run for 5 ms in every 200 ms until `end` is set, simulating a machine that is 40
/// times slower. It counts CPU time, because on a busy machine the process is scheduled late.
pub(crate) fn throttle(pid: u32, end: watch::Receiver<bool>) -> JoinHandle<()> {
    tokio::spawn(async move {
        while !*end.borrow() {
            send_signal(pid, Signal::SIGSTOP);
            tokio::time::sleep(Duration::from_millis(195)).await;
            let (before, started) = (cpu_time(pid), Instant::now());
            send_signal(pid, Signal::SIGCONT);
            while cpu_time(pid) < before + Duration::from_millis(5)
                && started.elapsed() < Duration::from_millis(100)
            {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    })
}

/// The total CPU time of all threads of a process.
fn cpu_time(pid: u32) -> Duration {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("etcd must not be killed");
    let of_thread = |thread: std::io::Result<std::fs::DirEntry>| -> Option<u64> {
        let reported = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        reported.split(' ').next()?.parse().ok()
    };
    Duration::from_nanos(threads.filter_map(of_thread).sum())
}

/// The duration of a defragmentation depends on the number of keys.
async fn many_keys(cluster: &Cluster, attempt: usize) {
    let mut client = cluster.client_of(0).await;
    for batch in 0..2800 {
        let puts = (0..100).map(|number| TxnOp::put(format!("small/{attempt}/{batch}/{number}"), "x", None));
        client.txn(Txn::new().and_then(puts.collect::<Vec<_>>())).await.unwrap();
    }
}

/// Defragments a throttled member and returns how long it was unresponsive.
async fn defragment_slowly(cluster: &Cluster, member: usize, pid: u32) -> Duration {
    let (end, ended) = watch::channel(false);
    let slow = throttle(pid, ended);
    let mut unresponsive = Duration::ZERO;
    {
        let mut defragmenting =
            std::pin::pin!(cluster.etcdctl(member, &["defrag", "--command-timeout=120s"]));
        let started = Instant::now();
        loop {
            tokio::select! {
                () = &mut defragmenting => break,
                () = tokio::time::sleep(Duration::from_millis(100)) => {}
            }
            let Some(document) = cluster.status(member).await else { continue };
            if document.not_ready_reason.starts_with("it is being defragmented") {
                unresponsive = started.elapsed();
            }
        }
    }
    end.send(true).unwrap();
    slow.await.unwrap();
    unresponsive
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_defragmentation_is_not_mistaken_for_a_hang() {
    let mut cluster = Cluster::healthy(3, &[]).await;
    cluster.until("a leader", SOON, |all| all.iter().any(leads)).await;
    let statuses = cluster.statuses().await;
    let follower = statuses.iter().position(|document| !leads(document)).unwrap();
    let pid = statuses[follower].pid.unwrap();
    let mut unresponsive = Duration::ZERO;
    // The duration depends on the machine, so add keys until it is long enough.
    for attempt in 0..4 {
        many_keys(&cluster, attempt).await;
        unresponsive = defragment_slowly(&cluster, follower, pid).await;
        println!("unresponsive for {unresponsive:?}");
        if unresponsive > KILLED_AFTER {
            break;
        }
    }
    assert!(unresponsive > KILLED_AFTER, "{unresponsive:?} is too short to test the liveness timeout");
    cluster.until_healthy(SOON).await;
    let after = cluster.status(follower).await.unwrap();
    assert_eq!((after.restarts, after.pid), (0, Some(pid)));
}
