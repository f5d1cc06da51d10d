//! Installs a fleet of small tenants with one commit, and upgrades it in three waves with a second one.

use std::time::Duration;

use anyhow::{Error, Result, ensure};
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use management_cluster::ManagementCluster;
use serde_json::json;
use test_harness::hosted::gitops::{Fleet, Tool};
use test_harness::hosted::{TestNodes, api_server_metrics};
use test_harness::{Report, Writer};
use tokio::time::{Instant, sleep};

use crate::idle::IDLE_TIME;
use crate::results::Results;
use crate::sample::Sample;
use crate::side::Kind;
use crate::timeout::run_for_about;
use crate::{machine, usage};

const NODES: u8 = 3;
/// The pause between two writes to one tenant.
const WRITE_PAUSE: Duration = Duration::from_secs(1);
/// Lets the tool and the tenants finish their start.
const SETTLE_TIME: Duration = Duration::from_secs(45);
const COMMIT_TIMEOUT: Duration = Duration::from_mins(40);

/// Options of the benchmark of a fleet.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of tenants. A tenth is in the first wave, and three tenths are in the second
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(3..=36))]
    tenants: u32,
    /// The tool that applies the commits. Only Flux's results are saved
    #[arg(long, default_value_t = Tool::Flux)]
    tool: Tool,
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    run_for_about(10 + u64::from(arguments.tenants), Box::pin(measure(arguments))).await
}

async fn measure(&Arguments { tenants: count, tool }: &Arguments) -> Result<()> {
    let nodes = TestNodes::own("bench-fleet", |it| (it.nodes, it.volumes_per_node) = (NODES, count)).await;
    let fleet = &Box::pin(Fleet::start(&nodes.cluster, tool)).await;
    fleet.choose_small_size();
    fleet.run("rm fleet/tenants/*").await;
    fleet.commit("Add a fleet without tenants").await;
    fleet.give_access().await;
    fleet.set_up().await;

    let results = &mut Results::of_this_run();
    results.add(Kind::Pilothouse, "tenants", count.into());
    sleep(SETTLE_TIME).await;
    let ((), requests_when_empty) = step(fleet, results, "empty", sleep(SETTLE_TIME)).await?;

    let tenants = add_tenants(fleet, count);
    step(fleet, results, "install", commit(fleet, "Add the tenants")).await?;

    sleep(SETTLE_TIME).await;
    let pids = processes_of_tenants(fleet, &nodes.cluster).await?;
    let (usage, requests) = step(fleet, results, "idle", usage::during(&pids, sleep(IDLE_TIME))).await?;
    let usage = usage?;
    let totals = [
        ("millicores", usage.millicores),
        ("memory", usage.memory),
        ("requests", requests - requests_when_empty),
    ];
    for (quantity, total) in totals {
        results.add(Kind::Pilothouse, &format!("tenant/{quantity}"), total / f64::from(count));
    }

    // The table shows an unhealthy tenant, and the upgrade then waits for it.
    let (table, _) = step(fleet, results, "list", fleet.run("pilothouse list -A || true")).await?;
    print!("{table}");

    let reports = upgrade_under_load(fleet, results, &tenants).await?;
    record_writes(results, &reports);
    if matches!(tool, Tool::Flux) { results.publish("fleet") } else { Ok(()) }
}

/// Writes the tenants' files, and returns their names.
fn add_tenants(fleet: &Fleet<'_>, count: u32) -> Vec<String> {
    let (first, second) = (count.div_ceil(10), (count * 3).div_ceil(10));
    let mut names = Vec::new();
    for index in 0..count {
        let wave = 1 + u8::from(index >= first) + u8::from(index >= first + second);
        let name = format!("t{index:02}");
        fleet.write(&format!("fleet/tenants/{name}.yaml"), &format!("name: {name}\nwave: {wave}\n"));
        names.push(name);
    }
    names
}

async fn commit(fleet: &Fleet<'_>, message: &str) {
    fleet.until_finished(&fleet.commit(message).await, COMMIT_TIMEOUT).await;
}

