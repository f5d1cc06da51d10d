//! That what is wrong with the network is wrong: a leader of etcd that is cut off in both directions is replaced, and what is
//! slow takes its time and arrives.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "test code: a broken expectation is a failed test, and measurements are printed"
)]

use std::time::Duration;

use robustness::{Slow, Wrong, client_urls, hears_of_a_leader, in_own_namespaces, peer_ports};
use test_harness::{ControlPlane, Instance, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(60);
/// An election takes 1 to 2 s; whoever says that he leads may be asked some seconds later.
const REPLACED_LIMIT: Duration = Duration::from_secs(15);

#[test]
#[ignore = "needs the real binaries; cargo xtask test --step robustness"]
fn a_leader_that_is_cut_off_is_replaced_and_comes_back_as_a_follower() {
    in_own_namespaces(async || {
        let small = ["--api-servers=1", "--controller-managers=1", "--schedulers=1"];
        let plane = ControlPlane::ready(&small).await;
        let all = plane.until("somebody leads", LIMIT, |all| all.iter().any(leads)).await;
        let leader = all.iter().find(|instance| leads(instance)).unwrap();
        let ports = peer_ports(&all);
        let others: Vec<u16> =
            ports.iter().filter(|(name, _)| **name != leader.name).map(|(_, port)| *port).collect();
        let processes = [leader.supervisor_pid.unwrap(), leader.pid.unwrap()];

        let directory = plane.state_directory().with_extension("cut");
        let cut = Wrong::cut(&processes, ports[&leader.name], &others, &directory);
        let began = Instant::now();
        let another = |instance: &Instance| leads(instance) && instance.name != leader.name;
        plane.until("another leads", REPLACED_LIMIT, |all| all.iter().any(another)).await;
        println!("another leads after {:.1?}", began.elapsed());
        // With one direction left open it would follow whoever leads now.
        let (state, url) = (plane.state_directory(), &client_urls(&all)[&leader.name]);
        eventually("it hears of no leader", REPLACED_LIMIT, async || {
            match hears_of_a_leader(&state, &leader.name, url).await {
                Ok(false) => Ok(()),
                told => Err(told),
            }
        })
        .await;
        drop(cut);

        let itself = |instance: &Instance| instance.name == leader.name;
        let back = |instance: &Instance| itself(instance) && instance.ready && !leads(instance);
        plane.until("it follows", LIMIT, |all| all.iter().any(back)).await;
        plane.until_ready(LIMIT).await;
        let same = plane.instance(&leader.name).await;
        assert_eq!((same.pid, same.restarts), (leader.pid, leader.restarts), "it lived through that");
    });
}

#[test]
#[ignore = "needs root; cargo xtask test --step robustness"]
fn a_slow_network_is_slow_breaks_nothing_and_is_fast_again() {
    const PACKET: Duration = Duration::from_millis(150);
    in_own_namespaces(async || {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut one = TcpStream::connect(address).await.unwrap();
        let (mut other, _) = listener.accept().await.unwrap();
        let fast = there_and_back(&mut one, &mut other).await;
        let slow = Slow::new([address.port()], PACKET);
        let slowed = there_and_back(&mut one, &mut other).await;
        let began = Instant::now();
        TcpStream::connect(address).await.expect("whoever comes meanwhile is served, too");
        let connected = began.elapsed();
        drop(slow);
        let again = there_and_back(&mut one, &mut other).await;
        println!("{fast:.1?}, {slowed:.1?}, a new connection {connected:.1?}, and again {again:.1?}");
        assert!(fast < slowed && slowed >= PACKET * 2 && connected >= PACKET * 2);
        // One more than the kernel sends again at once may be lost with the slow network, and is missed after 200 ms and more.
        assert!(again < PACKET * 10, "{again:?}");
    });
}

/// More than fits into one packet.
async fn there_and_back(one: &mut TcpStream, other: &mut TcpStream) -> Duration {
    let mut bytes = vec![7; 200_000];
    let began = Instant::now();
    let (mut sends, mut receives) = (one, other);
    for _ in 0..2 {
        let question = bytes.clone();
        let (sent, read) = tokio::join!(sends.write_all(&question), receives.read_exact(&mut bytes));
        sent.unwrap();
        read.unwrap();
        std::mem::swap(&mut sends, &mut receives);
    }
    began.elapsed()
}

fn leads(instance: &Instance) -> bool {
    instance.component == "etcd" && instance.leader == Some(true)
}
