//! An idle, highly available control plane sends few requests, and still notices a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use base_names::timings::LeaseTimings;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use test_harness::hosted::api_server_metrics;
use test_harness::{Frozen, Instance, LocalPlane, eventually};
use tokio::time::{Instant, sleep};

/// The bound for all API servers together.
const MAX_REQUESTS_PER_SECOND: f64 = 7.0;
/// The bound for one supervisor. Reading its credentials once per second takes about 70 calls.
const MAX_FILE_READS_PER_SECOND: u64 = 15;
/// The length of one measurement. It includes every probe at least once.
const WINDOW: Duration = Duration::from_secs(30);
/// The first window includes the start of the controllers, and a stall restores the short intervals.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(150);
/// A leader exits if it cannot renew its Lease for this long.
const RENEW_DEADLINE: Duration = LeaseTimings::UPSTREAM.renew_deadline;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_control_plane_sends_few_requests_and_notices_a_frozen_api_server() {
    let plane = LocalPlane::ready(&[]).await;
    let servers = [plane.instance("kube-apiserver-0").await, plane.instance("kube-apiserver-1").await];
    let clients = [client_of(&plane, &servers[0]).await, client_of(&plane, &servers[1]).await];
    eventually("the API servers receive few requests", SETTLE_TIMEOUT, async || {
        let before = file_reads(&servers[0]);
        let rates = request_rates(&clients).await;
        let reads = (file_reads(&servers[0]) - before) / WINDOW.as_secs();
        let total: f64 = rates.values().sum();
        println!("{total:.1} requests per second: {rates:#.2?}");
        assert!(rates.keys().any(|labels| labels.contains("readyz")), "probes are not counted");
        if total <= MAX_REQUESTS_PER_SECOND && reads <= MAX_FILE_READS_PER_SECOND {
            Ok(())
        } else {
            Err(format!("{total:.1} requests and {reads} file reads per second"))
        }
    })
    .await;

    let _frozen = Frozen::of(&servers[0]);
    let all_have_noticed = |all: &[Instance]| {
        let proxies = all.iter().filter_map(|it| it.details.get("apiServers"));
        proxies.filter(|line| line.contains("is unresponsive")).count() == 4
    };
    plane.until("the four controllers avoid the frozen API server", RENEW_DEADLINE, all_have_noticed).await;
}

/// Counts the supervisor's `read` calls. It reads sockets with `recv`, which does not count.
fn file_reads(instance: &Instance) -> u64 {
    let counters = std::fs::read_to_string(format!("/proc/{}/io", instance.supervisor_pid.unwrap())).unwrap();
    counters.lines().find_map(|line| line.strip_prefix("syscr: ")).unwrap().parse().unwrap()
}

/// Returns an administrator's client that connects only to `server`.
async fn client_of(plane: &LocalPlane, server: &Instance) -> Client {
    net::tls::install_provider();
    let kubeconfig = Kubeconfig::read_from(plane.kubeconfig()).unwrap();
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.unwrap();
    let port = server.child_flag("secure-port").unwrap();
    config.cluster_url = format!("https://127.0.0.1:{port}").parse().unwrap();
    Client::try_from(config).unwrap()
}

/// Returns the requests per second during one [`WINDOW`], by their labels.
async fn request_rates(clients: &[Client]) -> BTreeMap<String, f64> {
    let (before, began) = (request_counts(clients).await, Instant::now());
    sleep(WINDOW).await;
    let mut rates = request_counts(clients).await;
    let seconds = began.elapsed().as_secs_f64();
    for (labels, value) in &mut rates {
        *value = (*value - before.get(labels).copied().unwrap_or_default()) / seconds;
    }
    rates.retain(|_, rate| *rate > 0.0);
    rates
}

async fn request_counts(clients: &[Client]) -> BTreeMap<String, f64> {
    let mut counts = BTreeMap::<String, f64>::new();
    for client in clients {
        let metrics = api_server_metrics(client).await;
        for series in metrics.lines().filter_map(|line| line.strip_prefix("apiserver_request_total")) {
            let (labels, count) = series.rsplit_once(' ').unwrap();
            *counts.entry(labels.to_owned()).or_default() += count.parse::<f64>().unwrap();
        }
    }
    counts
}
