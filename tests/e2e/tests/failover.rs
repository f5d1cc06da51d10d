//! A leading controller that ends in whatever way is replaced within three seconds, and nobody else loses a lease.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

#[path = "failover/twins.rs"]
mod twins;

use std::time::Duration;

use test_harness::{ControlPlane, Frozen, client};
use tokio::time::sleep;
use twins::{FAILOVER_LIMIT, Twins, WAYS, Way};

/// How often each way of ending is tried, for each of the two components.
const ROUNDS: usize = 20;
/// For so long no API server answers when a leader stops: more than the 1.5 s for which every stop tries to clear its lease.
const SILENCE: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_leads_within_three_seconds_whatever_ends_the_leader() {
    let plane = ControlPlane::ready(&[]).await;
    let client = client(&plane.kubeconfig()).await;
    let mut manager = Twins::of("kube-controller-manager", &plane, &client);
    let mut scheduler = Twins::of("kube-scheduler", &plane, &client);

    let mut too_slow = Vec::new();
    for way in WAYS {
        // The two components do not know of each other.
        let (of_manager, of_scheduler) =
            tokio::join!(manager.fail_over(way, ROUNDS), scheduler.fail_over(way, ROUNDS));
        for (component, failovers) in
            [("kube-controller-manager", of_manager), ("kube-scheduler", of_scheduler)]
        {
            println!("failover of {component}, {way:?}: {failovers}");
            if failovers.slowest() > FAILOVER_LIMIT {
                too_slow.push(format!("{component}, {way:?}: {failovers:?}"));
            }
        }
    }
    assert!(too_slow.is_empty(), "slower than {FAILOVER_LIMIT:?}: {too_slow:#?}");

    for way in WAYS {
        tokio::join!(manager.replace_the_standby(way), scheduler.replace_the_standby(way));
    }
    a_stop_outlasts_silent_api_servers(&plane, &mut manager).await;
    manager.assert_nobody_else_lost_it();
    scheduler.assert_nobody_else_lost_it();
}

/// A leader that stops in a moment in which no API server answers hands its lease on after it.
async fn a_stop_outlasts_silent_api_servers(plane: &ControlPlane, manager: &mut Twins<'_>) {
    let instances = plane.status().await.unwrap();
    let api_servers = instances.iter().filter(|it| it.component == "kube-apiserver");
    let mut silence = Duration::ZERO;
    // On a busy machine the moment may be over before the leader is ended.
    while silence < SILENCE / 2 {
        let silent: Vec<Frozen> = api_servers.clone().map(Frozen::of).collect();
        let thaw = async {
            sleep(SILENCE).await;
            drop(silent);
        };
        let (round, ()) = tokio::join!(manager.round(Way::Terminated, true), thaw);
        println!("failover of kube-controller-manager, API servers frozen for {SILENCE:?}: {round:?}");
        silence = round.silence;
    }
}
