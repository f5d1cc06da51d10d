//! Variants of the small preset, and what each costs with 10 nodes and 300 Pods.

use anyhow::Result;
use test_harness::LocalPlane;

use super::results::Workload;
use crate::bare::superuser;
use crate::kwok::Cluster;
use crate::usage::{self, Process};

const NODES: usize = 10;
const PODS: usize = 300;

/// Events have no cache by default, so this only replaces the list of `lowPower`.
const ALL_CACHES: &str = "--set=apiServer.extraArgs={--watch-cache-sizes=events#0}";
const ETCD_THREADS: &str = r#"--set-json=etcd.extraEnv=[{"name":"GOGC","value":"25"}]"#;
const API_THREADS: &str = r#"--set-json=apiServer.extraEnv=[{"name":"GOGC","value":"25"}]"#;

/// The flags of `up` that restore the preset of commit 5b509db9.
pub(super) const EARLIER: &[&str] = &[ALL_CACHES, ETCD_THREADS, API_THREADS];

/// Names, and the flags of `up` that change the preset. The first is the baseline, and the second is the preset.
pub(super) const VARIANTS: [(&str, &[&str]); 7] = [
    ("Earlier preset", EARLIER),
    ("Small preset", &[]),
    ("With all watch caches", &[ALL_CACHES]),
    ("With all threads", &[ETCD_THREADS, API_THREADS]),
    ("With no watch cache", &["--set=apiServer.extraArgs={--watch-cache=false}"]),
    (
        "With `GOGC=100`",
        &[
            r#"--set-json=etcd.extraEnv=[{"name":"GOMAXPROCS","value":"1"}]"#,
            r#"--set-json=apiServer.extraEnv=[{"name":"GOMAXPROCS","value":"1"}]"#,
        ],
    ),
    (
        "With a Lease renewal per minute",
        &[
            "--set=controllerManager.extraArgs={--leader-elect-lease-duration=90s,\
             --leader-elect-renew-deadline=80s,--leader-elect-retry-period=60s}",
            "--set=scheduler.extraArgs={--leader-elect-lease-duration=90s,\
             --leader-elect-renew-deadline=80s,--leader-elect-retry-period=60s}",
        ],
    ),
];

/// Adds the nodes and Pods. They keep running until the cluster is dropped.
pub(super) async fn fill(plane: &LocalPlane, processes: &[Process]) -> Result<(Cluster, Workload)> {
    let cluster = Cluster::start(&format!("https://127.0.0.1:{}", plane.port()), &superuser(plane)).await?;
    cluster.add_nodes(NODES).await?;
    let start = async {
        cluster.schedule(PODS).await?;
        cluster.until_pods_are_ready(PODS).await
    };
    let (started, usage) = usage::during(processes, start).await;
    started?;
    Ok((cluster, Workload { start_cpu_seconds: usage.cpu_seconds(), ..Workload::default() }))
}
