//! Measures what webhooks, logs and aggregated APIs notice while the tunnel to workers changes.

mod traffic;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Error, Result, bail, ensure};
use base_names::Component;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, LogParams};
use test_harness::hosted::samples::{NAMESPACE, Samples};
use test_harness::hosted::{PodView, TestNodes, WORKER_TIMEOUT, Workers, node_of, with_workers};
use test_harness::{Change, Plane as _, eventually};
use tokio::time::{Instant, sleep};
use traffic::{Failures, Path, Traffic};

use crate::page::{Page, range};
use crate::sample::Sample;
use crate::timeout::with_timeout;

/// Options of the tunnel benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of measurements of each change
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// The typical duration of one round.
const ROUND: Duration = Duration::from_secs(600);
/// How long the load continues after a change. Agents notice a dead server within this time.
const COOL_DOWN: Duration = Duration::from_secs(15);
const AFTER_NODE_DEATH: Duration = Duration::from_secs(40);
/// The label of the agents' Pods.
const AGENTS: &str = "k8s-app=konnectivity-agent";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scenario {
    ApiServersRoll,
    ServersRoll,
    AgentsRoll,
    ServerNodeDies,
}

impl Scenario {
    /// The node does not come back, so it dies last.
    const ALL: [Self; 4] = [Self::ApiServersRoll, Self::ServersRoll, Self::AgentsRoll, Self::ServerNodeDies];

    fn name(self) -> &'static str {
        match self {
            Self::ApiServersRoll => "API servers roll",
            Self::ServersRoll => "Konnectivity servers roll",
            Self::AgentsRoll => "Agents roll",
            Self::ServerNodeDies => "The node of one konnectivity server dies",
        }
    }

    async fn make(self, workers: &Workers<'_>) -> Result<()> {
        match self {
            Self::ApiServersRoll => roll(workers, Component::KubeApiserver).await,
            Self::ServersRoll => roll(workers, Component::Konnectivity).await,
            Self::AgentsRoll => {
                let rollout =
                    |verb| ["--namespace=kube-system", "rollout", verb, "daemonset/konnectivity-agent"];
                workers.kubectl(&rollout("restart")).await.map_err(Error::msg)?;
                workers.until(&rollout("status")).await;
            }
            Self::ServerNodeDies => workers.plane.cluster.kill_node(2).await?,
        }
        // This is not a wait for a condition. It only keeps the load running.
        sleep(if self == Self::ServerNodeDies { AFTER_NODE_DEATH } else { COOL_DOWN }).await;
        Ok(())
    }
}

/// All measurements of a run.
#[derive(Default)]
struct Results {
    /// Seconds from `kubeadm join` to the first logs.
    first_logs: Sample,
    changes: BTreeMap<Scenario, Vec<Failures>>,
}

/// Runs the benchmark and publishes its results.
pub(crate) async fn run(&Arguments { rounds }: &Arguments) -> Result<()> {
    let mut results = Results::default();
    let measure = async {
        for _ in 0..rounds {
            Box::pin(install_and_measure(&mut results)).await?;
        }
        Ok(())
    };
    with_timeout(ROUND * rounds, ROUND * rounds * 3, measure).await?;
    tables(&results, rounds).publish()
}

fn tables(results: &Results, rounds: u32) -> Page {
    let rows = results.changes.iter().map(|(change, runs)| {
        let count = |of: &dyn Fn(&Failures) -> f64| Sample::of(runs, of).summary(0);
        let failed = |path| count(&|run| f64::from(run.failed.get(&path).copied().unwrap_or_default()));
        [
            change.name().to_owned(),
            count(&|run| run.sent as f64),
            failed(Path::Webhook),
            failed(Path::Logs),
            failed(Path::Aggregated),
            count(&|run| f64::from(run.disconnected)),
            range(&Sample::of(runs, |run| run.last), 1, "s"),
        ]
    });
    let header = [
        "Change",
        "Requests",
        "Failed webhook calls",
        "Failed logs",
        "Failed aggregated requests",
        "Broken connections",
        "Last failure starts after",
    ];
    let mut page = Page::of_this_run("tunnel", &format!("Rounds: {rounds}."));
    page.table("failures", &header, rows);
    page.table("join", &["From `kubeadm join` to the first logs"], [[range(&results.first_logs, 1, "s")]]);
    page
}

