//! A passing stall of all API servers costs a controller no more than it would without a supervisor.

use std::collections::BTreeSet;
use std::time::Duration;

use test_harness::{Frozen, Instance, LocalPlane};

use crate::local::health::false_alarms::until_responsive;

/// Longer than a leader's renew deadline, and shorter than client-go's 45 s for a dead connection.
const STALL: Duration = Duration::from_secs(15);
const TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_of_all_api_servers_breaks_no_watch_of_a_standby() {
    // By default, a standby watches nothing.
    let file = tempfile::NamedTempFile::new().unwrap();
    let configuration = "{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration, \
                         delayCacheUntilActive: false}";
    std::fs::write(&file, configuration).unwrap();
    let flag = format!("--set=scheduler.extraArgs={{--config={}}}", file.path().display());
    let arguments =
        ["--etcd=1", "--set=controllerManager.replicas=1", "--set=apiServer.goawayChance=0", &flag];
    let plane = LocalPlane::ready(&arguments).await;
    let scheduler = |all: &[Instance], leads| {
        all.iter().find(|it| it.component == "kube-scheduler" && it.leader == Some(leads)).cloned()
    };
    let has_both = |all: &[Instance]| scheduler(all, true).and(scheduler(all, false)).is_some();
    plane.until("one scheduler leads", TIMEOUT, has_both).await;
    until_responsive(&plane).await;
    let all = plane.instances().await.unwrap();
    let standby = scheduler(&all, false).unwrap();
    let before = outgoing_connections(&standby).await;
    assert!(!before.is_empty(), "a standby scheduler watches the API");

    let frozen: Vec<_> = all.iter().filter(|it| it.component == "kube-apiserver").map(Frozen::of).collect();
    tokio::time::sleep(STALL).await;
    drop(frozen);
    until_responsive(&plane).await;
    plane.until_ready(TIMEOUT).await;

    // client-go logs only some of the ways in which a watch loses its connection.
    let after = outgoing_connections(&standby).await;
    assert!(before.is_subset(&after), "connections before the stall: {before:?}, and after it: {after:?}");
    let log = plane.command(&["logs", &standby.name]).await.1;
    assert!(!log.is_empty() && !log.contains("watch ended with error"), "{log}");
}

/// Returns the local addresses of the connections that the child has opened.
async fn outgoing_connections(instance: &Instance) -> BTreeSet<String> {
    let filter = format!("sport != :{}", instance.child_flag("secure-port").unwrap());
    let listing =
        tokio::process::Command::new("ss").args(["-Htnp", "state", "established", &filter]).output();
    let listing = String::from_utf8(listing.await.unwrap().stdout).unwrap();
    let owner = format!("pid={},", instance.pid.unwrap());
    let own = listing.lines().filter(|line| line.contains(&owner));
    own.map(|line| line.split_whitespace().nth(2).unwrap().to_owned()).collect()
}
