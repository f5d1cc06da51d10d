//! Compares a highly available control plane with and without supervisors while KWOK simulates a
//! large cluster.

mod health;
mod tables;

use std::time::Duration;

use anyhow::{Context as _, Result};
use net::tls::TlsFiles;
use test_harness::LocalPlane;

use self::health::Incidents;
use crate::bare::{self, Bare};
use crate::kwok::Cluster;
use crate::timeout::with_timeout;
use crate::usage::{self, Process, Usage};

/// With the default limits of 20 and 50 requests per second, both sides would be equally slow.
const UNTHROTTLED: [&str; 2] = [
    "--set=controllerManager.extraArgs={--kube-api-qps=1000,--kube-api-burst=1000}",
    "--set=scheduler.extraArgs={--kube-api-qps=1000,--kube-api-burst=1000}",
];
/// The duration of one round with the default options on two cores.
const TYPICAL_ROUND: Duration = Duration::from_secs(400);

/// Options of the large tenant benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of measurements of each side
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Number of simulated nodes
    #[arg(long, default_value_t = 500)]
    nodes: usize,
    /// Number of Pods
    #[arg(long, default_value_t = 5000)]
    pods: usize,
    /// Time over which the CPU use is measured after all Pods are ready
    #[arg(long, default_value = "20s", value_name = "DURATION", value_parser = humantime::parse_duration)]
    steady_time: Duration,
}

/// One round of one side.
struct Measurement {
    /// From the first Deployment until every Pod has a node.
    scheduling: Usage,
    /// The number of Pods that were already running at that time.
    running: usize,
    /// From then until every Pod is ready.
    starting: Usage,
    /// Seconds from the first Deployment until every Pod is ready.
    ready_seconds: f64,
    /// After every Pod is ready.
    steady: Usage,
}

#[derive(Default)]
struct Results {
    bare: Vec<Measurement>,
    pilothouse: Vec<Measurement>,
    incidents: Incidents,
    /// The rounds that did not finish, with their errors.
    failures: Vec<String>,
}

/// Runs the benchmark and publishes its results.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let mut results = Results::default();
    let rounds = async {
        for round in 1..=arguments.rounds {
            let bare = measure_bare(arguments).await;
            let pilothouse = measure_pilothouse(arguments, &mut results.incidents).await;
            for (name, outcome, measured) in
                [("Bare", bare, &mut results.bare), ("Pilothouse", pilothouse, &mut results.pilothouse)]
            {
                // An overloaded side is a result, and the other rounds are still worth having.
                match outcome.with_context(|| format!("{name}, round {round}")) {
                    Ok(measurement) => measured.push(measurement),
                    Err(error) => {
                        println!("{error:#}");
                        results.failures.push(format!("{error:#}"));
                    }
                }
            }
        }
        Ok(())
    };
    let typical = TYPICAL_ROUND * arguments.rounds;
    with_timeout(typical, typical * 6, rounds).await?;
    anyhow::ensure!(
        !results.bare.is_empty() && !results.pilothouse.is_empty(),
        "a side finished no round; reduce --nodes and --pods"
    );
    tables::of(arguments, &results).publish()
}

async fn measure_bare(arguments: &Arguments) -> Result<Measurement> {
    // The template's data is kept, so that both sides have the same add-ons.
    let template = LocalPlane::ready(&UNTHROTTLED).await;
    let mut bare = Bare::from_template(template).await?;
    bare.start_in_order().await?;
    measure("bare", arguments, bare.server(), &bare.superuser(), &bare.processes()).await
}

async fn measure_pilothouse(arguments: &Arguments, incidents: &mut Incidents) -> Result<Measurement> {
    let plane = LocalPlane::ready(&UNTHROTTLED).await;
    let (server, files) = (format!("https://127.0.0.1:{}", plane.port()), bare::superuser(&plane));
    let processes = Process::all_of(&plane).await;
    incidents.record(&plane, Box::pin(measure("Pilothouse", arguments, &server, &files, &processes))).await?
}

async fn measure(
    side: &str,
    arguments: &Arguments,
    server: &str,
    files: &TlsFiles,
    processes: &[Process],
) -> Result<Measurement> {
    let cluster = Cluster::start(server, files).await?;
    cluster.add_nodes(arguments.nodes).await?;
    cluster.warm_up().await?;
    let began = tokio::time::Instant::now();
    let (scheduled, scheduling) = usage::during(processes, cluster.schedule(arguments.pods)).await;
    scheduled.with_context(|| format!("exited processes: {:?}", scheduling.exited()))?;
    let start =
        async { tokio::try_join!(cluster.running_pods(), cluster.until_pods_are_ready(arguments.pods)) };
    let (ready, starting) = usage::during(processes, start).await;
    let (running, ()) = ready?;
    let ready_seconds = began.elapsed().as_secs_f64();
    println!(
        "{side}: Pods are scheduled after {:.1} s, with {running} running, and ready after {ready_seconds:.1} s",
        scheduling.seconds
    );
    let ((), steady) = usage::during(processes, tokio::time::sleep(arguments.steady_time)).await;
    Ok(Measurement { scheduling, running, starting, ready_seconds, steady })
}
