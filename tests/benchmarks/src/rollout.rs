//! Measures installs and rollouts, from the start of Helm until `pilothouse wait` returns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Error, Result};
use base_names::Component;
use management_cluster::ComponentVersions;
use test_harness::hosted::{Helm, HostedApi, HostedPlane, Release, Tenant, TestNodes, helm_binary};
use test_harness::{Build, Writer, eventually, with_slow_polling};
use tokio::time::{Instant, sleep};

use crate::baseline::{self, Baseline, Images};
use crate::builds::Builds;
use crate::cleanup::remove;
use crate::page::{Page, ratio};
use crate::sample::Sample;
use crate::timeout::with_timeout;

const TIMEOUT: Duration = Duration::from_secs(300);
/// The resolution of the times that come from Pods.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PATCH_UPGRADE: &str =
    "--set=apiServer.pod.annotations.a=b,controllerManager.pod.annotations.a=b,scheduler.pod.annotations.a=b";
const EVERY_POD: &str = "--set=pods.annotations.c=d";

/// The rows of the table, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Row {
    Install,
    InstallPlain,
    InstallSmall,
    PatchUpgrade,
    EveryPod,
    OnlyMember,
}

impl Row {
    /// Returns the names of the total and of the step within it.
    fn names(self) -> [&'static str; 2] {
        const FIRST: &str = "The first new API server is Ready";
        match self {
            Self::Install => ["Install the defaults", FIRST],
            Self::InstallPlain => ["Install plain Pods, until all are Ready", FIRST],
            Self::InstallSmall => ["Install the small preset", FIRST],
            Self::PatchUpgrade => ["Replace the API servers and controllers", FIRST],
            Self::EveryPod => ["Replace every Pod", FIRST],
            Self::OnlyMember => {
                ["Pause in writes when the only etcd Pod is replaced", "The new Pod is Ready"]
            }
        }
    }
}

/// The total and the step of each measurement, in seconds.
type Times = BTreeMap<Row, Vec<[f64; 2]>>;

/// Options of the rollout benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of measurements of each build. Each has a new management cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    builds: Builds,
}

/// Runs the benchmark. Publishes the results after each round.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let builds = arguments.builds.all();
    let typical = Duration::from_mins(5) * arguments.rounds * builds.len() as u32;
    let rounds = async {
        let mut results = vec![Times::new(); builds.len()];
        for round in 1..=arguments.rounds {
            for (build, times) in builds.iter().zip(&mut results) {
                with_slow_polling(Box::pin(measure(build, round, times))).await?;
            }
            publish(&results, round)?;
        }
        Ok(())
    };
    with_timeout(typical, typical * 3, rounds).await
}

fn publish(results: &[Times], rounds: u32) -> Result<()> {
    let mut rows = Vec::new();
    for row in results[0].keys() {
        for (part, name) in row.names().into_iter().enumerate() {
            let samples: Vec<_> =
                results.iter().map(|it| Sample::of(&it[row], |times| times[part])).collect();
            let mut cells = vec![if part == 0 { format!("**{name}**") } else { name.to_owned() }];
            cells.extend(samples.iter().map(|it| it.summary(0)));
            cells.extend(samples.get(1).map(|other| ratio(&samples[0], other)));
            rows.push(cells);
        }
    }
    let mut page = Page::of_this_run("rollout", &format!("Rounds: {rounds}."));
    page.table("times", &["Seconds", "Pilothouse", "Other build", "Ratio"][..2 * results.len()], rows);
    page.publish()
}

