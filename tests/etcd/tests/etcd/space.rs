//! The size of databases: a full quota, of history or of objects, without room on the volumes and with it; files of which much
//! is free, rewritten one member after the other under writes; a rewrite that takes long.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_client::{
    AlarmAction, AlarmOptions, AlarmType, Client, CompactionOptions, DeleteOptions, Txn, TxnOp,
};
use net_health::StatusDocument;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::harness::{Cluster, Writer};

const SOON: Duration = Duration::from_secs(60);
const MIB: u64 = 1024 * 1024;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PILOTHOUSE_COMPONENTS"]
async fn a_full_quota_is_emptied_of_history_and_disarmed() {
    let mut cluster = Cluster::new(1, &["--quota-backend-bytes", "16777216"]);
    cluster.start_all();
    cluster.until_whole(SOON).await;
    let mut client = cluster.client_of(0).await;
    let value = vec![b'x'; 1024 * 1024];
    let mut refused = false;
    for _ in 0..40 {
        refused |= client
            .put("same", value.clone(), None)
            .await
            .is_err_and(|error| error.to_string().contains("space"));
    }
    assert!(refused, "the alarm never came");
    let deadline = Instant::now() + SOON;
    while client.put("after", "alarm", None).await.is_err() {
        assert!(Instant::now() < deadline, "{}", cluster.log(0));
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    cluster
        .until("no alarm told", Duration::from_secs(15), |all| {
            all.iter().all(|it| !it.details.contains_key("alarm"))
        })
        .await;
}

/// Two files of etcd's log, 64 MB each, a full database, and little more.
const SMALL_VOLUME_MIB: u64 = 122 + 32 + 22;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PILOTHOUSE_COMPONENTS, and root for small volumes"]
async fn a_full_quota_on_volumes_without_room_is_told_and_ends_once_there_is_room_and_objects_are_deleted() {
    let mut cluster =
        Cluster::with_small_volumes(3, SMALL_VOLUME_MIB, &["--quota-backend-bytes", "33554432"]);
    cluster.start_all();
    cluster.until_whole(SOON).await;
    let mut client = cluster.client_of(0).await;
    // Of many small ones a file holds little else, if they come together: whenever etcd writes to its file, ten times a second,
    // the end of what was written before stays behind as free pages.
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
        assert!(stored < 50 && filling.elapsed() < SOON, "the alarm never came after {stored} writes");
    }
    cluster.until("answers from all", SOON, |all| all.len() == 3).await;
    let pids = |all: &[StatusDocument]| all.iter().map(|it| (it.pid, it.restarts)).collect::<Vec<_>>();
    let before = pids(&cluster.statuses().await);
    let alarm = |all: &[StatusDocument]| all.iter().find_map(|it| it.details.get("alarm").cloned());
    let told = |all: &[StatusDocument], what: &str| {
        let objects = "the objects themselves fill the quota of 32 MiB of etcd-";
        alarm(all).is_some_and(|told| told.contains(objects) && told.contains(what))
    };
    let no_room = "its disk has less than 200 MiB free";
    cluster.until("told what is in the way", SOON, |all| told(all, no_room)).await;
    cluster.until("ready", SOON, |all| all.len() == 3 && all.iter().all(|it| it.ready)).await;
    let all = cluster.statuses().await;
    assert_eq!(pids(&all), before, "{}", cluster.logs());
    let rewritten = |it: &StatusDocument| it.details.contains_key("lastDefragmentation");
    assert!(!all.iter().any(rewritten), "{all:#?}");
    // With room alone all would be rewritten for nothing, and whoever deletes after that waits for a minute.
    client.delete("distinct/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    (0..3).for_each(|member| cluster.enlarge_volume(member, 3 * SMALL_VOLUME_MIB));
    let enlarged = Instant::now();
    while client.put("after", "alarm", None).await.is_err() {
        let now = cluster.statuses().await;
        assert!(enlarged.elapsed() < 3 * SOON, "{:?}\n{}", alarm(&now), cluster.logs());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    println!("writes {:?} after there was room", enlarged.elapsed());
    cluster.until("no alarm told", Duration::from_secs(15), |all| alarm(all).is_none()).await;
    // 90 % of the quota are full.
    let bytes = |it: &StatusDocument| it.details.get("databaseBytes").and_then(|told| told.parse().ok());
    let emptied = |it: &StatusDocument| bytes(it).is_some_and(|bytes: u64| bytes < 29 * MIB);
    cluster.until("all emptied", SOON, |all| all.len() == 3 && all.iter().all(emptied)).await;
    cluster.until("no restart", SOON, |all| pids(all) == before).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PILOTHOUSE_COMPONENTS"]
async fn data_that_differs_is_told_by_one_member_until_the_alarm_is_disarmed() {
    let mut cluster = Cluster::new(3, &[]);
    cluster.start_all();
    cluster.until_whole(SOON).await;
    let mut client = cluster.client_of(0).await;
    let mut damaged = AlarmOptions::new();
    damaged.with_member(u64::from_str_radix(&cluster.member_id(1).await, 16).unwrap());
    // As etcd's leader does when it finds that out.
    client.alarm(AlarmAction::Activate, AlarmType::Corrupt, Some(damaged.clone())).await.unwrap();
    let alarms = |all: &[StatusDocument]| -> Vec<String> {
        all.iter().filter_map(|it| it.details.get("alarm").cloned()).collect()
    };
    cluster
        .until("told", SOON, |all| {
            matches!(&alarms(all)[..], [told] if told.starts_with("CORRUPT; the data of etcd-1 is not"))
        })
        .await;
    client.put("while", "corrupt", None).await.unwrap_err();
    client.alarm(AlarmAction::Deactivate, AlarmType::Corrupt, Some(damaged)).await.unwrap();
    cluster.until("told no more", SOON, |all| all.len() == 3 && alarms(all).is_empty()).await;
    client.put("after", "alarm", None).await.unwrap();
}

/// A wait that counts.
const LONG: Duration = Duration::from_millis(100);

/// What clients of one member saw.
struct Watched {
    waits: Vec<Duration>,
    failed: usize,
    writes: usize,
}

/// Writes by one member alone, so that what its clients wait for is seen.
async fn clients_of(cluster: &Cluster, member: usize, stop: watch::Receiver<bool>) -> JoinHandle<Watched> {
    let mut client = cluster.client_of(member).await;
    tokio::spawn(async move {
        let mut watched = Watched { waits: Vec::new(), failed: 0, writes: 0 };
        let mut last = Instant::now();
        while !*stop.borrow() {
            match client.put(format!("beside/{member}"), "x", None).await {
                Ok(_) => watched.writes += 1,
                Err(error) => {
                    println!("a write by etcd-{member} failed: {error}");
                    watched.failed += 1;
                }
            }
            watched.waits.extend(Some(last.elapsed()).filter(|wait| *wait > LONG));
            last = Instant::now();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        watched
    })
}

async fn database_mib(client: &mut Client) -> Option<u64> {
    let status = tokio::time::timeout(Duration::from_millis(500), client.status()).await.ok()?.ok()?;
    Some(u64::try_from(status.db_size()).unwrap() / MIB)
}

/// Fills every member's database, deletes most of what was written and compacts: the files keep their size.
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

/// How often a leader was late, or somebody stood for election.
fn stalls(cluster: &Cluster) -> usize {
    let tells = |line: &&str| {
        line.contains("failed to send out heartbeat on time") || line.contains("is starting a new election")
    };
    (0..3).map(|member| cluster.whole_log(member).lines().filter(tells).count()).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PILOTHOUSE_COMPONENTS"]
async fn files_of_which_much_is_free_are_rewritten_one_after_the_other_under_writes() {
    for _ in 0..3 {
        if rewritten_under_writes().await {
            return;
        }
    }
    panic!("a leader was lost three times");
}

/// False: an election that nobody asked for was in the way, as on a machine that stood still.
async fn rewritten_under_writes() -> bool {
    let megabytes = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let kept = megabytes("PILOTHOUSE_KEPT_MIB").unwrap_or(16);
    let mib = megabytes("PILOTHOUSE_BALLAST_MIB").unwrap_or(64);
    let settle = ["--defragment-free-bytes", "33554432", "--defragment-settle", "6"];
    let mut cluster = Cluster::new(3, &settle);
    cluster.start_all();
    cluster.until_whole(SOON).await;
    let leads = |document: &StatusDocument| document.details.get("leader").is_some_and(|it| it == "true");
    cluster.until("one leader", SOON, |all| all.iter().filter(|it| leads(it)).count() == 1).await;
    let leader = cluster.statuses().await.into_iter().find(leads).unwrap().name;
    let stalls_before = stalls(&cluster);
    let writer = Writer::start(&cluster).await;
    let (stop, stopped) = watch::channel(false);
    fill_and_empty(&cluster, kept, mib).await;
    let mut watched = Vec::new();
    for member in 0..3 {
        watched.push(clients_of(&cluster, member, stopped.clone()).await);
    }
    let mut clients = Vec::new();
    for member in 0..3 {
        clients.push(cluster.client_of(member).await);
    }
    let began = Instant::now();
    let mut order: Vec<(usize, Duration)> = Vec::new();
    let mut full: BTreeMap<usize, u64> = BTreeMap::new();
    while order.len() < 3 {
        for (member, client) in clients.iter_mut().enumerate() {
            let Some(now) = database_mib(client).await else { continue };
            let most = full.entry(member).or_default();
            *most = now.max(*most);
            if *most >= kept + mib && now < kept + mib / 2 && order.iter().all(|(done, _)| *done != member) {
                println!("etcd-{member} from {most} to {now} MiB after {:?}", began.elapsed());
                order.push((member, began.elapsed()));
            }
        }
        assert!(began.elapsed() < Duration::from_secs(120), "{order:?} of {full:?}\n{}", cluster.logs());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster
        .until("nothing more to do", SOON, |all| {
            all.iter().all(|it| !it.details.contains_key("defragmentation"))
        })
        .await;
    stop.send(true).unwrap();
    let mut failed = 0;
    for (member, watched) in watched.into_iter().enumerate() {
        let watched = watched.await.unwrap();
        println!(
            "clients of etcd-{member}: {} writes, {} failed, waits above {LONG:?}: {:?}",
            watched.writes, watched.failed, watched.waits
        );
        failed += watched.failed;
    }
    println!("{} writes", writer.check(&cluster).await);
    let leads_still = cluster.statuses().await.iter().any(|it| leads(it) && it.name == leader);
    if (failed > 0 || !leads_still) && stalls(&cluster) > stalls_before {
        return false;
    }
    assert!(leads_still, "leadership moved");
    assert_eq!(failed, 0);
    assert_eq!(format!("etcd-{}", order[2].0), leader, "{order:?}");
    let calm = order.windows(2).map(|two| two[1].1.saturating_sub(two[0].1)).min().unwrap();
    assert!(calm >= Duration::from_secs(6), "{calm:?} between two");
    let lines = cluster.logs().matches("defragmented\"").count();
    assert_eq!(lines, 3, "once each:\n{}", cluster.logs());
    assert!(cluster.statuses().await.iter().all(|it| it.restarts == 0));
    true
}

/// A member that is silent for 10 s is killed, if nobody knows why.
const KILLED_AFTER: Duration = Duration::from_secs(12);

/// Lets a process run for 5 ms in 200, as on a machine forty times as slow, until told to end. On a busy machine it gets those 5 ms late,
/// and would get none if only time were counted.
fn slowed(pid: u32, end: watch::Receiver<bool>) -> JoinHandle<()> {
    let process = Pid::from_raw(pid.cast_signed());
    tokio::spawn(async move {
        while !*end.borrow() {
            kill(process, Signal::SIGSTOP).unwrap();
            tokio::time::sleep(Duration::from_millis(195)).await;
            let (before, began) = (time_run(pid), Instant::now());
            kill(process, Signal::SIGCONT).unwrap();
            while time_run(pid) < before + Duration::from_millis(5)
                && began.elapsed() < Duration::from_millis(100)
            {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    })
}

/// For how long all threads of a process together had a processor.
fn time_run(pid: u32) -> Duration {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("nobody has killed it");
    let of_thread = |thread: std::io::Result<std::fs::DirEntry>| -> Option<u64> {
        let told = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        told.split(' ').next()?.parse().ok()
    };
    Duration::from_nanos(threads.filter_map(of_thread).sum())
}

/// What rewriting a database costs is the number of its keys.
async fn many_keys(cluster: &Cluster, attempt: usize) {
    let mut client = cluster.client_of(0).await;
    for batch in 0..2800 {
        let puts = (0..100).map(|number| TxnOp::put(format!("small/{attempt}/{batch}/{number}"), "x", None));
        client.txn(Txn::new().and_then(puts.collect::<Vec<_>>())).await.unwrap();
    }
}

/// How long a member was silent.
async fn slowly_rewritten(cluster: &Cluster, member: usize, pid: u32) -> Duration {
    let (end, ended) = watch::channel(false);
    let slow = slowed(pid, ended);
    let mut silent = Duration::ZERO;
    {
        let mut defragmenting =
            std::pin::pin!(cluster.etcdctl(member, &["defrag", "--command-timeout=120s"]));
        let began = Instant::now();
        loop {
            tokio::select! {
                () = &mut defragmenting => break,
                () = tokio::time::sleep(Duration::from_millis(100)) => {}
            }
            let Some(document) = cluster.status(member).await else { continue };
            if document.not_ready_because.starts_with("it is being defragmented") {
                silent = began.elapsed();
            }
        }
    }
    end.send(true).unwrap();
    slow.await.unwrap();
    silent
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PILOTHOUSE_COMPONENTS"]
async fn a_member_that_is_rewritten_for_long_is_not_taken_for_one_that_hangs() {
    let mut cluster = Cluster::new(3, &[]);
    cluster.start_all();
    cluster.until_whole(SOON).await;
    let leads = |document: &StatusDocument| document.details.get("leader").is_some_and(|it| it == "true");
    cluster.until("a leader", SOON, |all| all.iter().any(leads)).await;
    let statuses = cluster.statuses().await;
    let follower = statuses.iter().position(|document| !leads(document)).unwrap();
    let pid = statuses[follower].pid.unwrap();
    let mut silent = Duration::ZERO;
    // How long it takes is the machine's to say: a fast one is given more to do.
    for attempt in 0..4 {
        many_keys(&cluster, attempt).await;
        silent = slowly_rewritten(&cluster, follower, pid).await;
        println!("silent for {silent:?}");
        if silent > KILLED_AFTER {
            break;
        }
    }
    assert!(silent > KILLED_AFTER, "nobody would have killed it after {silent:?}");
    cluster.until_whole(SOON).await;
    let after = cluster.status(follower).await.unwrap();
    assert_eq!((after.restarts, after.pid), (0, Some(pid)), "{}", cluster.log(follower));
}
