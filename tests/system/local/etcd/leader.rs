//! What clients notice when the etcd leader stops, freezes or loses an election.

use std::time::Duration;

use base_status::StatusDocument;
use futures_util::future::{join_all, select_all};
use net::tls::TlsFiles;
use nix::sys::signal::Signal;
use test_harness::{Frozen, Instance, LocalPlane, eventually, rounds, send_signal};
use test_load::{Disruption, Settings};
use tokio::time::Instant;

use crate::local::etcd::harness::{self, Cluster};
use crate::local::log_of;

const TIMEOUT: Duration = Duration::from_secs(60);
const API_SERVERS: [&str; 2] = ["kube-apiserver-0", "kube-apiserver-1"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_leader_transfers_leadership_and_no_request_fails() {
    // The median below needs several samples.
    let rounds = rounds(5, 6);
    let plane = LocalPlane::ready(&[]).await;
    let run = Disruption::start(Settings::light(plane.kubeconfig())).await.expect("the load starts");

    let mut moves = Vec::new();
    for number in 1..=rounds {
        let all = plane.until("everything is ready and etcd has a leader", TIMEOUT, |all| {
            all.iter().all(|instance| instance.ready) && all.iter().any(leads)
        });
        let leader = all.await.into_iter().find(leads).unwrap();
        until_requests_succeed(&run).await;

        run.mark(&format!("leader {number}, {}, is stopped", leader.name));
        let supervisor = leader.supervisor_pid.expect("the process is running");
        let began = Instant::now();
        send_signal(supervisor, Signal::SIGTERM);
        let another = |instance: &Instance| leads(instance) && instance.name != leader.name;
        plane.until("another member leads", TIMEOUT, |all| all.iter().any(another)).await;
        moves.push(began.elapsed());
    }

    plane.until_ready(TIMEOUT).await;
    let report = run.stop().await.expect("the checks succeed");
    println!("{}", report.text());
    moves.sort_unstable();
    println!("from SIGTERM until another member reports that it leads: {moves:.1?}");

    assert_eq!(report.problems(), [""; 0]);
    assert_eq!((report.failed_reads(), report.failed_writes()), (0, 0), "{report:#?}");
    // If client connections stay open, etcd waits at least 3 s for them to close.
    assert!(moves[moves.len() / 2] < Duration::from_millis(2500), "{moves:?}");
    assert!(report.longest_write_gap.without_stalls < 3.0, "{:?}", report.longest_write_gap);
}

/// On its own, etcd would transfer leadership only after it has closed the watch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_leader_hands_over_while_a_watch_is_open() {
    let plane = LocalPlane::ready(&[]).await;
    let (leader, followers) = leader_and_followers(&plane).await;
    let mut client = connect(&plane, &leader).await;
    let former = client.status().await.unwrap().leader();
    let mut watch = client.watch("marker", None).await.unwrap();
    let mut follower = connect(&plane, &followers[0]).await;
    let run = Disruption::start(Settings::light(plane.kubeconfig())).await.unwrap();
    until_requests_succeed(&run).await;
    let elections = plane.elections().len();

    send_signal(leader.supervisor_pid.unwrap(), Signal::SIGTERM);
    eventually("another member leads", TIMEOUT, async || {
        let leader = follower.status().await.unwrap().leader();
        if [0, former].contains(&leader) { Err(leader) } else { Ok(()) }
    })
    .await;

    follower.put("marker", "written after the handover", None).await.unwrap();
    while watch.message().await.ok().flatten().expect("the watch is still open").events().is_empty() {}
    plane
        .until("the stopping member reports that it follows", TIMEOUT, |all| {
            all.iter().any(|it| it.pid == leader.pid && it.leader == Some(false))
        })
        .await;
    drop(watch);

    until_requests_succeed(&run).await;
    plane.until_ready(TIMEOUT).await;
    let report = run.stop().await.unwrap();
    println!("{}", report.text());
    assert_eq!(report.problems(), [""; 0]);
    assert_eq!((report.failed_reads(), report.failed_writes()), (0, 0));
    assert_eq!(plane.elections().len(), elections + 1);
}

