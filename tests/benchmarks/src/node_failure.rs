//! Measures what client-go clients and workers notice when a node with one of two API servers dies.

use std::time::Duration;

use anyhow::Result;
use management_cluster::HOSTED_API;
use test_harness::hosted::gateway::{PORT, host_names, routed, start_traefik};
use test_harness::hosted::node_failure::{
    OpenLoopClients, SHORT_KEEPALIVE, WorkerRecovery, placement, until_monitored,
};
use test_harness::hosted::{HostedPlane, TestNodes, WORKER_TIMEOUT, node_of, with_release_on};
use test_harness::with_slow_polling;

use crate::builds::{self, Builds};
use crate::page::Page;
use crate::sample::Sample;
use crate::timeout::with_timeout;

/// Kubernetes notices a dead node within 55 s.
const DURATION: Duration = Duration::from_secs(60);

/// Options of the node failure benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Parts to measure. Other parts keep their saved results
    #[arg(long, value_delimiter = ',', default_value = "clients,workers")]
    parts: Vec<Part>,
    /// Number of measurements of each case
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    builds: Builds,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Part {
    /// Failed requests of client-go clients, only with this build
    Clients,
    /// The time until a new Pod answers through its Service
    Workers,
}

/// Runs the benchmark. Publishes the results after each part.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let mut page = Page::saved("node-failure")?;
    let typical = Duration::from_mins(8) * arguments.rounds * arguments.parts.len() as u32;
    let parts = async {
        for part in &arguments.parts {
            match part {
                Part::Clients => Box::pin(clients(arguments.rounds, &mut page)).await?,
                Part::Workers => Box::pin(workers(arguments, &mut page)).await,
            }
            page.publish()?;
        }
        Ok(())
    };
    with_timeout(typical, typical * 3, parts).await
}

async fn workers(arguments: &Arguments, page: &mut Page) {
    let builds = arguments.builds.all();
    let mut results = vec![Vec::new(); builds.len()];
    for round in 1..=arguments.rounds {
        for (build, rounds) in builds.iter().zip(&mut results) {
            println!("round {round}: {}", builds::name(build));
            rounds.push(Box::pin(WorkerRecovery::measure("bench-node-failure", build)).await);
        }
    }

    let row = |name: &str, time: fn(&WorkerRecovery) -> Duration| {
        let seconds = |rounds: &[WorkerRecovery]| Sample::of(rounds, |round| time(round).as_secs_f64());
        let this = seconds(&results[0]);
        if let Some(other) = results.get(1) {
            builds::print_comparison(name, &this, &seconds(other));
        }
        [name.to_owned(), this.summary(1)]
    };
    let rows = [
        row("The dead node has left the API servers' Service", |it| it.left_service),
        row("The new Pod runs", |it| it.after_failure.runs),
        row("Its Service's name resolves", |it| it.after_failure.resolves),
        row("Its Service's address answers", |it| it.after_failure.answers),
        row("**The Pod runs, and answers through its Service**", |it| it.after_failure.total()),
        row("The same without a failure", |it| it.healthy.total()),
    ];

    page.table("workers", &["Event", "Seconds"], rows);
    page.describe_this_run("workers-run", &format!("Rounds: {}.", arguments.rounds));
}

async fn clients(rounds: u32, page: &mut Page) -> Result<()> {
    let mut rows = Vec::new();
    for (evicts, kills_leader) in [(false, false), (true, false), (true, true)].repeat(rounds as usize) {
        let (nodes, directory) = (TestNodes::own("bench-node-failure", |_| ()).await, tempfile::tempdir()?);
        let _traefik = start_traefik(&nodes.cluster, directory.path()).await;
        let values = format!("--set={},certificateAuthority.evictUnreachablePods={evicts}", placement());
        let values = [values.as_str(), &routed("tenant")];
        with_slow_polling(Box::pin(with_release_on(nodes, &values, 12, async |plane, _| {
            rows.push(Box::pin(measure(plane, evicts, kills_leader)).await);
        })))
        .await;
    }
    let header = [
        "Eviction",
        "etcd member on the node",
        "Clients",
        "Failed new connections",
        "Failed requests on open connections",
    ];
    page.describe_this_run("run", "Each row is one run.");
    page.table("failures", &header, rows.into_iter().collect::<Result<Vec<_>>>()?.concat());
    Ok(())
}

async fn measure(plane: &HostedPlane<'_>, evicts: bool, kills_leader: bool) -> Result<Vec<[String; 5]>> {
    // Node 1 runs the clients and Traefik.
    while kills_leader && node_of(&plane.etcd_leader().await) == 1 {
        plane.kill_child(&plane.etcd_leader().await).await;
        plane.until_healthy(WORKER_TIMEOUT).await;
    }
    if evicts {
        until_monitored(plane).await;
    }

    let victim = if (node_of(&plane.etcd_leader().await) == 2) == kills_leader { 2 } else { 3 };
    let service = (plane.hosted.server(), plane.hosted.server_name());
    let (gateway, [name, ..]) = (format!("https://{}:{PORT}", HOSTED_API.ip()), host_names("tenant"));
    let (default, short, routed) = tokio::join!(
        OpenLoopClients::start(plane, service, &[], DURATION),
        OpenLoopClients::start(plane, service, &SHORT_KEEPALIVE, DURATION),
        OpenLoopClients::start(plane, (&gateway, &name), &[], DURATION),
    );

    plane.cluster.kill_node(victim).await?;

    let mut rows = Vec::new();
    for (path, clients) in
        [("kube-proxy", default), ("kube-proxy, short keepalive", short), ("Gateway", routed)]
    {
        let outcome = clients.finish().await;
        println!("{path}: {outcome:?}");
        let [new, open] =
            [outcome.new, outcome.open].map(|it| format!("{} in {:.0} s", it.failed, it.last_failure));
        let (eviction, role) =
            (if evicts { "On" } else { "Off" }, if kills_leader { "Leader" } else { "Follower" });
        rows.push([eviction.to_owned(), role.to_owned(), path.to_owned(), new, open]);
    }
    Ok(rows)
}
