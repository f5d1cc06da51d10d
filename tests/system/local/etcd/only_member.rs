//! What clients notice while etcd's only member is away.

use std::time::Duration;

use base_status::Reason;
use nix::sys::signal::Signal;
use test_harness::{
    Frozen, Health, Instance, Load, LocalPlane, SMALLEST, Verdict, assert_no_failures, eventually,
    send_signal,
};
use tokio::time::{Instant, sleep_until};

const TIMEOUT: Duration = Duration::from_secs(60);
/// A slow replacement of its Pod.
const ABSENCE: Duration = Duration::from_secs(25);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_wait_and_the_status_says_for_what() {
    let plane = LocalPlane::ready(&SMALLEST).await;
    let (member, server) = (plane.instance("etcd-0").await, plane.instance("kube-apiserver-0").await);
    let load = Load::patient(&plane).await;

    // etcd stops gracefully, and its frozen supervisor starts no other.
    let began = Instant::now();
    let supervisor = Frozen::supervisor_of(&member);
    send_signal(member.pid.unwrap(), Signal::SIGTERM);

    let waits = |it: &Instance| it.name == server.name && !it.ready && it.signals.awaits_etcd;
    plane.until("the API server reports its wait", TIMEOUT, |all| all.iter().any(waits)).await;
    let is_outage =
        |it: &Verdict| it.health == Health::Unavailable && it.find(Reason::EtcdUnavailable, "").is_some();
    plane.until_verdict("etcd is reported", TIMEOUT, is_outage).await;

    // The pause is the rest of the injected fault.
    sleep_until(began + ABSENCE).await;
    let readiness = reqwest::get(format!("{}/readyz", server.endpoint)).await.unwrap();
    drop(supervisor);
    assert!(readiness.status().is_success(), "the API server has left its Service");

    eventually("the status is ready again", TIMEOUT, async || match plane.status_text().await {
        (0, _) => Ok(()),
        other => Err(other),
    })
    .await;
    assert_no_failures(&load.finish("the only member was away").await);
    assert_eq!(plane.instance(&server.name).await.pid, server.pid);
}
