//! One installation on the clock, by the same eyes for the floor and for ours: the API by a client on a node through the
//! Service, Pods by what the management cluster says of them. Refuses to count seconds after its limit.

use std::time::Duration;

use anyhow::{Context as _, Result};
use hosted_tests::{HostedApi, NetworkNamespace, Release, Tenant};
use management_cluster::ManagementCluster;
use tokio::time::{Instant, sleep, timeout, timeout_at};

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// What a request may take on a machine on which ten API servers start.
const REQUEST_LIMIT: Duration = Duration::from_secs(2);

/// Where installations are watched from.
#[derive(Clone, Copy)]
pub(crate) struct Watch<'a> {
    pub(crate) cluster: &'a ManagementCluster,
    /// A node's, whose Service addresses are every Pod's.
    pub(crate) network: &'a NetworkNamespace,
    pub(crate) limit: Duration,
}

/// Seconds since helm was started; none for what did not come in time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Installation {
    /// Until helm returned.
    pub(crate) helm: f64,
    /// Until /readyz answered 200 to the administrator through the Service.
    pub(crate) api_ready: Option<f64>,
    /// Until all Pods were Ready.
    pub(crate) all_ready: Option<f64>,
}

impl Watch<'_> {
    /// Installs and watches until both have come, or the limit is over.
    pub(crate) async fn install(
        &self,
        tenant: &Tenant,
        release: &Release<'_>,
        pods: usize,
    ) -> Result<Installation> {
        let began = Instant::now();
        let deadline = began + self.limit;
        let helm = release.install().await.took.as_secs_f64();
        // What is waited for inside ends by panic at a limit of its own, which must not come first.
        let beyond = self.limit * 2;
        let api = async {
            let hosted = HostedApi::new(self.cluster, tenant, release, beyond).await;
            let client = hosted.configuration().await;
            let answers = self.network.run(until_answers(client, deadline)).await?;
            anyhow::Ok(answers.map(|at| (at - began).as_secs_f64()))
        };
        let all = async {
            release.until_ready(pods, beyond).await;
            began.elapsed().as_secs_f64()
        };
        // One after the other: listing all Pods ten times a second takes processor time from those that start. The API server
        // that answers is one of them, so all cannot be Ready before.
        let api_ready = timeout_at(deadline, api).await.unwrap_or(Ok(None))?;
        let all_ready = timeout_at(deadline, all).await.ok();
        Ok(Installation { helm, api_ready, all_ready })
    }
}

/// When /readyz answered 200, if it did in time.
async fn until_answers(mut configuration: kube::Config, deadline: Instant) -> Result<Option<Instant>> {
    configuration.connect_timeout = Some(REQUEST_LIMIT);
    let client = kube::Client::try_from(configuration).context("no client of the hosted control plane")?;
    loop {
        let request = http::Request::get("/readyz").body(Vec::new())?;
        if matches!(timeout(REQUEST_LIMIT, client.request_text(request)).await, Ok(Ok(_))) {
            return Ok(Some(Instant::now()));
        }
        if Instant::now() >= deadline {
            return Ok(None);
        }
        sleep(LOOK_EVERY).await;
    }
}