async fn install_and_measure(results: &mut Results) -> Result<()> {
    let nodes = TestNodes::own("tunnel", |it| it.nodes = 2).await;
    // Node 2 is kept for one konnectivity server, so that its death affects nothing else.
    nodes.cluster.kubectl(["cordon", "node-2"]).await?;
    with_workers(&nodes, &["etcd.replicas=3"], async |workers| measure(workers, results).await).await
}

async fn measure(workers: &Workers<'_>, results: &mut Results) -> Result<()> {
    let join_command = &workers.join_command().await;
    let client = test_harness::client(&workers.kubeconfig()).await;
    let started = Instant::now();
    let first_logs = async {
        tokio::time::timeout(WORKER_TIMEOUT, until_logs(&client)).await.context("no logs after the join")?;
        Ok(started.elapsed().as_secs_f64())
    };
    let joined = async { workers.machines[0].join(join_command).await.map_err(Error::from) };
    let (_, seconds) = tokio::try_join!(joined, first_logs)?;
    println!("first logs {seconds:.1} s after `kubeadm join`");
    results.first_logs.0.push(seconds);
    workers.machines[1].join(join_command).await?;
    let samples = Samples::generate();
    workers.apply(&samples.workloads).await;
    workers.until(&["--namespace", NAMESPACE, "rollout", "status", "deployments", "--timeout=30s"]).await;
    workers.apply(&samples.registrations).await;
    for change in Scenario::ALL {
        if change == Scenario::ServerNodeDies {
            move_one_server(workers).await?;
        }
        let traffic = Traffic::new(&client).await?;
        traffic.until_steady().await;
        let failures = traffic.during(change.make(workers)).await?;
        println!("{}: {failures:#?}", change.name());
        results.changes.entry(change).or_default().push(failures);
    }
    Ok(())
}

/// Returns when the log of an agent, the first Pod on a node, can be read.
async fn until_logs(client: &kube::Client) {
    let pods = Api::<Pod>::namespaced(client.clone(), "kube-system");
    loop {
        for pod in pods.list(&ListParams::default().labels(AGENTS)).await.into_iter().flatten() {
            let (name, all) = (pod.metadata.name.unwrap_or_default(), LogParams::default());
            // Without an agent, a request can hang.
            let read = tokio::time::timeout(Duration::from_secs(2), pods.logs(&name, &all)).await;
            if matches!(read, Ok(Ok(_))) {
                return;
            }
        }
        sleep(Duration::from_millis(200)).await;
    }
}

async fn roll(workers: &Workers<'_>, component: Component) {
    workers.plane.apply(&Change::Restart(component)).await;
    workers.plane.release.until_ready(workers.plane.pods, WORKER_TIMEOUT).await;
}

/// Moves a konnectivity server to node 2, and makes it the one that carries the open connections.
async fn move_one_server(workers: &Workers<'_>) -> Result<()> {
    let plane = &workers.plane;
    plane.uncordon(2).await;
    plane.cluster.kubectl(["cordon", "node-1"]).await?;
    let servers = plane.pods_of(Component::Konnectivity).await;
    let [first, second] = servers.as_slice() else { bail!("expected two servers: {servers:?}") };
    replace(workers, first).await?;
    plane.uncordon(1).await;
    plane.cluster.kubectl(["cordon", "node-2"]).await?;
    // The API servers keep their connections to webhooks and kubelets, which all use this server
    // now. Without its replacement, no request would notice the death of the other one.
    let traffic = Traffic::new(&test_harness::client(&workers.kubeconfig()).await).await?;
    traffic.during(replace(workers, second)).await?;
    let servers = plane.pods_of(Component::Konnectivity).await;
    ensure!(servers.iter().any(|pod| node_of(pod) == 2), "no server is on node 2: {servers:?}");
    Ok(())
}

/// Deletes a konnectivity server, and waits until both agents are connected to both servers again.
async fn replace(workers: &Workers<'_>, server: &PodView) -> Result<()> {
    let plane = &workers.plane;
    workers.tenant.kubectl(&["delete", "pod", &server.name]).await.map_err(Error::msg)?;
    plane.until_healthy(WORKER_TIMEOUT).await;
    for server in plane.pods_of(Component::Konnectivity).await {
        eventually("both agents are connected", WORKER_TIMEOUT, async || {
            let signals = plane.document(&server).await?.signals;
            if signals.agents == Some(2) { Ok(()) } else { Err(format!("{signals:?}")) }
        })
        .await;
    }
    Ok(())
}
