//! Compares the proxy for etcd with direct connections, on this machine. Both sides share one etcd, so each
//! election is the same for both.

mod clients;
mod servers;

use std::time::Duration;

use anyhow::{Context as _, Result};
use base_process::Signal;
use http::Request;
use serde_json::json;
use test_harness::{LocalPlane, client, send_signal};
use tokio::time::sleep;

use self::clients::{CONFIG_MAPS, Clients, Work};
use self::servers::{Direct, PROXIED, Server, etcd_leader};
use crate::results::Results;
use crate::sample::PAIRS;
use crate::side::{Kind, TIMEOUT};
use crate::timeout::run_for_about;
use crate::{crds, usage};

const STOPS: usize = 50;
const KILLS: usize = 10;
/// One side's turn in a pair of short runs.
const TURN: Duration = Duration::from_millis(400);
const LIST_ROUNDS: usize = 9;
const LIST_TURN: Duration = Duration::from_secs(2);
/// Lets the clients spread out before a fault, and the watches follow the leader after one.
const SETTLE_TIME: Duration = Duration::from_secs(4);
/// Events have no watch cache, so each list of them is a read from etcd.
const EVENTS: &str = "/api/v1/namespaces/kube-public/events";

/// Options of the benchmark of the proxy.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Parts to measure, separated by commas. The results are then printed but not saved [default: all]
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// Planned stops of the leader
    Stops,
    /// Peak writes, large reads, and small reads during large lists
    Throughput,
    /// SIGKILL of the leader
    Kills,
    /// The same with many CRDs
    Crds,
}

/// The servers in the order of [`Kind::ALL`].
type Sides<'a> = [&'a Server; 2];

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    run_for_about(12, Box::pin(measure(&arguments.only))).await
}

async fn measure(only: &[Part]) -> Result<()> {
    let wants = |part| only.is_empty() || only.contains(&part);
    let results = &mut Results::of_this_run();
    let plane = &LocalPlane::ready(&[]).await;
    let proxied = Server::proxied(plane).await?;

    // The direct API server's watches would delay each exit of etcd by 7 s.
    if wants(Part::Stops) {
        stop_leaders(plane, &proxied, results).await?;
    }

    let direct = Direct::start(plane).await?;
    let sides = [&direct.server, &proxied];
    if wants(Part::Throughput) {
        create_large_objects(&proxied).await?;
        compare_rates(sides, "writes-per-second", 32, Work::Write, results).await?;
        let large = Work::Read("/api/v1/namespaces/default/configmaps/large");
        compare_rates(sides, "large-reads-per-second", 4, large, results).await?;
        compare_reads_during_lists(sides, results).await?;
    }
    if wants(Part::Kills) {
        kill_leaders(plane, sides, "kill", results).await?;
    }
    if wants(Part::Crds) {
        crds::install(&client(&plane.kubeconfig()).await).await?;
        crds::open_storage(&direct.server.client()?).await;
        kill_leaders(plane, sides, "crds/kill", results).await?;
        measure_memory(plane, &direct, results).await?;
    }

    if only.is_empty() { results.publish("proxy") } else { Ok(()) }
}

/// Stops the leader gracefully, while 20 clients send about 200 writes per second.
async fn stop_leaders(plane: &LocalPlane, server: &Server, results: &mut Results) -> Result<()> {
    let writers = Clients::connect(server, "stop", 20, Work::Write).await?;
    let mut failures = 0;
    for _ in 0..STOPS {
        let leader = etcd_leader(plane).await?;
        let stop = async {
            sleep(TURN).await;
            send_signal(leader.supervisor_pid.context("the leader has no supervisor")?, Signal::SIGTERM);
            plane
                .until("its etcd has exited", TIMEOUT, |all| all.iter().all(|it| it.pid != leader.pid))
                .await;
            sleep(TURN).await;
            anyhow::Ok(())
        };

        let (run, stopped) = writers.during(Duration::from_millis(100), stop).await;
        stopped?;
        failures += run.failures();
        results.add(Kind::Pilothouse, "stop/write-gap", run.longest_gap());
        results.add(Kind::Pilothouse, "stop/slowest-request", run.durations().percentile(100.0));
    }
    results.add(Kind::Pilothouse, "stop/failed-requests", failures as f64);
    Ok(())
}