/// etcd ends each open read when it learns of a new leader. A failed probe would make its member unready.
#[tokio::test(flavor = "multi_thread")]
async fn a_handover_fails_no_probe() {
    const HANDOVERS: usize = 20;
    let cluster = Cluster::healthy(3, &[]).await;
    let members = join_all((0..3).map(|member| cluster.probe_client(member))).await;

    let probe_until_failure = async |member: usize| loop {
        if let Err(error) = members[member].read_linearizable(TIMEOUT).await {
            return error;
        }
    };
    let hand_over = async {
        for _ in 0..HANDOVERS {
            let leader = eventually("a member leads", TIMEOUT, async || {
                let leads = join_all(members.iter().map(|it| it.confirm_leadership(TIMEOUT))).await;
                leads.iter().position(|leads| *leads).ok_or(())
            })
            .await;
            let next = members[(leader + 1) % 3].status(TIMEOUT).await.unwrap().member;
            members[leader].transfer_leadership(next).await.unwrap();
        }
    };

    let probes = select_all((0..3).map(|member| Box::pin(probe_until_failure(member))));
    tokio::select! {
        () = hand_over => {}
        (error, ..) = probes => panic!("{error}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_transfers_leadership_itself_if_it_denies_the_handover() {
    let mut cluster = Cluster::healthy(3, &[]).await;
    cluster.until("a member leads", TIMEOUT, |all| all.iter().any(harness::leads)).await;
    let leader = cluster.statuses().await.iter().position(harness::leads).unwrap();

    // The supervisors have no user.
    let mut client = cluster.client_of(leader).await;
    client.role_add("root").await.unwrap();
    client.user_add("root", "only-for-tests", None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();

    cluster.supervisor(leader).signal(Signal::SIGTERM);
    cluster.until_stopped(leader, TIMEOUT).await;

    let log = std::fs::read_to_string(cluster.directory().join(format!("etcd-{leader}/log"))).unwrap();
    let (_, after_denial) = log.split_once("leaving the transfer of leadership to etcd").expect(&log);
    assert!(after_denial.contains("leadership transfer finished"), "{log}");
}

/// The supervisor does not know of this stop, so etcd transfers leadership after its last watch has closed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_takes_the_writes_while_a_watch_delays_etcds_own_transfer() {
    let plane = LocalPlane::ready(&[]).await;
    let (leader, followers) = leader_and_followers(&plane).await;
    let watch = connect(&plane, &leader).await.watch("unused", None).await.unwrap();
    let mut follower = connect(&plane, &followers[0]).await;
    let run = Disruption::start(Settings::light(plane.kubeconfig())).await.unwrap();
    let url = leader.child_flag("advertise-client-urls").unwrap();
    send_signal(leader.pid.unwrap(), Signal::SIGTERM);
    eventually("the leader refuses connections", TIMEOUT, async || {
        std::net::TcpStream::connect(url.trim_start_matches("https://")).err().ok_or("it accepts them")
    })
    .await;

    let before = follower.status().await.unwrap();
    until_requests_succeed(&run).await;
    let after = follower.status().await.unwrap();
    assert_eq!(after.leader(), before.leader(), "the requests have waited for the transfer");

    // As in plain Kubernetes, the transfer would drop a write that a follower forwards at that moment.
    let report = run.stop().await.unwrap();
    drop(watch);
    let another = |instance: &Instance| leads(instance) && instance.name != leader.name;
    plane.until("another member leads", TIMEOUT, |all| all.iter().any(another)).await;
    plane.until_ready(TIMEOUT).await;
    assert_eq!(report.problems(), [""; 0]);
    assert_eq!((report.failed_reads(), report.failed_writes()), (0, 0), "{}", report.text());
}

/// The leader thaws soon after the proxies have found its successor, and before their timeout has passed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_servers_leave_a_frozen_leader_once_another_member_leads() {
    net::tls::install_provider();
    let plane = LocalPlane::ready(&[]).await;
    let (leader, _) = leader_and_followers(&plane).await;
    let url = leader.child_flag("advertise-client-urls").unwrap();
    let still_leads = format!("{} is the leader", url.trim_start_matches("https://"));
    let mut endpoints = Vec::new();
    for server in API_SERVERS {
        endpoints.push(plane.instance(server).await.endpoint);
    }

    let frozen = Frozen::of(&leader);
    for endpoint in endpoints {
        eventually("the proxy has found the next leader", TIMEOUT, async || {
            let status = reqwest::get(format!("{endpoint}/statusz")).await.unwrap();
            let members = status.json::<StatusDocument>().await.unwrap().details["etcdMembers"].clone();
            let has_found = members.contains("is the leader") && !members.contains(&still_leads);
            if has_found { Ok(()) } else { Err(members) }
        })
        .await;
    }
    // The pause is the rest of the injected fault.
    tokio::time::sleep(Duration::from_millis(400)).await;
    drop(frozen);

    assert_eq!(closures(&plane), [1, 1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn elections_close_no_connection() {
    let plane = LocalPlane::ready(&[]).await;
    let (leader, followers) = leader_and_followers(&plane).await;
    let run = Disruption::start(Settings::light(plane.kubeconfig())).await.unwrap();
    let mut client = connect(&plane, &leader).await;

    // The leader steps down without its followers, and its probes stay open until the next election.
    let frozen: Vec<_> = followers.iter().map(Frozen::of).collect();
    eventually("the leader has stepped down", TIMEOUT, async || {
        match client.status().await.unwrap().leader() {
            0 => Ok(()),
            leader => Err(leader),
        }
    })
    .await;
    drop(frozen);
    until_requests_succeed(&run).await;

    for member in [&leader, &followers[0]] {
        make_leader(&plane, member).await;
        until_requests_succeed(&run).await;
    }

    assert_eq!(closures(&plane), [0, 0]);
    assert_eq!(run.stop().await.unwrap().problems(), [""; 0]);
}

pub(super) async fn leader_and_followers(plane: &LocalPlane) -> (Instance, Vec<Instance>) {
    let all = plane.until("etcd has a leader", TIMEOUT, |all| all.iter().any(leads)).await;
    let (mut leaders, followers): (Vec<_>, Vec<_>) =
        all.into_iter().filter(|it| it.component == "etcd").partition(leads);
    (leaders.remove(0), followers)
}

pub(super) async fn make_leader(plane: &LocalPlane, member: &Instance) {
    let id = connect(plane, member).await.status().await.unwrap().header().unwrap().member_id();
    eventually("the leader has handed over", TIMEOUT, async || {
        let (leader, _) = leader_and_followers(plane).await;
        connect(plane, &leader).await.move_leader(id).await
    })
    .await;
}

async fn until_requests_succeed(run: &Disruption) {
    let (before, _) = run.request_counts();
    eventually("the load goes on", TIMEOUT, async || match run.request_counts() {
        (succeeded, _) if succeeded > before + 40 => Ok(()),
        so_far => Err(so_far),
    })
    .await;
}

/// Returns how often the proxy of each API server has closed the connections to a member.
fn closures(plane: &LocalPlane) -> [usize; 2] {
    API_SERVERS.map(|server| log_of(plane, server).matches("closing the connections to etcd member").count())
}

pub(crate) async fn connect(plane: &LocalPlane, member: &Instance) -> etcd_client::Client {
    let runtime = plane.state_directory().join("instances").join(&member.name).join("runtime");
    let files = TlsFiles {
        authority: runtime.join("trust/etcd.crt"),
        certificate: runtime.join("certificates/etcd-member-client/tls.crt"),
        key: runtime.join("certificates/etcd-member-client/tls.key"),
    };
    let url = member.child_flag("advertise-client-urls").unwrap();
    etcd_api::etcd_client_without_timeout(&[url], &files).await.unwrap()
}

fn leads(instance: &Instance) -> bool {
    instance.component == "etcd" && instance.leader == Some(true)
}
