//! Requests that need the tunnel, at a fixed rate and without retries.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use test_harness::eventually;
use test_harness::hosted::WORKER_TIMEOUT;
use test_harness::hosted::samples::{AGGREGATED_PATH, NAMESPACE, WEBHOOK_LABEL};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout};

/// A request that takes longer has failed. This is also a webhook's default timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// One second of the load: 20 webhook calls, 5 log requests and 5 requests to the aggregated API.
const PATTERN: [Path; 6] =
    [Path::Webhook, Path::Webhook, Path::Logs, Path::Webhook, Path::Webhook, Path::Aggregated];
const RATE: u32 = 30;

/// What a request reaches through the tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Path {
    Webhook,
    Logs,
    Aggregated,
}

/// The failed requests during one change.
#[derive(Debug, Default)]
pub(super) struct Failures {
    /// The number of all requests.
    pub(super) sent: usize,
    /// Requests that got an error from the API server, or no response in time.
    pub(super) failed: BTreeMap<Path, u32>,
    /// Requests whose connection to the API server broke or was rejected.
    pub(super) disconnected: u32,
    /// Seconds from the start of the change to the start of the last failed request.
    pub(super) last: f64,
    /// The number of failures by the end of their message.
    messages: BTreeMap<String, u32>,
}

#[derive(Clone)]
pub(super) struct Traffic {
    client: kube::Client,
    /// One Pod on each worker.
    pods: Vec<String>,
}

impl Traffic {
    pub(super) async fn new(client: &kube::Client) -> Result<Self> {
        let pods = Api::<Pod>::namespaced(client.clone(), NAMESPACE);
        let pods = pods.list(&ListParams::default().labels("app=web")).await?;
        let pods: Vec<_> = pods.into_iter().filter_map(|pod| pod.metadata.name).collect();
        ensure!(!pods.is_empty(), "the samples have no Pods");
        Ok(Self { client: client.clone(), pods })
    }

    /// Waits until a second's worth of concurrent requests succeeds.
    pub(super) async fn until_steady(&self) {
        eventually("all requests succeed", WORKER_TIMEOUT, async || {
            try_join_all((0..RATE as usize).map(|number| self.request(number))).await
        })
        .await;
    }

    /// Sends requests until `change` returns, and waits for the last responses.
    pub(super) async fn during(&self, change: impl Future<Output = Result<()>>) -> Result<Failures> {
        let (started, mut ticks) = (Instant::now(), interval(Duration::from_secs(1) / RATE));
        let (mut requests, mut change) = (JoinSet::new(), Box::pin(change));
        loop {
            tokio::select! {
                made = &mut change => break made?,
                _ = ticks.tick() => {
                    let (traffic, number, at) = (self.clone(), requests.len(), started.elapsed());
                    requests.spawn(async move { (number, at, traffic.request(number).await) });
                }
            }
        }
        let mut failures = Failures { sent: requests.len(), ..Failures::default() };
        for (number, at, result) in requests.join_all().await {
            let Err(error) = result else { continue };
            match error.downcast_ref() {
                Some(kube::Error::Service(_) | kube::Error::HyperError(_)) => failures.disconnected += 1,
                _ => *failures.failed.entry(PATTERN[number % PATTERN.len()]).or_default() += 1,
            }
            failures.last = failures.last.max(at.as_secs_f64());
            let message = error.root_cause().to_string().replace(|it: char| it.is_ascii_digit(), "");
            *failures.messages.entry(message.chars().take(240).collect()).or_default() += 1;
        }
        Ok(failures)
    }

    async fn request(&self, number: usize) -> Result<()> {
        let (request, expected) = match PATTERN[number % PATTERN.len()] {
            Path::Webhook => {
                let create = http::Request::post("/api/v1/namespaces/default/configmaps?dryRun=All");
                let object = br#"{"metadata": {"name": "probe"}}"#.to_vec();
                (create.header("content-type", "application/json").body(object)?, WEBHOOK_LABEL)
            }
            Path::Logs => {
                let pod = &self.pods[number / PATTERN.len() % self.pods.len()];
                let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{pod}/log");
                (http::Request::get(path).body(Vec::new())?, "Started HTTP server")
            }
            Path::Aggregated => {
                (http::Request::get(AGGREGATED_PATH).body(Vec::new())?, "ExternalMetricValueList")
            }
        };
        let body =
            timeout(REQUEST_TIMEOUT, self.client.request_text(request)).await.context("no response")??;
        ensure!(body.contains(expected), "the response lacks {expected:?}");
        Ok(())
    }
}