/// Replaces every Pod, as an upgrade of Pilothouse does. Returns the report of each tenant's writer.
async fn upgrade_under_load(
    fleet: &Fleet<'_>,
    results: &mut Results,
    tenants: &[String],
) -> Result<Vec<Report>> {
    let (mut writers, mut endpoints) = (Vec::new(), Vec::new());
    for tenant in tenants {
        let endpoint = fleet.address(tenant).await.reach().map_err(Error::msg)?;
        let mut configuration = fleet.api(tenant).await.configuration().await;
        configuration.cluster_url = format!("https://{}", endpoint.socket).parse()?;
        writers.push(Writer::start(configuration.try_into()?, "default", WRITE_PAUSE));
        endpoints.push(endpoint);
    }

    let values = json!({"pods": {"annotations": {"example.com/release": "2"}}});
    fleet.edit("values.yaml", json!({"chart": {"version": "0.1.1"}, "values": values}));
    step(fleet, results, "upgrade", commit(fleet, "Upgrade all tenants")).await?;
    Ok(join_all(writers.into_iter().map(Writer::stop_and_check)).await)
}

fn record_writes(results: &mut Results, reports: &[Report]) {
    let failed = reports.iter().map(|it| it.failures.len()).sum::<usize>() as f64;
    let sent = failed + reports.iter().map(|it| it.acknowledged.len()).sum::<usize>() as f64;
    let gaps = Sample(reports.iter().map(|it| it.longest_gap.as_secs_f64()).collect());
    for report in reports.iter().filter(|it| !it.failed.is_empty()) {
        println!("failed writes of one tenant: {:?}", report.failed);
    }

    for (quantity, value) in [
        ("writes", sent),
        ("failed-writes", failed),
        ("failed-connections", reports.iter().map(Report::failed_connections).sum::<usize>() as f64),
        ("write-gap-median", gaps.median()),
        ("write-gap-longest", gaps.percentile(100.0)),
    ] {
        results.add(Kind::Pilothouse, &format!("upgrade/{quantity}"), value);
    }
}

/// Runs `work`, and adds the quantities `name/*`. Also returns the management API's requests per second.
async fn step<T>(
    fleet: &Fleet<'_>,
    results: &mut Results,
    name: &str,
    work: impl Future<Output = T>,
) -> Result<(T, f64)> {
    let (before, began) = (management_requests(fleet).await?, Instant::now());
    let (result, busy) = machine::busy_during(Box::pin(work)).await?;
    let seconds = began.elapsed().as_secs_f64();
    let requests = (management_requests(fleet).await? - before) / seconds;

    for (quantity, value) in [("seconds", seconds), ("requests", requests), ("cpus-busy-percent", busy)] {
        results.add(Kind::Pilothouse, &format!("{name}/{quantity}"), value);
    }
    Ok((result, requests))
}

async fn management_requests(fleet: &Fleet<'_>) -> Result<f64> {
    let metrics = api_server_metrics(fleet.administrator()).await;
    let series = metrics.lines().filter(|line| line.starts_with("apiserver_request_total{"));
    let total: f64 = series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum();
    ensure!(total > 0.0, "the management cluster has no request counters");
    Ok(total)
}

async fn processes_of_tenants(fleet: &Fleet<'_>, cluster: &ManagementCluster) -> Result<Vec<u32>> {
    let running = ListParams::default()
        .labels("app.kubernetes.io/name=hosted-control-plane")
        .fields("status.phase=Running");
    let mut processes = Vec::new();
    for pod in Api::<Pod>::all(fleet.administrator().clone()).list(&running).await? {
        let node = pod.spec.as_ref().and_then(|it| it.node_name.as_deref()).unwrap_or_default();
        let found = cluster
            .pod_processes(node.trim_start_matches("node-").parse()?, &pod.uid().unwrap_or_default())?;
        processes.extend(found.iter().map(|it| it.pid));
    }
    Ok(processes)
}
