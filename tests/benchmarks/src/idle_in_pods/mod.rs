//! Compares the idle cost of the default install with that of plain Pods.
//!
//! All sides run at the same time, so that the machine's drift affects them equally. Each side has
//! its own node, so that the work of a kubelet and a container runtime belongs to one side.

mod processes;
mod requests;
mod tables;

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::join_all;
use management_cluster::{ComponentVersions, ManagementCluster};
use serde_json::json;
use test_harness::hosted::{Helm, HostedApi, HostedPlane, Release, Tenant, TestNodes, helm_binary};
use test_harness::{Build, with_slow_polling};
use tokio::time::sleep;

use self::requests::Counters;
use self::tables::Cost;
use crate::baseline::{self, Baseline, Images};
use crate::builds::{self, Builds};
use crate::page::Page;
use crate::timeout::with_timeout;
use crate::{machine, usage};

/// Timeout for an install on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The number of Pods with the chart's default values.
const PODS: usize = 14;
const ETCD_METRICS_PORT: u16 = 2382;
/// Runs the management cluster's CoreDNS, whose probes must not count for a side.
const DNS_NODE: &str = "node-1";
/// Shows what a node uses without Pods. The nodes of the sides follow it.
const EMPTY_NODE: u8 = 2;

/// Options of the benchmark of idle Pods.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    builds: Builds,
    /// Also measure this build with these values, in the format of Helm's --set. Can be repeated.
    /// The results are only printed
    #[arg(long, value_name = "VALUES")]
    variant: Vec<String>,
    /// Leave out the plain Pods, and do not update the page
    #[arg(long)]
    no_baseline: bool,
    /// Number of measurements
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Time between the last install and the first measurement
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = humantime::parse_duration)]
    settle_time: Duration,
    /// Duration of one measurement. The default is the time between forced garbage collections in Go
    #[arg(long, default_value = "2m", value_name = "DURATION", value_parser = humantime::parse_duration)]
    round_time: Duration,
}

/// A control plane to measure.
struct Side {
    name: String,
    node: u8,
    /// `None` for plain Pods.
    build: Option<Build>,
    /// An additional value of Helm's `--set`.
    values: Option<String>,
}

impl Arguments {
    /// Returns the sides. Plain Pods and this build come first.
    fn sides(&self) -> Vec<Side> {
        let mut sides = Vec::new();
        let mut add = |name: &str, build, values| {
            let node = EMPTY_NODE + 1 + sides.len() as u8;
            sides.push(Side { name: name.to_owned(), node, build, values });
        };
        if !self.no_baseline {
            add("Plain Pods", None, None);
        }
        for build in self.builds.all() {
            add(builds::name(&build), Some(build), None);
        }
        for (index, values) in self.variant.iter().enumerate() {
            add(&format!("Variant {}", index + 1), Some(Build::This), Some(values.clone()));
        }
        sides
    }
}

/// Runs the benchmark. Prints and publishes the means so far after each round.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let sides = arguments.sides();
    let setup = Duration::from_mins(1 + sides.len() as u64);
    let typical = setup + arguments.settle_time + arguments.round_time * arguments.rounds;
    let work = with_slow_polling(Box::pin(install_and_measure(arguments, &sides)));
    with_timeout(typical, typical * 3, work).await
}

