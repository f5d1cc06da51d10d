//! The requests with which a supervisor learns about its API server and the other replicas.

use base_names::Serving;
use base_names::timings::health::{LATE_AFTER, READ_TIMEOUT};
use net::health::HealthClient;
use supervisor_runtime::Context;
use supervisor_runtime::probes::health::{HealthProbe, HealthResponse};
use tokio::time::Instant;

use crate::apiserver::etcd::read::{EtcdQuorum, EtcdReader};
use crate::apiserver::health::decision::Probe;
use crate::apiserver::health::flow_control::MainClient;
use crate::apiserver::health::probes::Surroundings;

/// The object of [`Probe::Object`], which kube-apiserver itself maintains. With two CA certificates,
/// it needs more than one packet, so the read also finds a wrong MTU.
const OBJECT_PATH: &str = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";

/// The real [`Surroundings`].
#[derive(Debug)]
pub(crate) struct Requests {
    /// Has the child's URL without a path.
    pub(crate) child: HealthProbe,
    pub(crate) etcd: EtcdQuorum,
    pub(crate) etcd_reader: EtcdReader,
    pub(crate) supervisors: HealthClient,
    pub(crate) main_client: MainClient,
    pub(crate) context: Context,
}

impl Requests {
    /// Returns whether the operator has set the timeout of the check `etcd-readiness`.
    fn has_own_readycheck_timeout(&self) -> bool {
        let arguments = &self.context.child.extra_arguments;
        arguments.iter().any(|it| it.replace('_', "-").starts_with("--etcd-readycheck-timeout"))
    }

    /// Returns whether a read by the supervisor itself succeeds, but late.
    async fn etcd_is_slow(&self) -> bool {
        let began = Instant::now();
        Box::pin(self.etcd_reader.read(&self.etcd)).await.is_ok() && began.elapsed() >= LATE_AFTER
    }
}

impl Surroundings for Requests {
    async fn probe(&self, probe: Probe) -> HealthResponse {
        // The checks `etcd` and `etcd-readiness` send the same read, so one is enough. The latter
        // reuses its result for half of its timeout, which would hide a lost etcd if the operator
        // has raised that.
        let path = match probe {
            Probe::Readyz if self.has_own_readycheck_timeout() => {
                &format!("/readyz?exclude=etcd-readiness&timeout={READ_TIMEOUT:?}")
            }
            Probe::Readyz => "/readyz?exclude=etcd",
            Probe::Object => &format!("{OBJECT_PATH}?timeout={READ_TIMEOUT:?}"),
            Probe::Livez => "/livez?exclude=etcd",
        };
        let response = self.child.get(path).await;

        // An adopted API server can deny the object. A late read of our own then shows that etcd is
        // only slow.
        let is_denied = response.is_denied() || response == HealthResponse::Other(401);
        if probe == Probe::Object && is_denied && self.etcd_is_slow().await {
            return HealthResponse::Healthy;
        }
        response
    }

    async fn find_replica(&self, least: Serving) -> bool {
        // If the lookup fails, no replica is found.
        let urls = self.context.replicas.health_urls().await.unwrap_or_default();
        self.supervisors.any(urls, |it| it.serves(least)).await
    }

    fn etcd_stalls(&self) -> bool {
        self.etcd.proxy.as_ref().is_some_and(|it| it.watch.is_stalled())
    }

    fn etcd_is_single(&self) -> bool {
        self.etcd.is_single_member()
    }

    fn restart(&self, why: &str) {
        self.context.restart_requester.request(why);
    }

    fn main_client(&self) -> Option<String> {
        self.main_client.borrow().clone()
    }
}
