//! Times one install, in the same way for the baseline and Pilothouse. A client on a node polls the
//! API through the Service, and the management cluster reports Pod readiness.

use std::time::Duration;

use anyhow::{Context as _, Result};
use management_cluster::ManagementCluster;
use test_harness::NetworkNamespace;
use test_harness::hosted::{HostedApi, Release, Tenant};
use tokio::time::{Instant, sleep, timeout, timeout_at};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Long enough for a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Observes installs.
#[derive(Clone, Copy)]
pub(crate) struct Observer<'a> {
    pub(crate) cluster: &'a ManagementCluster,
    /// A node's network namespace, from which Services are reachable.
    pub(crate) network: &'a NetworkNamespace,
    pub(crate) timeout: Duration,
}

/// Seconds since Helm started. `None` means that the step timed out.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Installation {
    /// Until Helm exited.
    pub(crate) helm: f64,
    /// Until /readyz returned 200 to the administrator through the Service.
    pub(crate) api_ready: Option<f64>,
    /// Until all Pods were Ready.
    pub(crate) all_ready: Option<f64>,
}

impl Observer<'_> {
    /// Installs the release and waits until the API and all Pods are ready, or until the timeout.
    pub(crate) async fn install(
        &self,
        tenant: &Tenant,
        release: &Release<'_>,
        pods: usize,
    ) -> Result<Installation> {
        let started = Instant::now();
        let deadline = started + self.timeout;
        let helm = release.install().await.took.as_secs_f64();
        // The inner waits panic at their own timeout, so it must be later than the deadline.
        let beyond = self.timeout * 2;
        let api = async {
            let hosted = HostedApi::new(self.cluster, tenant, release, beyond).await;
            let client = hosted.configuration().await;
            let ready_at = self.network.run(until_ready(client, deadline)).await?;
            anyhow::Ok(ready_at.map(|at| (at - started).as_secs_f64()))
        };
        let all = async {
            release.until_ready(pods, beyond).await;
            started.elapsed().as_secs_f64()
        };
        // Wait in sequence, because listing Pods ten times a second takes CPU from the install.
        // All Pods cannot be Ready before the API is.
        let api_ready = timeout_at(deadline, api).await.unwrap_or(Ok(None))?;
        let all_ready = timeout_at(deadline, all).await.ok();
        Ok(Installation { helm, api_ready, all_ready })
    }
}

/// Returns the time at which /readyz returned 200, or `None` after the deadline.
async fn until_ready(mut configuration: kube::Config, deadline: Instant) -> Result<Option<Instant>> {
    configuration.connect_timeout = Some(REQUEST_TIMEOUT);
    let client =
        kube::Client::try_from(configuration).context("cannot create a client for the hosted API")?;
    loop {
        let request = http::Request::get("/readyz").body(Vec::new())?;
        if matches!(timeout(REQUEST_TIMEOUT, client.request_text(request)).await, Ok(Ok(_))) {
            return Ok(Some(Instant::now()));
        }
        if Instant::now() >= deadline {
            return Ok(None);
        }
        sleep(POLL_INTERVAL).await;
    }
}