/// Creates a ConfigMap of 900 kB, and 10 MB of Events.
async fn create_large_objects(server: &Server) -> Result<()> {
    let map = json!({"metadata": {"name": "large"}, "data": {"text": "x".repeat(900_000)}});
    let event = json!({
        "metadata": {"generateName": "large-", "annotations": {"text": "x".repeat(100_000)}},
        "involvedObject": {"namespace": "kube-public"},
    });

    let client = server.client()?;
    for (path, object) in std::iter::repeat_n((EVENTS, &event), 100).chain([(CONFIG_MAPS, &map)]) {
        client.request_text(Request::post(path).body(serde_json::to_vec(object)?)?).await?;
    }
    Ok(())
}

/// Measures both sides in short alternating runs, so that the machine's drift affects them equally.
async fn compare_rates(
    sides: Sides<'_>,
    quantity: &str,
    count: usize,
    work: Work,
    results: &mut Results,
) -> Result<()> {
    let clients = connect_both(sides, quantity, count, work).await?;
    for kind in (0..PAIRS).flat_map(Kind::in_round) {
        results.add(kind, quantity, clients[kind as usize].peak_rate(TURN).await);
    }
    Ok(())
}

async fn compare_reads_during_lists(sides: Sides<'_>, results: &mut Results) -> Result<()> {
    let listers = connect_both(sides, "", 2, Work::Read(EVENTS)).await?;
    let readers = connect_both(sides, "", 4, Work::Read("/api/v1/namespaces/default")).await?;
    for kind in (0..LIST_ROUNDS).flat_map(Kind::in_round) {
        let reading = readers[kind as usize].during(Duration::from_millis(5), sleep(LIST_TURN));
        let (lists, (reads, ())) = listers[kind as usize].during(Duration::ZERO, reading).await;
        anyhow::ensure!(lists.failures() + reads.failures() == 0, "requests of {kind:?} have failed");
        results.add(kind, "lists/count", lists.0.len() as f64);
        results.add(kind, "lists/small-read-p99", reads.durations().percentile(99.0) * 1e3);
    }
    Ok(())
}

/// Kills the leader while each side gets 25 writes per second. They come from many clients, because a
/// write that a follower forwards to the dead leader takes its client out for 7 s.
async fn kill_leaders(plane: &LocalPlane, sides: Sides<'_>, name: &str, results: &mut Results) -> Result<()> {
    let [direct, proxied] = connect_both(sides, "kill", 100, Work::Write).await?;
    for _ in 0..KILLS {
        let kill = async {
            sleep(SETTLE_TIME / 4).await;
            let leader = etcd_leader(plane).await?;
            let terms = plane.elections().len();
            send_signal(leader.pid.context("the leader has no process")?, Signal::SIGKILL);
            sleep(SETTLE_TIME).await;
            etcd_leader(plane).await?;
            plane.elections().into_values().nth(terms).context("the logs have no election")
        };
        let (of_direct, (of_proxied, elected)) =
            direct.during(SETTLE_TIME, proxied.during(SETTLE_TIME, kill)).await;
        let elected = elected?;

        for (kind, run) in Kind::ALL.into_iter().zip([of_direct, of_proxied]) {
            let mut successes = run.0.iter().filter(|it| it.succeeded);
            let resumed =
                successes.find_map(|it| it.ended.duration_since(elected).ok()).context("no write")?;
            results.add(kind, &format!("{name}/resume"), resumed.as_secs_f64());
            results.add(kind, &format!("{name}/write-gap"), run.longest_gap());
            results.add(kind, &format!("{name}/slowest-request"), run.durations().percentile(100.0));
            results.add(kind, &format!("{name}/failed-requests"), run.failures() as f64);
        }
    }
    Ok(())
}

async fn measure_memory(plane: &LocalPlane, direct: &Direct, results: &mut Results) -> Result<()> {
    let server = plane.instance(PROXIED).await;
    for (kind, quantity, pid) in [
        (Kind::Pilothouse, "crds/supervisor-memory", server.supervisor_pid),
        (Kind::Pilothouse, "crds/server-memory", server.pid),
        (Kind::PlainPods, "crds/server-memory", Some(direct.pid())),
    ] {
        let usage = usage::during(&[pid.context("the process is not running")?], async {}).await?;
        results.add(kind, quantity, usage.memory);
    }
    Ok(())
}

async fn connect_both(
    [direct, proxied]: Sides<'_>,
    name: &str,
    count: usize,
    work: Work,
) -> Result<[Clients; 2]> {
    Ok([
        Clients::connect(direct, &format!("{name}-direct"), count, work).await?,
        Clients::connect(proxied, &format!("{name}-proxied"), count, work).await?,
    ])
}
