//! The clock of one running supervisor and its child jumps, as a node's clock can.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use kube::api::Api;
use test_harness::{
    Instance, LocalPlane, ProcessClock, RowState, client, create_namespace, eventually, open_process,
};
use time::OffsetDateTime;

const API_SERVER: &str = "kube-apiserver-0";
/// In seconds. Certificates are valid for 72 hours.
const BEYOND_CERTIFICATE_LIFETIME: i32 = 96 * 3_600;
/// A lease expires 15 s after its last renewal, and is renewed at least every 2 s.
const BEFORE_LEASE_EXPIRY: Duration = Duration::from_secs(12);
const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_whose_clock_jumps_reports_it_and_steps_aside() {
    let plane = LocalPlane::ready(&["--etcd=1", "--api-servers=1", "--set=scheduler.replicas=1"]).await;
    an_api_server_uses_the_shifted_clock(&plane).await;
    for (seconds, words) in
        [(BEYOND_CERTIFICATE_LIFETIME, "has expired"), (-BEYOND_CERTIFICATE_LIFETIME, "is not valid yet")]
    {
        a_leader_steps_aside(&plane, seconds).await;
        plane.until_ready(TIMEOUT).await;
        an_api_server_is_not_ready(&plane, seconds, words).await;
    }
}

/// Shifts the clocks of a supervisor and its child, which would share a node.
async fn shift_clocks(instance: &Instance, seconds: i32) -> Vec<ProcessClock> {
    let mut clocks = Vec::new();
    for pid in [instance.pid, instance.supervisor_pid] {
        let process = open_process(pid.unwrap()).unwrap();
        let jump = async || ProcessClock::jump(&process, seconds).await;
        clocks.push(eventually("its clock is set", TIMEOUT, jump).await);
    }
    clocks
}

async fn a_leader_steps_aside(plane: &LocalPlane, seconds: i32) {
    let leader_but = async |name: &str| {
        let leads = |it: &Instance| it.component == "kube-controller-manager" && it.leader == Some(true);
        let mut instances = plane.instances().await?.into_iter();
        instances.find(|it| leads(it) && it.name != name).ok_or_else(|| "none".to_owned())
    };
    let leader = eventually("a controller-manager leads", TIMEOUT, async || leader_but("").await).await;
    // A controller manager that is still initializing exits by itself when it cannot connect.
    let (client, namespace) = (client(&plane.kubeconfig()).await, format!("before{seconds}"));
    create_namespace(&client, &namespace).await;
    let accounts: Api<ServiceAccount> = Api::namespaced(client, &namespace);
    eventually("the controllers work", TIMEOUT, async || accounts.get("default").await).await;
    let _wrong = shift_clocks(&leader, seconds).await;
    eventually("the standby leads", BEFORE_LEASE_EXPIRY, async || leader_but(&leader.name).await).await;
    let waits =
        |it: &Instance| it.name == leader.name && it.state == RowState::Waiting && saw(it, "certificate");
    plane.until("the old leader waits and reports why", TIMEOUT, |all| all.iter().any(waits)).await;
}

async fn an_api_server_is_not_ready(plane: &LocalPlane, seconds: i32, words: &str) {
    let before = plane.instance(API_SERVER).await;
    let wrong = shift_clocks(&before, seconds).await;
    let is_out = |it: &Instance| it.name == API_SERVER && !it.ready && saw(it, words);
    plane.until("the API server is not ready and reports why", TIMEOUT, |all| all.iter().any(is_out)).await;
    drop(wrong);
    plane.until_ready(TIMEOUT).await;
    assert_eq!(plane.instance(API_SERVER).await.pid, before.pid, "the API server was not restarted");
}

fn saw(instance: &Instance, words: &str) -> bool {
    instance.last_observation.as_ref().is_some_and(|seen| seen.contains(words))
}

async fn an_api_server_uses_the_shifted_clock(plane: &LocalPlane) {
    let client = client(&plane.kubeconfig()).await;
    let is_off_by = async |seconds: i32, name: &str| {
        let now = || OffsetDateTime::now_utc().unix_timestamp() + i64::from(seconds);
        let before = now();
        create_namespace(&client, name).await;
        let made = Api::<Namespace>::all(client.clone()).get(name).await.unwrap();
        let made = made.metadata.creation_timestamp.unwrap().0.as_second();
        assert!((before..=now()).contains(&made), "{name} was created at {made}, not {before}");
    };
    let api_server = plane.instance(API_SERVER).await;
    for (seconds, name) in [(3_600, "ahead"), (-240, "behind")] {
        let _wrong = shift_clocks(&api_server, seconds).await;
        is_off_by(seconds, name).await;
    }
    is_off_by(0, "right").await;
}
