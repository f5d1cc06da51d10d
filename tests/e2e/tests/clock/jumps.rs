//! A clock that jumps for one supervisor and its child while they run, as that of a node does.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use kube::api::Api;
use test_harness::{
    ControlPlane, Instance, ProcessClock, client, create_namespace, eventually, open_process,
};
use time::OffsetDateTime;

const API_SERVER: &str = "kube-apiserver-0";
/// In seconds; leaves live for 72 hours.
const BEYOND_LEAVES: i32 = 96 * 3_600;
/// It does 15 s after its last renewal, and is renewed every 2 s at least.
const BEFORE_A_LEASE_ENDS: Duration = Duration::from_secs(12);
const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_cannot_work_by_a_clock_that_jumped_says_so_and_makes_way() {
    let plane = ControlPlane::ready(&["--etcd=1", "--api-servers=1", "--schedulers=1"]).await;
    an_api_server_goes_by_a_clock_that_jumps(&plane).await;
    for (seconds, words) in [(BEYOND_LEAVES, "has expired"), (-BEYOND_LEAVES, "is not valid yet")] {
        a_leader_makes_way(&plane, seconds).await;
        plane.until_ready(LIMIT).await;
        an_api_server_is_not_ready(&plane, seconds, words).await;
    }
}

/// Of a supervisor and its child, as those of one node have it.
async fn wrong_clocks(instance: &Instance, seconds: i32) -> Vec<ProcessClock> {
    let mut clocks = Vec::new();
    for pid in [instance.pid, instance.supervisor_pid] {
        let process = open_process(pid.unwrap()).unwrap();
        let jump = async || ProcessClock::jump(&process, seconds).await;
        clocks.push(eventually("its clock is set", LIMIT, jump).await);
    }
    clocks
}

async fn a_leader_makes_way(plane: &ControlPlane, seconds: i32) {
    let leader_but = async |name: &str| {
        let leads = |it: &Instance| it.component == "kube-controller-manager" && it.leader == Some(true);
        let mut instances = plane.status().await?.into_iter();
        instances.find(|it| leads(it) && it.name != name).ok_or_else(|| "none".to_owned())
    };
    let leader = eventually("a controller-manager leads", LIMIT, async || leader_but("").await).await;
    // One that still makes its controllers ends by itself when it gets no connection.
    let (client, namespace) = (client(&plane.kubeconfig()).await, format!("before{seconds}"));
    create_namespace(&client, &namespace).await;
    let accounts: Api<ServiceAccount> = Api::namespaced(client, &namespace);
    eventually("it works", LIMIT, async || accounts.get("default").await).await;
    let _wrong = wrong_clocks(&leader, seconds).await;
    eventually("its twin leads", BEFORE_A_LEASE_ENDS, async || leader_but(&leader.name).await).await;
    let waits = |it: &Instance| it.name == leader.name && it.state == "Waiting" && saw(it, "certificate");
    plane.until("it waits, and says why", LIMIT, |all| all.iter().any(waits)).await;
}

async fn an_api_server_is_not_ready(plane: &ControlPlane, seconds: i32, words: &str) {
    let before = plane.instance(API_SERVER).await;
    let wrong = wrong_clocks(&before, seconds).await;
    let is_out = |it: &Instance| it.name == API_SERVER && !it.ready && saw(it, words);
    plane.until("it is not ready, and says why", LIMIT, |all| all.iter().any(is_out)).await;
    drop(wrong);
    plane.until_ready(LIMIT).await;
    assert_eq!(plane.instance(API_SERVER).await.pid, before.pid, "nothing was wrong with it");
}

fn saw(instance: &Instance, words: &str) -> bool {
    instance.last_observation.as_ref().is_some_and(|seen| seen.contains(words))
}

async fn an_api_server_goes_by_a_clock_that_jumps(plane: &ControlPlane) {
    let client = client(&plane.kubeconfig()).await;
    let is_off_by = async |seconds: i32, name: &str| {
        let now = || OffsetDateTime::now_utc().unix_timestamp() + i64::from(seconds);
        let before = now();
        create_namespace(&client, name).await;
        let made = Api::<Namespace>::all(client.clone()).get(name).await.unwrap();
        let made = made.metadata.creation_timestamp.unwrap().0.as_second();
        assert!((before..=now()).contains(&made), "{name} was made at {made}, not {before}");
    };
    let api_server = plane.instance(API_SERVER).await;
    for (seconds, name) in [(3_600, "ahead"), (-240, "behind")] {
        let _wrong = wrong_clocks(&api_server, seconds).await;
        is_off_by(seconds, name).await;
    }
    is_off_by(0, "right").await;
}
