//! An API server that receives only small packets from etcd passes `/readyz`, but cannot serve.

use std::net::SocketAddr;
use std::time::Duration;

use base_names::Serving;
use base_status::Reason;
use test_harness::{Instance, LocalPlane, NetworkFault, in_own_namespaces};

use crate::local::health::false_alarms::{TWO_API_SERVERS, until_responsive};

const SOON: Duration = Duration::from_secs(60);

fn break_path(plane: &LocalPlane, server: &Instance) -> NetworkFault {
    let members = server.details["etcdMembers"].split("; ");
    let ports: Vec<u16> =
        members.map(|it| it.split(' ').next().unwrap().parse::<SocketAddr>().unwrap().port()).collect();
    let processes = [server.supervisor_pid.unwrap(), server.pid.unwrap()];
    NetworkFault::drop_large_packets(&processes, &ports, &plane.state_directory().with_extension("mtu"))
}

#[test]
fn an_api_server_that_cannot_read_objects_leaves_only_for_one_that_can() {
    in_own_namespaces(async || {
        let plane = LocalPlane::ready(&TWO_API_SERVERS).await;
        until_responsive(&plane).await;
        let (first, second) =
            (plane.instance("kube-apiserver-0").await, plane.instance("kube-apiserver-1").await);
        let (first_fault, second_fault) = (break_path(&plane, &first), break_path(&plane, &second));
        for name in [&first.name, &second.name] {
            let reason = Reason::APIServerStorageFailing;
            plane
                .until_verdict("the status names the server", SOON, |it| it.is_degraded_by(reason, name))
                .await;
        }
        let both_stay = |all: &[Instance]| {
            all.iter().filter(|it| it.ready && it.signals.serving == Some(Serving::No)).count() == 2
        };
        plane.until("both API servers are ready", SOON, both_stay).await;

        drop(second_fault);
        let has_left = |it: &Instance| it.name == first.name && !it.ready;
        let all = plane.until("the first API server is unready", SOON, |all| all.iter().any(has_left)).await;
        assert!(
            all.iter().any(|it| it.pid == second.pid && it.ready && it.signals.serving != Some(Serving::No)),
            "{all:#?}"
        );
        let avoids = |it: &Instance| {
            it.details.get("apiServers").is_some_and(|line| line.matches("is serving").count() == 1)
        };
        plane.until("a controller avoids it", SOON, |all| all.iter().any(avoids)).await;
        let has_exited = |all: &[Instance]| all.iter().all(|it| it.pid != first.pid);
        plane.until("its exit closes the stale watches", SOON, has_exited).await;

        drop(first_fault);
        plane.until_ready(2 * SOON).await;
        assert_eq!(plane.instance(&second.name).await.pid, second.pid);
    });
}