async fn install_and_measure(arguments: &Arguments, sides: &[Side]) -> Result<()> {
    let nodes = TestNodes::own("bench-idle", |options| {
        options.nodes = EMPTY_NODE + sides.len() as u8;
        options.volumes_per_node = 4;
        options.images.clear();
    })
    .await;
    let cluster = &nodes.cluster;
    let pod = json!({ "nodeSelector": { "kubernetes.io/hostname": DNS_NODE } });
    let patch = json!({ "spec": { "template": { "spec": pod } } }).to_string();
    cluster.kubectl(["--namespace=kube-system", "patch", "deployment/coredns", "--patch", &patch]).await?;
    cluster.kubectl(["--namespace=kube-system", "rollout", "status", "deployment/coredns"]).await?;

    let mut tenants = Vec::new();
    for side in sides {
        let tenant = Tenant::new(&cluster.kubeconfig(), &format!("side-{}", side.node)).await;
        tenants.push((Helm::new(helm_binary(), tenant.kubeconfig()), tenant));
    }
    let mut releases = Vec::new();
    for (side, (helm, tenant)) in sides.iter().zip(&tenants) {
        releases.push(side.install(cluster, tenant, helm).await?);
    }
    let mut installed = Vec::new();
    for (side, (release, pods)) in sides.iter().zip(releases) {
        release.until_ready(pods, TIMEOUT).await;
        println!("{}: {pods} Pods are ready", side.name);
        installed.push((HostedApi::new(cluster, release.tenant(), &release, TIMEOUT).await, release, pods));
    }
    let planes: Vec<_> = installed
        .iter()
        .map(|(hosted, release, pods)| HostedPlane { cluster, release, hosted, pods: *pods })
        .collect();

    sleep(arguments.settle_time).await;
    let mut costs: Vec<Cost> = sides.iter().map(|side| Cost::new(&side.name)).collect();
    for round in 1..=arguments.rounds {
        let exited = measure(arguments.round_time, sides, &planes, &mut costs).await?;
        let conditions = format!(
            "Means over {} s, beginning {} s after the last install. Control planes on the machine: {}.",
            (arguments.round_time * round).as_secs(),
            arguments.settle_time.as_secs(),
            sides.len()
        );
        let page = || Page::of_this_run("idle-in-pods", &conditions);
        tables::fill(page(), &costs).print();
        ensure!(exited.is_empty(), "the results are invalid, because these processes exited: {exited:?}");
        if !arguments.no_baseline {
            tables::fill(page(), &costs[..2]).publish()?;
        }
    }
    Ok(())
}

/// Adds one round to `costs`. Returns the names of the processes that exited during it.
async fn measure(
    period: Duration,
    sides: &[Side],
    planes: &[HostedPlane<'_>],
    costs: &mut [Cost],
) -> Result<Vec<String>> {
    let mut groups = vec![processes::of_node(planes[0].cluster, EMPTY_NODE)?];
    let mut counters = Vec::new();
    // The metrics are read outside the period, because a scrape costs CPU time.
    for (side, plane) in sides.iter().zip(planes) {
        let pods = processes::of_pods(plane, side.build.is_some()).await?;
        groups.push([pods, processes::of_node(plane.cluster, side.node)?].concat());
        let etcd_port = if side.build.is_some() { ETCD_METRICS_PORT } else { baseline::ETCD_HEALTH_PORT };
        counters.push(Counters::read(plane, etcd_port).await?);
    }

    println!("measuring for {period:?}");
    let all = join_all(groups.iter().map(|group| usage::during(group, sleep(period))));
    let (mut usages, busy) = machine::busy_during(all).await?;

    let ((), empty_node) = usages.remove(0);
    let empty_millicores = empty_node.total(|process| process.millicores);
    println!("the machine was {busy:.0}% busy, and an empty node used {empty_millicores:.0} millicores");

    let mut exited = Vec::new();
    for (index, ((), usage)) in usages.iter().enumerate() {
        costs[index].add_round(usage, &empty_node, counters[index].rates_since(&planes[index]).await?);
        exited.extend(usage.exited().iter().map(|name| format!("{}: {name}", sides[index].name)));
    }
    Ok(exited)
}

impl Side {
    /// Runs `helm install`. Returns the release and the number of its Pods.
    async fn install<'a>(
        &self,
        cluster: &ManagementCluster,
        tenant: &'a Tenant,
        helm: &'a Helm,
    ) -> Result<(Release<'a>, usize)> {
        let node = format!("node-{}", self.node);
        let versions = ComponentVersions::of(&test_harness::components()).await?;

        let Some(build) = &self.build else {
            let images = Images::loaded(tenant.administrator(), &versions).await?;
            let prepared = Baseline::prepare(tenant, &images, Some(&node), None).await?;
            let release = prepared.release(tenant, helm);
            release.install().await;
            return Ok((release, baseline::PODS));
        };

        cluster.load_images_into(self.node, &build.images()).await?;
        let required = [
            // Another build's chart can have other defaults.
            format!("kubernetesVersion={},etcd.version={}", versions.kubernetes, versions.etcd),
            format!(r"pods.nodeSelector.kubernetes\.io/hostname={node},etcd.pod.spreadOverNodes=None"),
            format!("etcd.storage.size=1Gi,etcd.quota=512Mi,etcd.metricsPort={ETCD_METRICS_PORT}"),
        ];
        let values: Vec<&str> =
            required.iter().chain(&self.values).flat_map(|values| ["--set", values.as_str()]).collect();
        let release = Release::new(tenant, helm, "demo", &values).with_build(build);
        release.install().await;
        Ok((release, PODS))
    }
}
