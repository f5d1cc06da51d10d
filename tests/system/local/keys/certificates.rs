//! Certificates are renewed under load without a failed request or a restart.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use test_harness::{
    FailedWrite, Instance, Listener, LocalPlane, UpstreamCalls, Writer, client, create_namespace, rounds,
};

/// Certificates that components reload immediately, so their lifetime can be very short.
const SHORT: &[&str] = &[
    "--set=certificateAuthority.lifetimes.etcd-server=20s",
    "--set=certificateAuthority.lifetimes.etcd-peer=20s",
    "--set=certificateAuthority.lifetimes.etcd-member-client=20s",
    "--set=certificateAuthority.lifetimes.apiserver-serving=20s",
    "--set=certificateAuthority.lifetimes.apiserver-etcd-client=20s",
    "--set=certificateAuthority.lifetimes.apiserver-front-proxy-client=20s",
    "--set=certificateAuthority.lifetimes.controller-manager-serving=20s",
    "--set=certificateAuthority.lifetimes.scheduler-serving=20s",
    "--set=certificateAuthority.lifetimes.cloud-controller-manager-serving=20s",
];

/// Certificates that are used through client-go, which reloads them only every five minutes.
const CLIENT_GO: &[&str] = &[
    "--set=certificateAuthority.lifetimes.apiserver-kubelet-client=12m",
    "--set=certificateAuthority.lifetimes.controller-manager-client=12m",
    "--set=certificateAuthority.lifetimes.scheduler-client=12m",
    "--set=certificateAuthority.lifetimes.cloud-controller-manager-client=12m",
];

/// How long readiness may flap on a busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes for `length`. Asserts that no write fails, nothing restarts, and every certificate of
/// `profiles` was renewed and is in use.
async fn assert_renewed_without_disruption(
    plane: &LocalPlane,
    profiles: &[&str],
    namespace: &str,
    length: Duration,
) {
    create_namespace(&client(&plane.kubeconfig()).await, namespace).await;
    let before = plane.instances().await.unwrap();
    let expiries_before = expiries(plane, profiles).await;

    let called = UpstreamCalls::start(plane, namespace, profiles).await;
    let writer = Writer::reconnecting(&plane.kubeconfig(), 10, namespace, Duration::from_millis(100));
    tokio::time::sleep(length).await;
    let report = writer.stop_and_check().await;
    called.stop_and_check(plane).await;
    println!(
        "renewal of {profiles:?} for {length:?}: {} writes, longest gap {:?}, failed: {:?}",
        report.acknowledged.len(),
        report.longest_gap,
        report.failed
    );
    // When etcd's certificates are renewed, the renewal may have caused an election: no excuses.
    let elections =
        if profiles.iter().any(|it| it.contains("etcd")) { BTreeMap::new() } else { plane.elections() };
    let (with_a_leader, failed): (Vec<_>, Vec<_>) =
        report.failures.iter().partition(|failure| caused_by_election(failure, &elections));
    if !with_a_leader.is_empty() {
        println!("failed because etcd elected another leader at that moment: {with_a_leader:#?}");
    }
    assert!(failed.is_empty(), "{failed:#?}; leaders of etcd were elected at {elections:?}");

    let expiries_after = expiries(plane, profiles).await;
    for (instance, certificates) in &expiries_before {
        for (profile, expiry) in certificates {
            assert_ne!(&expiries_after[instance][profile], expiry, "{profile} of {instance} was not renewed");
        }
    }
    for now in plane.until_ready_without_restarts(&before, READY_TIMEOUT).await {
        for listener in Listener::all_of(&now, &plane.state_directory()) {
            listener.assert_serves_current_certificate().await;
        }
    }
    // The supervisors' client certificates were renewed too, so their probes must still succeed.
    let serves_all = |it: &Instance| {
        it.ready
            && ["apiServers", "etcdMembers"].iter().all(|of| {
                it.details
                    .get(*of)
                    .is_none_or(|reported| !reported.contains("not") && !reported.contains("unresponsive"))
            })
    };
    plane.until("all backends are serving", READY_TIMEOUT, |all| all.iter().all(serves_all)).await;
}

/// A one-second stall of the machine causes an etcd election, which fails in-flight writes
/// regardless of any renewal. The API server passes on etcd's messages (`etcdserver/errors`).
fn caused_by_election(failure: &FailedWrite, elections: &BTreeMap<u64, SystemTime>) -> bool {
    let words = ["etcdserver: leader changed", "etcdserver: request timed out"];
    words.iter().any(|words| failure.message.contains(words))
        && elections.values().any(|at| failure.in_flight.contains(at))
}

/// Restarts each etcd member in turn, so that all connections to etcd use renewed certificates.
async fn restart_etcd_members(plane: &LocalPlane) {
    for before in plane.instances().await.unwrap().iter().filter(|instance| instance.component == "etcd") {
        kill(Pid::from_raw(before.pid.unwrap().cast_signed()), Signal::SIGTERM).unwrap();
        let restarted = |instances: &[Instance]| {
            instances.iter().all(|now| now.ready && (now.name != before.name || now.pid != before.pid))
        };
        plane
            .until(&format!("{} is back and all are ready", before.name), Duration::from_secs(30), restarted)
            .await;
    }
}

/// Expiry times of the certificates of `profiles`, by instance and profile.
async fn expiries(plane: &LocalPlane, profiles: &[&str]) -> BTreeMap<String, BTreeMap<String, String>> {
    let (_code, output, error) = plane.command(&["status", "-o", "json"]).await;
    let rows: Vec<serde_json::Value> =
        test_harness::status_rows(&output).unwrap_or_else(|_| panic!("{output}{error}"));
    let mut found: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for row in rows {
        for certificate in row["certificates"].as_array().into_iter().flatten() {
            let profile = certificate["profile"].as_str().unwrap();
            if profiles.contains(&profile) {
                found
                    .entry(row["name"].as_str().unwrap().to_owned())
                    .or_default()
                    .insert(profile.to_owned(), certificate["notAfter"].as_str().unwrap().to_owned());
            }
        }
    }
    let seen: std::collections::BTreeSet<_> =
        found.values().flat_map(BTreeMap::keys).map(String::as_str).collect();
    assert_eq!(seen.len(), profiles.len(), "every profile is in use: {seen:?} of {profiles:?}");
    found
}

fn profiles(lifetimes: &[&'static str]) -> Vec<&'static str> {
    lifetimes.iter().map(|argument| argument.rsplit(['.', '=']).nth(1).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_second_certificates_are_renewed_without_disruption() {
    // One round is one certificate lifetime.
    let lifetimes = |count: usize| Duration::from_secs(20 * count as u64);
    let plane = LocalPlane::ready_with_cloud(SHORT).await;
    assert_renewed_without_disruption(&plane, &profiles(SHORT), "first", lifetimes(rounds(2, 6))).await;
    restart_etcd_members(&plane).await;
    assert_renewed_without_disruption(&plane, &profiles(SHORT), "second", lifetimes(rounds(2, 3))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 13 minutes"]
async fn client_go_reloads_twelve_minute_certificates() {
    // Run past the expiry of the first certificates, so that a client that kept one fails.
    let plane = LocalPlane::ready_with_cloud(CLIENT_GO).await;
    assert_renewed_without_disruption(&plane, &profiles(CLIENT_GO), "writes", Duration::from_secs(13 * 60))
        .await;
}
