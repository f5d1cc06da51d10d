//! Polls a release from a Pod in its namespace, for `helm test` and for the chart's wait Job.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use base_names::{Component, ReleaseObjects, labels};
use base_telemetry::error_chain;
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use net::health::HealthClient;
use net::management_api::{ManagementApi, ManagementError, list};
use tokio::time::{Instant, sleep};

use crate::release::{Answer, NoAnswer, Observation, status_port};

const INTERVAL: Duration = Duration::from_secs(2);

/// What the test has found.
#[derive(Debug)]
pub struct TestOutcome {
    /// Whether the release has passed the check.
    pub passed: bool,
    /// The output of `pilothouse status`, or why the release cannot be read. Ends with a newline.
    pub output: String,
}

/// Passes observations of the release to `judge` until it breaks, or until `timeout`. Returns the last
/// outcome. A release that cannot be read is polled again.
pub(crate) async fn poll_release(
    api: &ManagementApi,
    health: &HealthClient,
    release: &str,
    timeout: Duration,
    mut judge: impl FnMut(Observation) -> ControlFlow<TestOutcome, TestOutcome>,
) -> TestOutcome {
    let deadline = Instant::now() + timeout;
    loop {
        let outcome = match Box::pin(observe(api, health, release)).await {
            Ok(observation) => match judge(observation) {
                ControlFlow::Break(outcome) => return outcome,
                ControlFlow::Continue(outcome) => outcome,
            },
            Err(error) => TestOutcome { passed: false, output: error_chain(&error) + "\n" },
        };

        if Instant::now() >= deadline {
            return outcome;
        }
        sleep(INTERVAL).await;
    }
}

async fn observe(
    api: &ManagementApi,
    health: &HealthClient,
    release: &str,
) -> Result<Observation, ManagementError> {
    let selector = labels::selector(&ReleaseObjects::of(release), &Component::ALL);
    let deployments = list(api, &selector).await?;
    let stateful_sets = list(api, &selector).await?;
    let mut observation = Observation { deployments, stateful_sets, ..Observation::default() };
    if observation.needs_claims() {
        observation.claims = list(api, &selector).await?;
    }
    // The Pods come last. Ready Pods from before a rollout would hide that it has begun.
    let pods: Vec<Pod> = list(api, &selector).await?;

    let answers = join_all(pods.iter().map(|pod| request_status(health, pod))).await;
    let answers: BTreeMap<_, _> = answers.into_iter().flatten().collect();

    // `evictions` and `pause_record` stay empty, because a GitOps tool rolls back a change whose
    // test fails. Old Events would fail the very change that ends the evictions, and an incomplete
    // backup would roll back a pause.
    Ok(Observation { pods, answers, ..observation })
}

/// Returns the Pod's name with its answer, if its supervisor runs.
async fn request_status(health: &HealthClient, pod: &Pod) -> Option<(String, Answer)> {
    let host = pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?;
    let address = std::net::SocketAddr::new(host, status_port(pod)?);
    let answer = health.status(&format!("http://{address}")).await;
    Some((pod.metadata.name.clone()?, answer.map(Box::new).map_err(NoAnswer::new)))
}