async fn measure(build: &Build, round: u32, times: &mut Times) -> Result<()> {
    let nodes = TestNodes::own("bench-rollout", |it| it.images = build.images()).await;
    let mut record = |row: Row, [total, step]: [f64; 2]| {
        let ([name, step_name], build) = (row.names(), crate::builds::name(build));
        println!("round {round}: {build}: {name}: {total:.1} s. {step_name}: {step:.1} s");
        times.entry(row).or_default().push([total, step]);
    };

    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "small").await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let small = format!("--values={}", build.chart().join("values-small.yaml").display());
    let release = Release::new(&tenant, &helm, "demo", &[&small]).with_build(build);
    record(Row::InstallSmall, timed(&release, async || drop(release.install().await)).await?);
    let hosted = HostedApi::new(&nodes.cluster, &tenant, &release, TIMEOUT).await;
    let plane = HostedPlane { cluster: &nodes.cluster, release: &release, hosted: &hosted, pods: 7 };
    // The rounds meet the DNS cache of 30 s at different moments.
    sleep(Duration::from_secs(u64::from(round - 1) * 4 % 12)).await;
    for namespace in ["default", "kube-public"] {
        record(Row::OnlyMember, replace_only_member(&plane, namespace).await?);
    }
    remove(&[&tenant]).await?;

    record(Row::InstallPlain, install_plain_pods(&nodes).await?);

    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "defaults").await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let release = Release::new(&tenant, &helm, "demo", &[]).with_build(build);
    record(Row::Install, timed(&release, async || drop(release.install().await)).await?);
    for (row, values) in
        [(Row::PatchUpgrade, &[PATCH_UPGRADE][..]), (Row::EveryPod, &[PATCH_UPGRADE, EVERY_POD])]
    {
        record(row, timed(&release, async || drop(release.upgrade(&build.chart(), values).await)).await?);
    }
    Ok(nodes.cluster.down().await?)
}

/// Returns the seconds until all Pods are Ready, and until an API server is. The certificates exist before.
async fn install_plain_pods(nodes: &TestNodes) -> Result<[f64; 2]> {
    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "plain").await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let versions = ComponentVersions::of(&test_harness::components()).await?;
    let images = Images::loaded(tenant.administrator(), &versions).await?;
    let prepared = Baseline::prepare(&tenant, &images, None, None).await?;
    let release = prepared.release(&tenant, &helm);
    let began = Instant::now();
    release.install().await;
    let first = until_new_is_ready(&release, Component::KubeApiserver, &BTreeSet::new(), began).await;
    release.until_ready(baseline::PODS, TIMEOUT).await;
    let total = began.elapsed().as_secs_f64();
    remove(&[&tenant]).await?;
    Ok([total, first])
}

/// Returns the seconds until `wait` returns, and until a new API server is Ready.
async fn timed(release: &Release<'_>, helm: impl AsyncFnOnce()) -> Result<[f64; 2]> {
    let (old, began) = (uids(release).await, Instant::now());
    let total = async {
        helm().await;
        release.wait().await.map(|()| began.elapsed().as_secs_f64()).map_err(Error::msg)
    };
    let first = async { Ok(until_new_is_ready(release, Component::KubeApiserver, &old, began).await) };
    Ok(tokio::try_join!(total, first)?.into())
}

/// Returns the longest pause in writes to `namespace`, and the seconds until the new Pod is Ready.
async fn replace_only_member(plane: &HostedPlane<'_>, namespace: &str) -> Result<[f64; 2]> {
    let (client, _endpoint) = plane.client_of(&plane.pods_of(Component::KubeApiserver).await[0]).await;
    let writer = Writer::start(client, namespace, Duration::from_millis(100));
    let (old, began) = (uids(plane.release).await, Instant::now());
    let delete = ["delete", "pod", "demo-etcd-0", "--wait=false"];
    plane.release.tenant().kubectl(&delete).await.map_err(Error::msg)?;
    let ready = until_new_is_ready(plane.release, Component::Etcd, &old, began).await;
    let marker = ["annotate", "--overwrite", "namespace", namespace, "etcd=replaced", "--request-timeout=2s"];
    eventually("a write succeeds", TIMEOUT, async || plane.hosted.kubectl(1, &marker).await).await;
    plane.release.wait().await.map_err(Error::msg)?;
    Ok([writer.stop_and_check().await.longest_gap.as_secs_f64(), ready])
}

async fn uids(release: &Release<'_>) -> BTreeSet<String> {
    release.pods().await.into_iter().map(|pod| pod.uid).collect()
}

async fn until_new_is_ready(
    release: &Release<'_>,
    of: Component,
    old: &BTreeSet<String>,
    began: Instant,
) -> f64 {
    while !release
        .pods()
        .await
        .iter()
        .any(|it| it.component == of.name() && it.ready && !old.contains(&it.uid))
    {
        sleep(POLL_INTERVAL).await;
    }
    began.elapsed().as_secs_f64()
}
