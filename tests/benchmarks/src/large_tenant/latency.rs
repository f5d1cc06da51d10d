//! Measures the requests of an ordinary client while the controllers are busy.

use std::time::Duration;

use anyhow::{Context as _, Result};
use futures_util::StreamExt as _;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::time::{Instant, interval};

use crate::sample::Sample;

/// A request does not wait for the previous one, which would hide stalls.
const INTERVAL: Duration = Duration::from_millis(100);
const NAME: &str = "latency";

/// Returns the result of `work`, and the milliseconds of each request that began while it ran. A failed
/// request has an infinite time.
pub(super) async fn during<T>(client: kube::Client, work: impl Future<Output = T>) -> Result<(T, Sample)> {
    let maps = Api::<ConfigMap>::namespaced(client, "default");
    let map = serde_json::from_value(json!({"metadata": {"name": NAME}}))?;
    maps.create(&PostParams::default(), &map).await.context("cannot create a ConfigMap")?;
    let (mut work, mut ticks) = (Box::pin(work), interval(INTERVAL));
    let mut pending: FuturesUnordered<LocalBoxFuture<'_, f64>> = FuturesUnordered::new();
    let mut times: Vec<f64> = Vec::new();
    let result = loop {
        tokio::select! {
            result = &mut work => break result,
            _ = ticks.tick() => pending.push(Box::pin(request(&maps, times.len() + pending.len()))),
            Some(time) = pending.next() => times.push(time),
        }
    };
    times.extend(pending.collect::<Vec<f64>>().await);
    Ok((result, Sample(times)))
}

async fn request(maps: &Api<ConfigMap>, number: usize) -> f64 {
    let change = Patch::Merge(json!({"data": {"number": number.to_string()}}));
    let began = Instant::now();
    let succeeded = match number % 3 {
        0 => maps.get(NAME).await.is_ok(),
        1 => maps.list(&ListParams::default()).await.is_ok(),
        _ => maps.patch(NAME, &PatchParams::default(), &change).await.is_ok(),
    };
    if succeeded { began.elapsed().as_secs_f64() * 1e3 } else { f64::INFINITY }
}
