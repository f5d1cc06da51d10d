//! Records writes and watches through the API servers' proxies, while etcd's leader fails in every way.
//!
//! The writes have no condition, so a repeated one shows as a second change. Through kube-apiserver, it would
//! only fail its comparison.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_client::{Client, WatchOptions};
use test_harness::{
    Fault, Instance, LocalPlane, Plane as _, Role, Target, eventually, in_own_namespaces, rounds,
};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::local::etcd::leader::{connect, leader_and_followers, make_leader};

const TIMEOUT: Duration = Duration::from_secs(120);
const PREFIX: &str = "history/";
const WRITERS_PER_PROXY: usize = 6;
/// Longer than the proxies need to leave a failed member.
const OUTAGE: Duration = Duration::from_secs(6);

/// A revision, and the value that it has stored.
type Change = (i64, String);

/// One write. Its value is unique.
#[derive(Debug)]
struct Write {
    value: String,
    result: Result<i64, String>,
}

/// The clients of all proxies.
struct Clients {
    stop: CancellationToken,
    writers: JoinSet<Vec<Write>>,
}

#[test]
fn no_change_is_lost_repeated_or_reordered() {
    in_own_namespaces(async || {
        net::tls::install_provider();
        let plane = LocalPlane::ready(&[]).await;
        let mut background = JoinSet::new();
        let mut proxies = Vec::new();
        for name in ["kube-apiserver-0", "kube-apiserver-1"] {
            proxies.push(client_of_proxy(&plane.instance(name).await, &mut background).await);
        }

        let first = proxies[0].put(PREFIX, "first", None).await.unwrap().header().unwrap().revision();
        let watched: Vec<_> = proxies.iter().map(|it| follow(it.clone(), first, &mut background)).collect();

        let clients = Clients::start(&proxies, "planned");
        for _ in 0..rounds(2, 10) {
            change_leader_as_planned(&plane).await;
        }
        let planned = clients.finish().await;
        let failed: Vec<_> = planned.iter().flatten().filter(|it| it.result.is_err()).collect();
        assert!(failed.is_empty(), "planned changes have failed writes: {failed:#?}");

        let clients = Clients::start(&proxies, "faults");
        for _ in 0..rounds(1, 3) {
            fail_leader(&plane).await;
        }
        let unplanned = clients.finish().await;

        let last = proxies[0].put(PREFIX, "last", None).await.unwrap().header().unwrap().revision();
        let (leader, _) = leader_and_followers(&plane).await;
        let stored =
            until_revision(follow(connect(&plane, &leader).await, first, &mut background), last).await;
        for writes in planned.iter().chain(&unplanned) {
            check_writes(writes, &stored);
        }
        for changes in watched {
            assert!(until_revision(changes, last).await == stored, "a watch differs from etcd's history");
        }

        let failures = unplanned.iter().flatten().filter(|it| it.result.is_err()).count();
        println!("{} changes; the faults have failed {failures} writes", stored.len());
    });
}

async fn change_leader_as_planned(plane: &LocalPlane) {
    for _ in 0..3 {
        let (_, followers) = leader_and_followers(plane).await;
        make_leader(plane, &followers[0]).await;
        plane
            .until("it leads", TIMEOUT, |all| {
                all.iter().any(|it| it.name == followers[0].name && it.leader == Some(true))
            })
            .await;
        until_proxies_follow(plane, &followers[0]).await;
    }

    let (leader, _) = leader_and_followers(plane).await;
    plane.inject(&Fault::Stop(Target::EtcdLeader)).await;
    plane.until("its etcd has exited", TIMEOUT, |all| all.iter().all(|it| it.pid != leader.pid)).await;
    plane.until_ready(TIMEOUT).await;
}

/// A transfer drops what a follower forwards, so two of them must not follow each other within a probe.
async fn until_proxies_follow(plane: &LocalPlane, leader: &Instance) {
    let url = leader.child_flag("advertise-client-urls").unwrap();
    let leads = format!("{} is the leader", url.trim_start_matches("https://"));
    plane
        .until("the proxies have found the leader", TIMEOUT, |all| {
            all.iter().filter_map(|it| it.details.get("etcdMembers")).all(|members| members.contains(&leads))
        })
        .await;
}

