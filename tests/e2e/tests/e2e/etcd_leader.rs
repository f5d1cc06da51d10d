//! Measures what clients notice when the etcd leader is repeatedly stopped under load.

use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use test_harness::{ControlPlane, Instance, eventually, rounds};
use test_load::{Disruption, Settings};
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_leader_transfers_leadership_and_every_write_gets_a_response() {
    // The median and the average number of failed writes below need several samples.
    let rounds = rounds(5, 6);
    let plane = ControlPlane::ready(&[]).await;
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
        kill(Pid::from_raw(supervisor.cast_signed()), Signal::SIGTERM).expect("it can be stopped");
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

fn leads(instance: &Instance) -> bool {
    instance.component == "etcd" && instance.leader == Some(true)
}
