//! Installs control planes that hibernate, measures them asleep, and wakes each in turn.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::api::ListParams;
use management_cluster::ManagementCluster;
use test_harness::hosted::{TestNodes, node_options};
use test_harness::{eventually, with_slow_polling};
use tokio::time::{Instant, sleep};

use super::NAME;
use super::capacity::Reserved;
use super::metrics::Metrics;
use super::planes::{self, Plane};
use super::usage::{Group, Usage};
use crate::sample::Sample;

/// The number of control planes that are installed at once.
const BATCH: usize = 5;
pub(super) const HIBERNATE: &str = "--set=hibernation.after=2s";
/// With the preset's requests, the six CPUs of the nodes do not hold 30 control planes.
const LOWER_REQUEST: &str = "--set=etcd.resources.requests.cpu=50m";
/// A new control plane stays awake until it has recorded its version.
const SLEEP_TIMEOUT: Duration = Duration::from_secs(300);
/// Lets the kubelets and the management cluster finish their work.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// The length of a measurement.
pub(super) const PERIOD: Duration = Duration::from_secs(30);

/// The results of a run.
pub(super) struct Results {
    pub(super) control_planes: u32,
    pub(super) reserved: Reserved,
    /// What all sleeping control planes together add to the empty management cluster.
    pub(super) asleep: Load,
    /// Seconds for each successful kubectl command.
    pub(super) wakes: Sample,
    /// The error of each failed kubectl command.
    pub(super) failures: Vec<String>,
    pub(super) restarts: i32,
}

/// The load on the machine and on the management API.
pub(super) struct Load {
    /// The CPU time during [`PERIOD`], and the memory at its end.
    pub(super) usage: Usage,
    pub(super) requests_per_second: f64,
    pub(super) watches: f64,
    pub(super) database_bytes: f64,
}

pub(super) async fn measure(control_planes: u32) -> Result<Results> {
    let nodes = TestNodes::own(NAME, node_options::fixed_directory).await;
    let cluster = &nodes.cluster;
    let empty = Load::measure(cluster).await?;
    let planes = Plane::prepare(cluster, control_planes).await;
    for (number, batch) in planes.chunks(BATCH).enumerate() {
        let mut values = vec![HIBERNATE];
        values.extend((number > 0).then_some(LOWER_REQUEST));
        planes::install(cluster, batch, &values).await?;
    }
    let reserved = reserved(planes.first().context("there is no control plane")?).await?;
    until_asleep().await;
    let asleep = Load::measure(cluster).await?.above(&empty);
    let exited = asleep.usage.of(Group::ExitedChildren).cpu_seconds;
    ensure!(exited <= 0.0 && awake_mebibytes()? <= 0.0, "a control plane woke without a client");
    println!("asleep: {:.1?}", asleep.usage);
    let (mut wakes, mut failures) = (Sample::default(), Vec::new());
    for plane in &planes {
        let (api, started) = (plane.api(cluster).await, Instant::now());
        let result = api.kubectl(1, &["create", "configmap", "woken", "--namespace=default"]).await;
        println!("{}: {result:?} after {:.1?}", plane.tenant.namespace(), started.elapsed());
        match result {
            Ok(_) => wakes.0.push(started.elapsed().as_secs_f64()),
            Err(error) => failures.push(format!("{}: {error}", plane.tenant.namespace())),
        }
        until_asleep().await;
    }
    let restarts = planes::restarts(cluster).await?;
    nodes.cluster.down().await?;
    Ok(Results { control_planes, reserved, asleep, wakes, failures, restarts })
}

/// Returns the memory of the children that hibernation has yet to freeze or stop.
fn awake_mebibytes() -> Result<f64> {
    Ok(Usage::unfrozen()?.sum(|group| matches!(group, Group::ApiServer | Group::Controllers)).mebibytes)
}

pub(super) async fn until_asleep() {
    with_slow_polling(eventually("all control planes are asleep", SLEEP_TIMEOUT, async || {
        let awake = awake_mebibytes()?;
        ensure!(awake <= 0.0, "API servers and controllers still use {awake:.0} MiB");
        Ok(())
    }))
    .await;
}

async fn reserved(plane: &Plane) -> Result<Reserved> {
    let pods = plane.tenant.objects::<Pod>().list(&ListParams::default().labels("!job-name")).await?.items;
    let services = plane.tenant.objects::<Service>().list(&ListParams::default()).await?.items;
    Reserved::by(&pods, services.len())
}

impl Load {
    async fn measure(cluster: &ManagementCluster) -> Result<Self> {
        sleep(SETTLE_TIME).await;
        let (metrics_before, started) = (Metrics::of(cluster).await?, Instant::now());
        let before = Usage::now()?;
        sleep(PERIOD).await;
        let mut usage = Usage::now()?;
        let (metrics, elapsed) = (Metrics::of(cluster).await?, started.elapsed());
        for (group, row) in &mut usage.0 {
            row.cpu_seconds -= before.of(*group).cpu_seconds;
        }
        // A scrape lacks this metric if etcd is slow to respond.
        let database_bytes = |metrics: &Metrics| metrics.sum("apiserver_storage_size_bytes");
        Ok(Self {
            usage,
            requests_per_second: (metrics.requests()? - metrics_before.requests()?) / elapsed.as_secs_f64(),
            watches: metrics.sum("apiserver_longrunning_requests")?,
            database_bytes: database_bytes(&metrics).or_else(|_| database_bytes(&metrics_before))?,
        })
    }

    fn above(&self, empty: &Self) -> Self {
        Self {
            usage: self.usage.since(&empty.usage),
            requests_per_second: self.requests_per_second - empty.requests_per_second,
            watches: self.watches - empty.watches,
            database_bytes: self.database_bytes - empty.database_bytes,
        }
    }
}