async fn fail_leader(plane: &LocalPlane) {
    for fault in [
        Fault::Kill(vec![(Target::EtcdLeader, Role::Child)]),
        Fault::Freeze { instance: Target::EtcdLeader, process: Role::Child, lasts: OUTAGE },
        Fault::Isolate { member: Target::EtcdLeader, lasts: OUTAGE },
        Fault::CutOff { member: Target::EtcdLeader, lasts: OUTAGE },
    ] {
        plane.prepare_for(&[&fault]).await;
        plane.inject(&fault).await;
        plane.until_ready(TIMEOUT).await;
    }
}

/// Checks the writes of one client, which has sent them one after another.
fn check_writes(writes: &[Write], stored: &[Change]) {
    let mut revisions: BTreeMap<&str, Vec<i64>> = BTreeMap::new();
    for (revision, value) in stored {
        revisions.entry(value).or_default().push(*revision);
    }

    let mut acknowledged = Vec::new();
    for write in writes {
        let applied = revisions.remove(write.value.as_str()).unwrap_or_default();
        assert!(applied.len() <= 1, "{write:?} was repeated: {applied:?}");
        if let Ok(revision) = write.result {
            assert_eq!(applied, [revision], "{write:?} was lost");
            acknowledged.push(revision);
        }
    }
    assert!(acknowledged.len() > 10, "the client has hardly written: {writes:?}");
    assert!(acknowledged.is_sorted(), "writes were reordered");
}

impl Clients {
    fn start(proxies: &[Client], phase: &str) -> Self {
        let stop = CancellationToken::new();
        let mut writers = JoinSet::new();
        for (number, proxy) in proxies.iter().cycle().take(proxies.len() * WRITERS_PER_PROXY).enumerate() {
            writers.spawn(write_until(stop.clone(), proxy.clone(), format!("{phase}-{number}")));
        }
        Self { stop, writers }
    }

    async fn finish(self) -> Vec<Vec<Write>> {
        self.stop.cancel();
        self.writers.join_all().await
    }
}

async fn write_until(stop: CancellationToken, mut proxy: Client, name: String) -> Vec<Write> {
    let mut writes = Vec::new();
    while !stop.is_cancelled() {
        let value = format!("{name}-{}", writes.len());
        let response = timeout(TIMEOUT, proxy.put(format!("{PREFIX}{name}"), value.clone(), None)).await;
        let result = response.expect("every write ends").map(|it| it.header().unwrap().revision());
        writes.push(Write { value, result: result.map_err(|error| etcd_api::describe_error(&error)) });

        // This bounds the load.
        sleep(Duration::from_millis(5)).await;
    }
    writes
}

/// Collects the changes from `first` on. Like etcd's own client, it resumes a broken watch after its last event.
fn follow(mut client: Client, first: i64, tasks: &mut JoinSet<()>) -> watch::Receiver<Vec<Change>> {
    let (sender, changes) = watch::channel(Vec::<Change>::new());
    tasks.spawn(async move {
        loop {
            let next = sender.borrow().last().map_or(first, |(revision, _)| revision + 1);
            let options = WatchOptions::new().with_prefix().with_start_revision(next);
            let Ok(mut stream) = client.watch(PREFIX, Some(options)).await else { continue };

            while let Ok(Some(response)) = stream.message().await {
                let pairs = response.events().iter().map(|it| it.kv().unwrap());
                sender.send_modify(|all| {
                    all.extend(pairs.map(|it| (it.mod_revision(), it.value_str().unwrap().to_owned())));
                });
            }
        }
    });
    changes
}

async fn until_revision(changes: watch::Receiver<Vec<Change>>, last: i64) -> Vec<Change> {
    eventually("the watch has the last change", TIMEOUT, async || match changes.borrow().last() {
        Some((revision, _)) if *revision == last => Ok(()),
        other => Err(other.cloned()),
    })
    .await;
    changes.borrow().clone()
}

/// The client library knows only TCP, so a port of the test's own network leads to the socket.
async fn client_of_proxy(server: &Instance, tasks: &mut JoinSet<()>) -> Client {
    let socket = server.child_flag("etcd-servers").unwrap().strip_prefix("unix://").unwrap().to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());

    // The relay accepts one connection, because no change of leader may break it.
    tasks.spawn(async move {
        let (mut client, _) = listener.accept().await.unwrap();
        client.set_nodelay(true).unwrap();
        let mut proxy = UnixStream::connect(socket).await.unwrap();
        drop(copy_bidirectional(&mut client, &mut proxy).await);
    });
    Client::connect([url], None).await.unwrap()
}
