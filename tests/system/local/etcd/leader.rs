//! Measures what clients notice when the etcd leader is repeatedly stopped under load.

use std::time::Duration;

use net::tls::TlsFiles;
use nix::sys::signal::Signal;
use test_harness::{Instance, LocalPlane, eventually, rounds, send_signal};
use test_load::{Disruption, Settings};
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_leader_transfers_leadership_and_every_write_gets_a_response() {
    // The median and the average number of failed writes below need several samples.
    let rounds = rounds(5, 6);
    let plane = LocalPlane::ready(&[]).await;
    let run = Disruption::start(Settings::light(plane.kubeconfig())).await.expect("the load starts");
    let mut moves = Vec::new();
    for number in 1..=rounds {
        let all = plane.until("everything is ready and etcd has a leader", TIMEOUT, |all| {
            all.iter().all(|instance| instance.ready) && all.iter().any(leads)
        });
        let leader = all.await.into_iter().find(leads).unwrap();
        let (before, _) = run.request_counts();
        eventually("the load goes on", TIMEOUT, async || match run.request_counts() {
            (succeeded, _) if succeeded > before + 40 => Ok(()),
            so_far => Err(so_far),
        })
        .await;
        run.mark(&format!("leader {number}, {}, is stopped", leader.name));
        let supervisor = leader.supervisor_pid.expect("the process is running");
        let began = Instant::now();
        send_signal(supervisor, Signal::SIGTERM);
        let another = |instance: &Instance| leads(instance) && instance.name != leader.name;
        plane.until("another member leads", TIMEOUT, |all| all.iter().any(another)).await;
        moves.push(began.elapsed());
    }
    plane.until_ready(TIMEOUT).await;
    let report = run.stop().await.expect("the checks succeed");
    println!("{}", report.text());
    moves.sort_unstable();
    println!("from SIGTERM until another member reports that it leads: {moves:.1?}");
    assert_eq!(report.problems(), [""; 0]);
    assert_eq!(report.failed_reads(), 0, "{report:#?}");
    assert!(report.failed_writes() <= rounds as u64, "{report:#?}");
    // etcd takes 7 s to time out a proposal that raft dropped during a leadership transfer.
    assert!(report.slowest_failed_write < 5.0, "{report:#?}");
    // If client connections stay open, etcd waits at least 3 s for them to close.
    assert!(moves[moves.len() / 2] < Duration::from_millis(2500), "{moves:?}");
    assert!(report.longest_write_gap.without_stalls < 3.0, "{:?}", report.longest_write_gap);
}

/// etcd transfers leadership only after its last watch has closed. The backup needs up to 2 s for that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_wait_while_a_watch_delays_the_transfer_of_leadership() {
    let plane = LocalPlane::ready(&[]).await;
    let all = plane.until("etcd has a leader", TIMEOUT, |all| all.iter().any(leads)).await;
    let (leader, others): (Vec<_>, Vec<_>) =
        all.into_iter().filter(|it| it.component == "etcd").partition(leads);
    let watch = connect(&plane, &leader[0]).await.watch("unused", None).await.unwrap();
    let mut follower = connect(&plane, &others[0]).await;
    let run = Disruption::start(Settings::light(plane.kubeconfig())).await.unwrap();
    let url = leader[0].child_flag("advertise-client-urls").unwrap();
    send_signal(leader[0].supervisor_pid.unwrap(), Signal::SIGTERM);
    eventually("the leader refuses connections", TIMEOUT, async || {
        std::net::TcpStream::connect(url.trim_start_matches("https://")).err().ok_or("it accepts them")
    })
    .await;

    // The transfer drops only the writes of a few milliseconds, so look for the cause instead: a
    // write that a follower forwards to the old leader. The two pauses are the injected delay.
    let mut revision = async || follower.status().await.unwrap().header().unwrap().revision();
    tokio::time::sleep(Duration::from_millis(700)).await;
    let before = revision().await;
    tokio::time::sleep(Duration::from_millis(1300)).await;
    assert_eq!(revision().await, before);
    drop(watch);

    let another = |instance: &Instance| leads(instance) && instance.name != leader[0].name;
    plane.until("another member leads", TIMEOUT, |all| all.iter().any(another)).await;
    plane.until_ready(TIMEOUT).await;
    let report = run.stop().await.unwrap();
    assert_eq!(report.problems(), [""; 0]);
    assert_eq!((report.failed_reads(), report.failed_writes()), (0, 0), "{}", report.text());
}

pub(crate) async fn connect(plane: &LocalPlane, member: &Instance) -> etcd_client::Client {
    let runtime = plane.state_directory().join("instances").join(&member.name).join("runtime");
    let files = TlsFiles {
        authority: runtime.join("trust/etcd.crt"),
        certificate: runtime.join("certificates/etcd-member-client/tls.crt"),
        key: runtime.join("certificates/etcd-member-client/tls.key"),
    };
    let url = member.child_flag("advertise-client-urls").unwrap();
    etcd_api::etcd_client_without_timeout(&[url], &files).await.unwrap()
}

fn leads(instance: &Instance) -> bool {
    instance.component == "etcd" && instance.leader == Some(true)
}
