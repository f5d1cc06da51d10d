//! Compares a frozen control plane in Pods with a stopped one: the cost asleep, and a waking write.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use test_harness::hosted::{TestNodes, node_options};
use tokio::time::{Instant, sleep};

use super::NAME;
use super::hibernation::{HIBERNATE, until_asleep};
use super::planes::{self, Plane};
use super::usage::{Group, Usage};
use crate::page::{Page, range, ratio};
use crate::sample::Sample;

const ROUNDS: usize = 5;
/// The kernel counts CPU time in steps of 10 ms, which is 0.17 millicores in this time.
const PERIOD: Duration = Duration::from_mins(1);

pub(super) async fn measure() -> Result<Page> {
    let nodes = TestNodes::own(NAME, node_options::fixed_directory).await;
    let cluster = &nodes.cluster;
    let planes = Plane::prepare(cluster, 2).await;
    let (stop, freeze) = ([HIBERNATE], [HIBERNATE, "--set=hibernation.freezeFor=1d"]);
    tokio::try_join!(
        Box::pin(planes::install(cluster, &planes[..1], &stop)),
        Box::pin(planes::install(cluster, &planes[1..], &freeze)),
    )?;
    until_asleep().await;

    let pods = [planes[0].pod_uids().await?, planes[1].pod_uids().await?];
    let usage = || anyhow::Ok([Usage::of_pods(&pods[0])?, Usage::of_pods(&pods[1])?]);
    let before = usage()?;
    sleep(PERIOD).await;
    let after = usage()?;
    ensure!(after[1].of(Group::ApiServer).mebibytes > 0.0, "found no frozen API server: {after:?}");

    let mut wakes = [Sample::default(), Sample::default()];
    for round in 1..=ROUNDS {
        for (plane, sample) in planes.iter().zip(&mut wakes) {
            let (name, namespace) = (format!("wake-{round}"), plane.tenant.namespace());
            let (api, began) = (plane.api(cluster).await, Instant::now());
            let result = api.kubectl(1, &["create", "configmap", &name, "--namespace=default"]).await;
            result.map_err(|error| anyhow!("{namespace} did not wake: {error}"))?;
            sample.0.push(began.elapsed().as_secs_f64());
            println!("round {round}: {namespace} woke in {:.2?}", began.elapsed());
            until_asleep().await;
        }
    }
    nodes.cluster.down().await?;

    let rows = [(0, "Stopped"), (1, "Frozen")].map(|(side, name): (usize, &str)| {
        let (before, after) = (before[side].sum(|_| true), after[side].sum(|_| true));
        [
            name.to_owned(),
            range(&wakes[side], 2, "s"),
            ratio(&wakes[side], &wakes[0]),
            format!("{:.1}", 1000.0 * (after.cpu_seconds - before.cpu_seconds) / PERIOD.as_secs_f64()),
            format!("{:.0}", after.mebibytes),
        ]
    });
    let mut page = Page::of_this_run("wake", &format!("{ROUNDS} rounds. No write failed."));
    let header = ["API server", "Waking write", "Ratio", "CPU asleep (millicores)", "Memory asleep (MiB)"];
    page.table("wake", &header, rows);
    Ok(page)
}
