//! A front that is full leaves its process the descriptors for everything else. Alone in its process, whose limit it lowers.
#![allow(clippy::unwrap_used, reason = "test code: a broken expectation is a failed test")]

use std::fs::File;
use std::time::Duration;

use net_proxy::View;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{LocalSet, spawn_local, yield_now};
use tokio_util::sync::CancellationToken;

const SOFT: u64 = 64;
const HARD: u64 = 256;
/// More than the front takes at this limit, each with one descriptor of ours.
const CLIENTS: usize = 100;
/// Two for each of 64 connections.
const OF_THE_FRONT: usize = 128;

fn open_descriptors() -> usize {
    // The directory itself is open meanwhile.
    std::fs::read_dir("/proc/self/fd").unwrap().count() - 1
}

#[tokio::test]
async fn a_front_that_is_full_leaves_descriptors_for_others() {
    setrlimit(Resource::RLIMIT_NOFILE, SOFT, HARD).unwrap();
    let front = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // It accepts nothing, and the kernel completes its connections all the same.
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = front.local_addr().unwrap();
    let view = View { usable: vec![server.local_addr().unwrap()], ..View::default() };
    let (_told, servers) = watch::channel(view);
    let stop = CancellationToken::new();
    let held = async {
        let serving = spawn_local(net_proxy::serve(front, servers, stop.clone()));
        // It raises the limit first of all.
        while getrlimit(Resource::RLIMIT_NOFILE).unwrap().0 < HARD {
            yield_now().await;
        }
        let before = open_descriptors();
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            clients.push(TcpStream::connect(address).await.unwrap());
        }
        while open_descriptors() < before + CLIENTS + OF_THE_FRONT {
            yield_now().await;
        }
        // All clients are there: what the front does with one more it does now.
        for _ in 0..1000 {
            yield_now().await;
        }
        assert_eq!(open_descriptors(), before + CLIENTS + OF_THE_FRONT);
        File::open("/proc/self/stat").unwrap();
        stop.cancel();
        serving.await.unwrap();
    };
    let set = LocalSet::new();
    tokio::time::timeout(Duration::from_secs(60), set.run_until(held)).await.unwrap();
}
