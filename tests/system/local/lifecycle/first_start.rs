//! With an empty etcd, one API server starts first. The others do not wait for it indefinitely.

use std::time::Duration;

use test_harness::{Frozen, Instance, LocalPlane};
use tokio::time::Instant;

use crate::local::log_of;

const THREE: [&str; 4] =
    ["--api-servers=3", "--etcd=1", "--set=controllerManager.replicas=1", "--set=scheduler.replicas=1"];
/// Covers the first API server's 30 s head start and a start on a busy machine.
const HUNG_FIRST_TIMEOUT: Duration = Duration::from_secs(90);

fn api_servers(instances: &[Instance]) -> Vec<&Instance> {
    instances.iter().filter(|instance| instance.component == "kube-apiserver").collect()
}

/// The timestamp of the first log line that contains `text`.
fn logged_at(plane: &LocalPlane, instance: &str, text: &str) -> Option<String> {
    let log = log_of(plane, instance);
    let line = log.lines().find(|line| line.contains(text))?;
    Some(line.split_whitespace().next().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_api_server_initializes_an_empty_etcd_and_later_starts_are_parallel() {
    let mut plane = LocalPlane::ready(&THREE).await;
    let names: Vec<String> =
        api_servers(&plane.instances().await.unwrap()).iter().map(|it| it.name.clone()).collect();
    let first: Vec<&String> = names
        .iter()
        .filter(|name| logged_at(&plane, name, "the other API servers wait for this one").is_some())
        .collect();
    let [first] = first[..] else { panic!("{first:?} started first") };
    let written = logged_at(&plane, first, "etcd is initialized").unwrap();
    for name in &names {
        let started = logged_at(&plane, name, "from=Waiting to=Starting").unwrap();
        assert_eq!(started < written, name == first, "{name} started at {started}, initialized at {written}");
    }

    plane.stop().await;
    plane.start();
    plane.until_ready(Duration::from_secs(120)).await;
    for name in &names {
        let log = log_of(&plane, name);
        let again = log.rsplit(" from=Bootstrapping").next().unwrap();
        assert!(!again.contains("first_start"), "a restart must not wait for a first start: {again}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_api_server_that_hangs_is_not_waited_for() {
    let plane = LocalPlane::starting(&THREE);
    let begun = |instances: &[Instance]| api_servers(instances).iter().any(|it| it.pid.is_some());
    let instances = plane.until("an API server has started", Duration::from_secs(60), begun).await;
    let running: Vec<&Instance> = api_servers(&instances).into_iter().filter(|it| it.pid.is_some()).collect();
    let [first] = running[..] else { panic!("more than one API server started: {instances:#?}") };
    let frozen = Frozen::of(first);
    let frozen_at = Instant::now();

    let waits = |it: &Instance| {
        it.last_observation
            .as_ref()
            .is_some_and(|seen| *seen == format!("{} is initializing etcd", first.name))
    };
    plane
        .until("the others wait and name the first API server", Duration::from_secs(20), |instances| {
            api_servers(instances).iter().filter(|it| waits(it)).count() == 2
        })
        .await;
    plane
        .until("the others are ready", HUNG_FIRST_TIMEOUT, |instances| {
            api_servers(instances).iter().filter(|it| it.name != first.name && it.ready).count() == 2
        })
        .await;
    println!("two API servers were ready {:?} after the first had been frozen", frozen_at.elapsed());
    drop(frozen);
    plane.until_ready(Duration::from_secs(120)).await;
}
