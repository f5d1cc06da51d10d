//! Random histories with crashes: every restored state equals a read of the source.

use std::cell::Cell;
use std::time::Duration;

use backup::store::Target;
use etcd_client::{Client, DeleteOptions, PutOptions, Txn, TxnOp};
use rand::{RngExt as _, SeedableRng as _};
use rand_xorshift::XorShiftRng;
use test_harness::{Backups, LocalPlane, SMALLEST, StoreServer, eventually, kill_if_running};

use crate::local::backup::state::{Checker, assert_same, read};
use crate::local::backup::{BACKUP, TIMEOUT, start};

const PREFIX: &str = "/history/";

/// Set `PILOTHOUSE_SEED` to repeat a history. The moments of the crashes still vary.
fn seeded() -> XorShiftRng {
    let seed = std::env::var("PILOTHOUSE_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("PILOTHOUSE_SEED={seed}");
    XorShiftRng::seed_from_u64(seed)
}

/// One random request. It may fail, because the test compares with etcd and not with a model.
async fn write(etcd: &mut Client, random: &mut XorShiftRng) -> Result<(), etcd_client::Error> {
    let folder = format!("{PREFIX}{}/", random.random_range(0..8));
    let key = format!("{folder}{}", random.random_range(0..20));
    let value: Vec<u8> = (0..random.random_range(0..300)).map(|_| random.random()).collect();

    match random.random_range(0..100) {
        0..55 => drop(etcd.put(key, value, None).await?),
        55..75 => drop(etcd.delete(key, None).await?),
        75..78 => drop(etcd.delete(folder, Some(DeleteOptions::new().with_prefix())).await?),
        78..90 => {
            let puts =
                (0..random.random_range(2..40)).map(|it| TxnOp::put(format!("{key}-{it}"), &*value, None));
            etcd.txn(Txn::new().and_then(puts.chain([TxnOp::delete(&*key, None)]).collect::<Vec<_>>()))
                .await?;
        }
        // Large revisions make etcd split its responses when the watch catches up.
        90..92 => {
            let puts = (0..4).map(|it| TxnOp::put(format!("{PREFIX}large/{it}"), value.repeat(500), None));
            etcd.txn(Txn::new().and_then(puts.collect::<Vec<_>>())).await?;
        }
        _ => {
            let lease = etcd.lease_grant(3600, None).await?.id();
            for key in [key, format!("{folder}leased")] {
                etcd.put(key, &*value, Some(PutOptions::new().with_lease(lease))).await?;
            }
            if random.random() {
                etcd.lease_revoke(lease).await?;
            }
        }
    }
    Ok(())
}

async fn revision(etcd: &mut Client) -> i64 {
    eventually("etcd responds", TIMEOUT, async || etcd.get("health", None).await)
        .await
        .header()
        .unwrap()
        .revision()
}

async fn inject_faults(plane: &LocalPlane, random: &mut XorShiftRng) {
    for round in 0..8 {
        // The pause chooses the moment of the crash. It waits for nothing.
        let crash = async {
            tokio::time::sleep(Duration::from_millis(random.random_range(0..4000))).await;
            kill_if_running(plane.instance(BACKUP).await.supervisor_pid);
        };
        match round {
            1 | 5 => drop(tokio::join!(plane.command(&["backup", "create"]), crash)),
            3 => kill_if_running(plane.instance("etcd-0").await.pid),
            6 => {
                eventually("a base", TIMEOUT, async || match plane.command(&["backup", "create"]).await {
                    (0, ..) => Ok(()),
                    failed => Err(failed),
                })
                .await;
            }
            _ => crash.await,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_targets_equal_the_source_after_crashes_and_a_clone_shares_the_prefix() {
    let server = StoreServer::start().await;
    let backups = Backups::at(server.url("history"));
    let quick = ["--etcd=3", "--set=backup.maxUploadDelay=500ms"];
    let plane = start(&backups, &[&SMALLEST[1..], &quick].concat()).await;
    let (mut etcd, mut random, is_done) = (plane.etcd().await, seeded(), Cell::new(false));
    let mut fault_random = XorShiftRng::seed_from_u64(random.random());
    let faults = async {
        inject_faults(&plane, &mut fault_random).await;
        is_done.set(true);
    };
    let writes = async {
        let mut pace = tokio::time::interval(Duration::from_millis(20));
        while !is_done.get() {
            pace.tick().await;
            let _may_fail = tokio::time::timeout(Duration::from_secs(5), write(&mut etcd, &mut random)).await;
        }
    };
    tokio::join!(faults, writes);
    plane.until_ready(TIMEOUT).await;
    let put = async || etcd.put(format!("{PREFIX}last"), "", None).await;
    let last = eventually("etcd accepts a write", TIMEOUT, put).await.header().unwrap().revision();
    backups.until_stored(last).await;

    let (code, report) = backups.command("verify").await;
    println!("{report}");
    assert_eq!(code, 0);
    let timelines = backups.catalog().await.timelines;
    let ([timeline], mut checker) = (&timelines[..], Checker::new(&backups)) else { panic!("{timelines:?}") };
    let [range] = timeline.ranges()[..] else { panic!("the crashes left a gap") };
    let edges = timeline.bases.iter().map(|base| base.manifest.point.revision).chain([last]);
    let others: Vec<_> = (0..12).map(|_| random.random_range(range.from.revision..=last)).collect();
    for target in edges.chain(others) {
        assert_eq!(checker.check(&etcd, Target::Revision(target)).await, target);
    }
    for _ in 0..5 {
        let time = range.from.time + (range.to.time - range.from.time) * random.random_range(0.0..1.0);
        checker.check(&etcd, Target::Time(time)).await;
    }
    checker.check(&etcd, Target::Latest).await;
    println!("{} revisions compared", last - range.from.revision);

    let target = random.random_range(i64::midpoint(range.from.revision, last)..last);
    let (flags, at) = (backups.restore_flags(), format!("--set=restore.revision={target}"));
    let clone =
        start(&backups, &[&SMALLEST[..], &flags.each_ref().map(String::as_str), &[&at]].concat()).await;
    let mut cloned = clone.etcd().await;
    assert_same(&read(&cloned, PREFIX, 0).await, &read(&etcd, PREFIX, target).await, "the clone");
    for client in [&mut etcd, &mut cloned] {
        write(client, &mut random).await.unwrap();
        let written = client.put(format!("{PREFIX}last"), "again", None).await.unwrap();
        let target = written.header().unwrap().revision();
        backups.until_stored(target).await;
        checker.check(client, Target::Revision(target)).await;
    }
    assert!(revision(&mut cloned).await > revision(&mut etcd).await);
    let (code, report) = backups.command("verify").await;
    assert!(code == 0 && report.matches("Timeline:").count() == 2 && !report.contains("Gap:"), "{report}");
}
