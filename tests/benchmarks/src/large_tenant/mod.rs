//! Compares Pilothouse's default values with kubeadm's settings while KWOK simulates a large cluster.

mod health;
mod latency;
mod tables;

use std::time::Duration;

use anyhow::{Context as _, Result};
use net::tls::TlsFiles;
use test_harness::{LocalPlane, SMALLEST};

use self::health::Incidents;
use crate::bare::{self, Bare};
use crate::kwok::Cluster;
use crate::sample::Sample;
use crate::timeout::with_timeout;
use crate::usage::{self, Process, Usage};

/// Each part has its own tables, and leaves the others as they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// One Deployment with 1,000 Pods
    Deployment,
    /// The same with one replica of each component
    DeploymentSingle,
    /// Many nodes and Deployments
    Cluster,
}

/// What one round of a part does.
struct Workload {
    /// Arguments for `pilothouse up`.
    replicas: &'static [&'static str],
    nodes: usize,
    pods: usize,
    pods_per_deployment: usize,
    steady_time: Duration,
    /// The duration of both sides with the default options on two cores.
    typical_round: Duration,
}

impl Part {
    fn workload(self, arguments: &Arguments) -> Workload {
        let deployment = Workload {
            replicas: &[],
            nodes: 20,
            pods: 1000,
            pods_per_deployment: 1000,
            steady_time: Duration::ZERO,
            typical_round: Duration::from_secs(150),
        };
        match self {
            Self::Deployment => deployment,
            Self::DeploymentSingle => Workload { replicas: &SMALLEST, ..deployment },
            Self::Cluster => Workload {
                replicas: &[],
                nodes: arguments.nodes,
                pods: arguments.pods,
                pods_per_deployment: 100,
                steady_time: arguments.steady_time,
                typical_round: Duration::from_secs(600),
            },
        }
    }
}

/// Options of the large tenant benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Parts to measure. The other parts keep their results
    #[arg(long, value_delimiter = ',', default_value = "deployment,deployment-single,cluster")]
    parts: Vec<Part>,
    /// Measure only Pilothouse. This prints the comparisons, and publishes only the resources by component
    #[arg(long)]
    without_baseline: bool,
    /// Number of measurements of each side
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Number of simulated nodes in the part `cluster`
    #[arg(long, default_value_t = 500)]
    nodes: usize,
    /// Number of Pods in the part `cluster`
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
    /// Milliseconds of an ordinary client's requests, until every Pod is ready.
    requests: Sample,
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
    for part in &arguments.parts {
        let workload = part.workload(arguments);
        let results = Box::pin(measure_rounds(arguments, &workload)).await?;
        tables::publish(*part, &workload, &results)?;
    }
    Ok(())
}

async fn measure_rounds(arguments: &Arguments, workload: &Workload) -> Result<Results> {
    let mut results = Results::default();
    let rounds = async {
        for round in 1..=arguments.rounds {
            let bare = if arguments.without_baseline { None } else { Some(measure_bare(workload).await) };
            let pilothouse = Some(measure_pilothouse(workload, &mut results.incidents).await);

            for (name, outcome, measured) in
                [("Bare", bare, &mut results.bare), ("Pilothouse", pilothouse, &mut results.pilothouse)]
            {
                let Some(outcome) = outcome else { continue };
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

    let typical = workload.typical_round * arguments.rounds;
    with_timeout(typical, typical * 6, rounds).await?;

    anyhow::ensure!(
        (arguments.without_baseline || !results.bare.is_empty()) && !results.pilothouse.is_empty(),
        "a side finished no round; reduce --nodes and --pods"
    );
    Ok(results)
}

async fn measure_bare(workload: &Workload) -> Result<Measurement> {
    // The template's data is kept, so that both sides have the same add-ons.
    let template = LocalPlane::ready(workload.replicas).await;
    let mut bare = Bare::from_template(template).await?;
    bare.start_in_order().await?;
    Box::pin(measure("bare", workload, bare.server(), &bare.superuser(), &bare.processes())).await
}

async fn measure_pilothouse(workload: &Workload, incidents: &mut Incidents) -> Result<Measurement> {
    let plane = LocalPlane::ready(workload.replicas).await;
    let (server, files) = (format!("https://127.0.0.1:{}", plane.port()), bare::superuser(&plane));
    let processes = Process::all_of(&plane).await;
    incidents.record(&plane, Box::pin(measure("Pilothouse", workload, &server, &files, &processes))).await?
}

async fn measure(
    side: &str,
    workload: &Workload,
    server: &str,
    files: &TlsFiles,
    processes: &[Process],
) -> Result<Measurement> {
    let cluster = Cluster::start(server, files).await?;
    cluster.add_nodes(workload.nodes).await?;
    cluster.warm_up().await?;

    let load = Box::pin(async {
        let began = tokio::time::Instant::now();
        let (scheduled, scheduling) =
            usage::during(processes, cluster.schedule(workload.pods, workload.pods_per_deployment)).await;
        scheduled.with_context(|| format!("exited processes: {:?}", scheduling.exited()))?;

        let start =
            async { tokio::try_join!(cluster.running_pods(), cluster.until_pods_are_ready(workload.pods)) };
        let (ready, starting) = usage::during(processes, start).await;
        let (running, ()) = ready?;
        anyhow::Ok((scheduling, running, starting, began.elapsed().as_secs_f64()))
    });

    let (outcome, requests) = latency::during(cluster.client(), load).await?;
    let (scheduling, running, starting, ready_seconds) = outcome?;
    println!(
        "{side}: Pods are scheduled after {:.1} s, with {running} running, and ready after {ready_seconds:.1} s",
        scheduling.seconds
    );

    let ((), steady) = usage::during(processes, tokio::time::sleep(workload.steady_time)).await;
    Ok(Measurement { scheduling, running, starting, ready_seconds, steady, requests })
}
