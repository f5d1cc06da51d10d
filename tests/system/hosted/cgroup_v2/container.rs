//! etcd's supervisor as the first process of a runc container, with the kubelet's cgroup settings.

use std::fs;
use std::path::Path;
use std::time::Duration;

use base_process::{ChildExit, Spawn};
use net::health::HealthClient;
use serde_json::json;
use test_harness::hosted::WORKER_TIMEOUT;
use test_harness::{TestCa, binary, component, eventually};

use crate::hosted::cgroup_v2::{ROOT, read};

const LIMIT: u64 = 256 << 20;

fn write_bundle(directory: &Path) {
    let root = directory.join("root");
    fs::create_dir_all(root.join("tmp")).unwrap();
    for name in ["server", "peer"] {
        fs::create_dir(root.join(name)).unwrap();
        for (file, content) in TestCa::new(name).issue(name, &["127.0.0.1"]).0 {
            base_fs::write_private(&root.join(name).join(file), content.as_bytes()).unwrap();
        }
    }

    let replicas = json!([
        {"name": "db-0", "url": "https://127.0.0.1:2379", "peerURL": "https://127.0.0.1:2380", "health": "127.0.0.1:8686"},
    ]);
    let command = format!(
        "/supervisor run --set=credentials.files.etcd-server=/server,credentials.files.etcd-peer=/peer \
         --set=credentials.files.etcd-member-client=/server,state.clusterRecord.path=/record \
         --set=instance.name=db-0,instance.dataDirectory=/data,instance.runtimeDirectory=/runtime \
         --set-json=peers.etcd.replicas={replicas} -- /etcd"
    );

    let configuration = json!({
        "ociVersion": "1.0.2",
        "root": {"path": root},
        "process": {"cwd": "/", "args": command.split(' ').collect::<Vec<_>>()},
        "mounts": [
            {"destination": "/proc", "type": "proc"},
            {"destination": "/dev", "type": "tmpfs"},
            {"destination": ROOT, "type": "cgroup", "options": ["ro"]},
            {"destination": "/supervisor", "source": binary("etcd-supervisor"), "options": ["bind"]},
            {"destination": "/etcd", "source": component("etcd"), "options": ["bind"]},
        ],
        "linux": {
            "namespaces": [{"type": "pid"}, {"type": "mount"}, {"type": "cgroup"}],
            "cgroupsPath": "/pilothouse-runc/etcd",
            "resources": {"memory": {"limit": LIMIT}, "unified": {"memory.oom.group": "1"}},
        },
    });
    fs::write(directory.join("config.json"), configuration.to_string()).unwrap();
}

#[tokio::test]
async fn an_out_of_memory_kill_ends_the_supervisor_too_and_the_next_one_recovers() {
    assert!(management_cluster::is_cgroup_v2(), "this test needs cgroup v2");
    net::tls::install_provider();
    let (bundle, parent) = (tempfile::tempdir().unwrap(), Path::new(ROOT).join("pilothouse-runc"));
    write_bundle(bundle.path());
    let runc = Spawn::new("/usr/bin/env")
        .arguments(["runc", "run", "--bundle", bundle.path().to_str().unwrap(), "etcd"])
        .allow_any_thread();
    let health = HealthClient::new(Duration::from_secs(5)).unwrap();
    for kills in 1..=2 {
        let mut container = runc.start().unwrap();
        eventually("etcd is ready", WORKER_TIMEOUT / 4, async || {
            health.is_ready("http://127.0.0.1:8686").await.then_some(()).ok_or("unready")
        })
        .await;
        let pids = read(parent.join("etcd/cgroup.procs"));
        let etcd = pids.lines().find(|pid| read(format!("/proc/{pid}/comm")) == "etcd").unwrap();
        let expected = format!("GOMEMLIMIT={}", LIMIT / 100 * 90);
        assert!(read(format!("/proc/{etcd}/environ")).split('\0').any(|it| it == expected));

        // Enough for the supervisor, but not for its child.
        fs::write(parent.join("etcd/memory.max"), "4M").unwrap();
        let exit = tokio::time::timeout(WORKER_TIMEOUT, container.wait()).await.unwrap().unwrap();
        assert_eq!(exit, ChildExit::Exited(137));
        let events = read(parent.join("memory.events"));
        let counted = events.lines().find_map(|line| line.strip_prefix("oom_group_kill ")?.parse().ok());
        assert!(counted >= Some(kills), "{events}");
    }
    fs::remove_dir(parent).unwrap();
}
