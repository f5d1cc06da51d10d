//! One etcd member without a supervisor.

use std::path::Path;
use std::time::Duration;

use base_process::{Child, ChildExit, Output, Signal, Spawn, capture};
use etcd_client::Client;
use tempfile::TempDir;

use crate::{component, eventually, free_port};

/// Enough for a database of several gigabytes.
const TIMEOUT: Duration = Duration::from_secs(600);

/// A running member. It is killed when dropped.
pub struct PlainEtcd {
    /// A client of the member.
    pub client: Client,
    /// The member's client URL, without TLS.
    pub url: String,
    _process: Child,
    _directory: TempDir,
}

impl PlainEtcd {
    /// Runs `etcdutl snapshot restore`, starts etcd, and waits for a linearizable read.
    pub async fn restore(snapshot: &Path) -> Self {
        let directory = TempDir::with_prefix("pilothouse-etcd-").expect("a temporary directory");
        let data = format!("--data-dir={}", directory.path().join("data").display());
        let restore = Spawn::new(component("etcdutl")).arguments(["snapshot", "restore", &data]);
        let restored =
            capture(&restore.arguments([snapshot]).allow_any_thread(), TIMEOUT).await.expect("etcdutl");
        assert_eq!(restored.exit, ChildExit::Exited(0), "{}", String::from_utf8_lossy(&restored.stderr));
        Self::start(directory).await
    }

    /// Starts etcd with `data` in `directory` as its data directory, and waits for a linearizable read.
    pub async fn start(directory: TempDir) -> Self {
        let data = format!("--data-dir={}", directory.path().join("data").display());
        let [url, peer] = [free_port(), free_port()].map(|port| format!("http://127.0.0.1:{port}"));
        let process = Spawn::new(component("etcd"))
            .arguments([&data, "--listen-client-urls", &url, "--advertise-client-urls", &url])
            .arguments(["--listen-peer-urls", &peer, "--quota-backend-bytes=8589934592"])
            .output(Output::Append(directory.path().join("log")))
            .death_signal(Some(Signal::SIGKILL))
            .allow_any_thread()
            .start()
            .expect("etcd starts");
        let client = eventually("etcd serves", TIMEOUT, async || {
            let mut client = Client::connect([&url], None).await?;
            client.get("health", None).await.map(|_| client)
        })
        .await;
        Self { client, url, _process: process, _directory: directory }
    }
}
