//! A terminated leader is replaced within seconds, and no live leader loses its lease.

use std::time::Duration;

use test_harness::{Frozen, LocalPlane, client, median, rounds};
use tokio::time::sleep;

use crate::local::controllers::leader_election::{MAX_FAILOVER, Replicas, TERMINATIONS, Termination};

/// How long the API servers are frozen while a leader stops. This exceeds the 1.5 s for which every
/// shutdown tries to clear its lease.
const OUTAGE: Duration = Duration::from_secs(3);
/// The bound for the median of all rounds with one kind of termination.
const MAX_MEDIAN: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_takes_a_few_seconds_however_the_leader_is_terminated() {
    // Per component and kind of termination. The first two rounds block the old leader's restart.
    let rounds = rounds(3, 20);
    let plane = LocalPlane::ready(&[]).await;
    let client = client(&plane.kubeconfig()).await;
    let mut manager = Replicas::of("kube-controller-manager", &plane, &client);
    let mut scheduler = Replicas::of("kube-scheduler", &plane, &client);

    let mut too_slow = Vec::new();
    for termination in TERMINATIONS {
        // The two components are independent.
        let (of_manager, of_scheduler) =
            tokio::join!(manager.fail_over(termination, rounds), scheduler.fail_over(termination, rounds));
        let typical = median(&[of_manager.taken.as_slice(), of_scheduler.taken.as_slice()].concat());
        assert!(typical <= MAX_MEDIAN, "{termination:?}: {of_manager:?}, {of_scheduler:?}");
        for (component, failovers) in
            [("kube-controller-manager", of_manager), ("kube-scheduler", of_scheduler)]
        {
            println!("failover of {component}, {termination:?}: {failovers}");
            if failovers.slowest() > MAX_FAILOVER {
                too_slow.push(format!("{component}, {termination:?}: {failovers:?}"));
            }
        }
    }
    assert!(too_slow.is_empty(), "slower than {MAX_FAILOVER:?}: {too_slow:#?}");

    for termination in TERMINATIONS {
        tokio::join!(manager.replace_the_standby(termination), scheduler.replace_the_standby(termination));
    }
    stop_during_an_api_outage(&plane, &mut manager).await;
    manager.assert_no_live_leader_lost_the_lease();
    scheduler.assert_no_live_leader_lost_the_lease();
}

/// A leader that stops during an API outage releases its lease once the outage is over.
async fn stop_during_an_api_outage(plane: &LocalPlane, manager: &mut Replicas<'_>) {
    let instances = plane.instances().await.unwrap();
    let api_servers = instances.iter().filter(|it| it.component == "kube-apiserver");
    let mut outage = Duration::ZERO;
    // On a busy machine, the outage may be over before the leader is terminated.
    while outage < OUTAGE / 2 {
        let frozen: Vec<Frozen> = api_servers.clone().map(Frozen::of).collect();
        let thaw = async {
            sleep(OUTAGE).await;
            drop(frozen);
        };
        let (round, ()) = tokio::join!(manager.round(Termination::Terminated, true), thaw);
        println!("failover of kube-controller-manager, API servers frozen for {OUTAGE:?}: {round:?}");
        outage = round.outage;
    }
}
