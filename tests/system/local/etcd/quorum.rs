//! API servers keep running when etcd members freeze, and only lose readiness without a quorum.

use std::time::Duration;

use nix::sys::signal::Signal;
use test_harness::{
    Frozen, Instance, LocalPlane, RowState, SMALLEST, Writer, client, create_namespace, eventually,
    processes_of, send_signal,
};
use tokio::time::Instant;

use crate::local::log_of;

/// The kernel keeps acknowledging TCP segments for a frozen member, so only a probe detects it. Its
/// supervisor kills it after 10 s, and the API servers must fail over before that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_servers_fail_over_from_a_frozen_member_within_seconds() {
    let plane = LocalPlane::ready(&[]).await;
    let before = plane.instances().await.unwrap();
    let follower = before
        .iter()
        .find(|instance| instance.component == "etcd" && instance.leader == Some(false))
        .expect("a follower");

    // Two connections, so that the proxy sends one to each API server.
    let mut writers = Vec::new();
    for namespace in ["first", "second"] {
        let client = client(&plane.kubeconfig()).await;
        create_namespace(&client, namespace).await;
        writers.push(Writer::start(client, namespace, Duration::from_millis(20)));
    }

    send_signal(follower.pid.unwrap(), Signal::SIGSTOP);
    plane
        .until("the frozen member is replaced", Duration::from_secs(60), |instances| {
            let now = |instance: &&Instance| instance.name == follower.name;
            instances.iter().find(now).is_some_and(|now| now.ready && now.pid != follower.pid)
        })
        .await;

    for writer in writers {
        let report = writer.stop_and_check().await;
        println!("frozen member: longest gap {:?}, failed: {:?}", report.longest_gap, report.failed);
        assert!(report.longest_gap < Duration::from_secs(7), "{:?}", report.longest_gap);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_servers_outlive_a_frozen_majority() {
    net::tls::install_provider();
    let plane = LocalPlane::ready(&[]).await;
    let before = plane.instances().await.unwrap();
    let etcds: Vec<u32> = before
        .iter()
        .filter(|instance| instance.component == "etcd")
        .map(|instance| instance.pid.unwrap())
        .collect();
    let servers: Vec<_> = before.iter().filter(|instance| instance.component == "kube-apiserver").collect();
    for pid in &etcds[..2] {
        send_signal(*pid, Signal::SIGSTOP);
    }

    let probe = async |endpoint: &str, path: &str| {
        let answer = reqwest::get(format!("{endpoint}{path}")).await.map_err(|error| error.to_string())?;
        Ok::<_, String>((answer.status().as_u16(), answer.text().await.unwrap_or_default()))
    };
    for server in &servers {
        eventually("readiness is 503 and names etcd", Duration::from_secs(30), async || {
            let alive = probe(&server.endpoint, "/livez").await?;
            assert_eq!(alive.0, 200, "liveness must not depend on etcd: {alive:?}");
            match probe(&server.endpoint, "/readyz").await? {
                (503, text) if text.contains("etcd") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }
    // Long enough for a default liveness probe (3 failures, 10 s apart) to restart an API server.
    let until = Instant::now() + Duration::from_secs(32);
    while Instant::now() < until {
        for server in &servers {
            assert_eq!(probe(&server.endpoint, "/livez").await.unwrap().0, 200);
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }

    for pid in &etcds[..2] {
        send_signal(*pid, Signal::SIGCONT);
    }
    eventually(
        "everything is ready again, and the API servers stay live meanwhile",
        Duration::from_secs(60),
        async || {
            for server in &servers {
                assert_eq!(probe(&server.endpoint, "/livez").await.unwrap().0, 200);
            }
            let (code, table, _) = plane.command(&["status"]).await;
            if code == 0 { Ok(()) } else { Err(table) }
        },
    )
    .await;
    for server in servers {
        let now = plane.instance(&server.name).await;
        assert_eq!((now.pid, now.restarts), (server.pid, server.restarts), "{} was restarted", server.name);
    }
    no_child_is_started_without_a_quorum(&plane).await;
}

/// An API server whose child exits waits for a quorum, although one member still accepts
/// connections.
async fn no_child_is_started_without_a_quorum(plane: &LocalPlane) {
    let server = plane.instance("kube-apiserver-0").await;
    let frozen = [plane.instance("etcd-0").await, plane.instance("etcd-1").await].map(|it| Frozen::of(&it));
    send_signal(server.pid.unwrap(), Signal::SIGKILL);
    let waits = |now: &Instance| {
        now.name == server.name
            && now.state == RowState::Waiting
            && now.reason.starts_with("waiting for a linearizable read from etcd at ")
            && now.last_observation.is_some()
    };
    let what = "the API server waits for a linearizable read";
    plane.until(what, Duration::from_secs(30), |now| now.iter().any(waits)).await;
    // Much longer than a normal restart delay.
    let until = Instant::now() + Duration::from_secs(5);
    while Instant::now() < until {
        let now = plane.instance(&server.name).await;
        assert_eq!(now.pid, None, "{now:?}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    drop(frozen);
    plane.until_ready(Duration::from_secs(60)).await;
    let now = plane.instance(&server.name).await;
    assert_eq!(now.restarts, server.restarts + 1, "{now:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_single_member_is_restarted() {
    let plane = LocalPlane::ready(&SMALLEST).await;
    let etcd = plane.instance("etcd-0").await;
    let _frozen = Frozen::of(&etcd);
    let is_back = |now: &Instance| now.name == etcd.name && now.ready && now.pid != etcd.pid;
    let restarted = plane.until("a new etcd serves", Duration::from_secs(180), |all| all.iter().any(is_back));
    test_harness::with_slow_polling(restarted).await;
}

/// kube-apiserver's graceful shutdown waits for etcd, so it hangs when etcd is gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_api_server_that_cannot_shut_down_without_etcd_is_killed() {
    let plane = LocalPlane::ready(&SMALLEST).await;
    let (etcd, server) = (plane.instance("etcd-0").await, plane.instance("kube-apiserver-0").await);
    // Otherwise the supervisor would restart the frozen etcd.
    let frozen_supervisor = Frozen::supervisor_of(&etcd);
    let frozen = Frozen::of(&etcd);
    let asked = Instant::now();
    let (supervisor, child) = (server.supervisor_pid.unwrap(), server.pid.unwrap());
    send_signal(supervisor, Signal::SIGTERM);
    eventually("the API server and its supervisor exit", Duration::from_secs(20), async || {
        let left = processes_of(&plane.state_directory());
        let left: Vec<_> =
            left.into_iter().filter(|(pid, _)| [supervisor, child].contains(&pid.cast_unsigned())).collect();
        if left.is_empty() { Ok(()) } else { Err(left) }
    })
    .await;
    println!("an API server without etcd exited {:?} after SIGTERM", asked.elapsed());
    let log = log_of(&plane, "kube-apiserver-0");
    let reason = "SIGKILL sent: further waiting is futile: etcd has had no quorum for 10s";
    assert!(log.contains(reason), "{log}");
    drop(frozen);
    drop(frozen_supervisor);
    plane.until_ready(Duration::from_secs(60)).await;
}
