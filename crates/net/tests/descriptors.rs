//! A proxy at its connection limit leaves file descriptors for the rest of the process.
//!
//! This test has its own binary, because it lowers the process's limit.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use std::fs::File;
use std::time::Duration;

use net::proxy::Routing;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{LocalSet, spawn_local, yield_now};
use tokio_util::sync::CancellationToken;

const SOFT: u64 = 64;
const HARD: u64 = 256;
/// More clients than the proxy accepts at this limit. Each uses one descriptor in this process.
const CLIENTS: usize = 100;
/// Two for each of 64 connections.
const PROXY_DESCRIPTORS: usize = 128;

fn open_descriptors() -> usize {
    // Exclude the descriptor that reads the directory.
    std::fs::read_dir("/proc/self/fd").unwrap().count() - 1
}

#[tokio::test]
async fn a_full_proxy_leaves_file_descriptors_free() {
    setrlimit(Resource::RLIMIT_NOFILE, SOFT, HARD).unwrap();
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // The backend never accepts, but the kernel still completes its connections.
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap();
    let routing = Routing { usable: vec![backend.local_addr().unwrap()], ..Routing::default() };
    let (_sender, backends) = watch::channel(routing);
    let stop = CancellationToken::new();

    let held = async {
        let serving = spawn_local(net::proxy::serve(proxy, backends, stop.clone()));
        // The proxy raises the limit first.
        while getrlimit(Resource::RLIMIT_NOFILE).unwrap().0 < HARD {
            yield_now().await;
        }

        let before = open_descriptors();
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            clients.push(TcpStream::connect(address).await.unwrap());
        }
        while open_descriptors() < before + CLIENTS + PROXY_DESCRIPTORS {
            yield_now().await;
        }

        // All clients are connected. Give the proxy time to exceed its limit if it would.
        for _ in 0..1000 {
            yield_now().await;
        }
        assert_eq!(open_descriptors(), before + CLIENTS + PROXY_DESCRIPTORS);
        File::open("/proc/self/stat").unwrap();

        stop.cancel();
        serving.await.unwrap();
    };

    let set = LocalSet::new();
    tokio::time::timeout(Duration::from_secs(60), set.run_until(held)).await.unwrap();
}
