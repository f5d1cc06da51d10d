//! The state that the jobs for nodes share, and the loop that maintains their objects.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::time::Duration;

use base_names::objects::VERSION_RECORD_KEY;
use base_telemetry::error_chain;
use base_wait::Backoff;
use k8s_openapi::api::core::v1::ConfigMap;
use net_health::StatusRegistry;
use net_management_api::{Followed, ManagementApi, follow};
use net_tls::{TlsFiles, kube_cause, kubernetes_client};
use pki_certificates::fingerprints_without_parents;
use supervisor_config::{Config, HostPort};
use supervisor_flags::Release;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::kubeadm::CLUSTER_INFO;
use crate::endpoints::advertised::Advertised;
use crate::node_inputs::{Network, NodeObjects};
use crate::reconcile::Reconciler;
use crate::reconcile::desired::{Desired, short_hash};

/// How often the inputs are compared. They are files and watched objects, so this sends no request.
const INPUT_INTERVAL: Duration = Duration::from_secs(5);
/// Drift is repaired within this time. It is long because a round takes about 35 requests.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// Longest pause after a failure, before jitter.
const MAX_BACKOFF: Duration = Duration::from_secs(8);
/// Timeout of the requests that precede a round.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The /statusz details that hold warnings.
pub(crate) const OBJECTS_WARNING: &str = "nodeObjects";
pub(crate) const REQUESTS_WARNING: &str = "kubeletCertificates";
pub(crate) const VERSIONS_WARNING: &str = "kubeletVersions";

/// The location of the version record (ADR 14).
pub(crate) enum VersionSource {
    /// There is no record, so the API server's own version is used.
    ApiServer,
    /// A file.
    File(PathBuf),
    /// A ConfigMap in the management cluster, by name.
    ConfigMap(ManagementApi, String),
}

/// Lets nodes join, runs their add-ons, and approves their serving certificates.
pub(crate) struct NodeSupport {
    /// The URL at which this process reaches the API servers.
    pub(crate) server: String,
    /// The client certificate, and the cluster CA bundle that nodes get.
    pub(crate) identity: TlsFiles,
    /// Receives the warnings and the number of nodes.
    pub(crate) registry: StatusRegistry,
    /// The name in kubeadm's configuration.
    pub(crate) cluster_name: String,
    /// The networks of the hosted cluster.
    pub(crate) network: Network,
    /// The operator's settings.
    pub(crate) settings: std::sync::Arc<Config>,
    /// The version that nodes and kube-proxy follow.
    pub(crate) version: VersionSource,
    /// The API servers' address for nodes. Without one, nodes cannot join with kubeadm.
    pub(crate) join: Advertised,
    /// The konnectivity servers' address, if there are any.
    pub(crate) tunnel: Advertised,
    /// More names and IP addresses of the control plane, which no kubelet may get.
    pub(crate) reserved_names: Vec<String>,
}

/// What the loops share.
#[derive(Default)]
pub(crate) struct Shared {
    /// The version that all API servers have reached.
    pub(crate) version: Cell<Option<Release>>,
    /// Notified when the version or the CA bundle changes.
    pub(crate) changed: Notify,
    /// The CA bundle that is known to be in cluster-info.
    pub(crate) published_bundle: RefCell<String>,
    /// The content of the version record's ConfigMap.
    record: Cell<Record>,
}

#[derive(Clone, Copy, Default)]
enum Record {
    #[default]
    Unread,
    Missing,
    At(Release),
}

/// What earlier rounds have found.
#[derive(Default)]
struct Known {
    /// The join address that the API servers' certificate was found to cover.
    verified: Option<HostPort>,
    bundle: String,
    pod_bundle_hash: String,
    /// The last list that was applied, and when.
    applied: Option<(Vec<Desired>, Instant)>,
}

impl NodeSupport {
    /// Sets a warning, or removes it if `message` is empty. Logs each new message.
    pub(crate) fn warn(&self, name: &str, message: &str) {
        if !message.is_empty() && self.registry.document().details.get(name).is_none_or(|it| it != message) {
            tracing::warn!("{message}");
        }
        self.registry.detail(name, message);
    }

    /// Returns the cluster CA bundle as PEM.
    pub(crate) fn bundle(&self) -> Result<String, String> {
        let path = &self.identity.authority;
        std::fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
    }

    pub(super) async fn watch_version(&self, shared: &Shared) {
        let VersionSource::ConfigMap(api, name) = &self.version else { return };
        follow::<ConfigMap>(api, name, |followed| match followed {
            Followed::Present(map) => {
                shared.record.set(record(map.data.as_ref().and_then(|data| data.get(VERSION_RECORD_KEY))));
            }
            Followed::Absent => shared.record.set(Record::Missing),
            Followed::Unavailable(_) => {}
        })
        .await;
    }

    pub(super) async fn maintain_objects(&self, shared: &Shared) {
        let reconciler = Reconciler::new(self.server.clone(), self.identity.clone());
        let mut backoff = Backoff::new(Duration::from_millis(500), MAX_BACKOFF);
        let mut known = Known::default();
        loop {
            let result = self.round(&reconciler, shared, &mut known).await;
            self.warn(OBJECTS_WARNING, result.as_ref().err().map_or("", String::as_str));
            if result.is_ok() {
                backoff.reset();
            }
            sleep(if result.is_ok() { INPUT_INTERVAL } else { backoff.next_delay() }).await;
        }
    }

    /// Applies the objects if they have changed or a resync is due. The error is a status message.
    async fn round(&self, reconciler: &Reconciler, shared: &Shared, known: &mut Known) -> Result<(), String> {
        let (version, bundle) = (within(self.version(shared)).await?, self.bundle()?);
        if shared.version.replace(Some(version)) != Some(version) || bundle != known.bundle {
            shared.changed.notify_one();
        }
        known.bundle = bundle;
        if !self.join.is_configured() && !self.tunnel.is_configured() {
            return Ok(());
        }
        let join_address = within(self.join_address(known)).await;
        let tunnel_address = self.tunnel.address();
        if known.pod_bundle_hash != bundle_hash(&known.bundle) {
            known.pod_bundle_hash = bundle_hash(&within(self.pod_bundle(&known.bundle)).await?);
        }
        let list = NodeObjects {
            cluster_name: &self.cluster_name,
            network: &self.network,
            settings: &self.settings,
            version,
            bundle: &known.bundle,
            pod_bundle_hash: known.pod_bundle_hash.clone(),
            join_address: join_address.clone().unwrap_or_default(),
            tunnel: self.tunnel.is_configured(),
            tunnel_address: tunnel_address.clone().unwrap_or_default(),
        }
        .desired();
        if known
            .applied
            .as_ref()
            .is_none_or(|(applied, at)| *applied != list || at.elapsed() >= RESYNC_INTERVAL)
        {
            known.applied = None;
            // cluster-info has its own round, so that a rejected add-on cannot stall a CA rotation.
            let (public, others): (Vec<_>, Vec<_>) =
                list.iter().cloned().partition(|object| object.name == CLUSTER_INFO);
            let published = reconciler.round(&public).await;
            if published.is_ok() && matches!(join_address, Ok(Some(_))) {
                shared.published_bundle.replace(known.bundle.clone());
            }
            published.and(reconciler.round(&others).await).map_err(|error| error_chain(&error))?;
            known.applied = Some((list, Instant::now()));
        }
        if self.network.dns_address().is_none() {
            return Err("the Service subnet has no tenth address for DNS, which kubeadm needs".to_owned());
        }
        join_address.and(tunnel_address).map(drop)
    }

    async fn version(&self, shared: &Shared) -> Result<Release, String> {
        let recorded = match &self.version {
            VersionSource::ApiServer => Record::Missing,
            VersionSource::File(path) => record(std::fs::read_to_string(path).ok().as_ref()),
            VersionSource::ConfigMap(..) => shared.record.get(),
        };
        match recorded {
            Record::At(version) => Ok(version),
            Record::Unread => Err("cannot read the version record from the management cluster".to_owned()),
            // The record appears shortly after the first start, when all API servers are equal.
            Record::Missing => {
                let info =
                    self.client(None)?.apiserver_version().await.map_err(|it| failed("get /version", it))?;
                Release::parse(&info.git_version).map_err(|error| error.to_string())
            }
        }
    }

    /// Returns the join address once an API server's certificate covers it. A wrong address would
    /// reach every kube-proxy, and disconnect it.
    async fn join_address(&self, known: &mut Known) -> Result<Option<HostPort>, String> {
        let Some(address) = self.join.address()? else { return Ok(None) };
        if known.verified.as_ref() != Some(&address) {
            let host = address.host.to_string();
            if let Err(error) = self.client(Some(&host))?.apiserver_version().await {
                // Tell a wrong name from an outage.
                self.client(None)?.apiserver_version().await.map_err(|it| failed("get /version", it))?;
                tracing::debug!(host, error = error_chain(&error), "cannot verify the join address");
                return Err(format!(
                    "the join address {host} is not in the API servers' certificate; add it to \
                     apiServer.certSANs, and allow a minute for the renewal"
                ));
            }
            known.verified = Some(address.clone());
        }
        Ok(Some(address))
    }

    /// Returns the bundle that kube-controller-manager publishes for Pods. It lags behind `own`, and
    /// an add-on that restarted too early would keep the old bundle.
    async fn pod_bundle(&self, own: &str) -> Result<String, String> {
        let maps: kube::Api<ConfigMap> = kube::Api::namespaced(self.client(None)?, "kube-system");
        let found = maps.get_opt("kube-root-ca.crt").await;
        let found = found.map_err(|error| failed("get ConfigMap kube-system/kube-root-ca.crt", error))?;
        Ok(found.and_then(|map| map.data?.remove("ca.crt")).unwrap_or_else(|| own.to_owned()))
    }

    fn client(&self, server_name: Option<&str>) -> Result<kube::Client, String> {
        kubernetes_client(&self.server, server_name, &self.identity).map_err(|error| error_chain(&error))
    }
}

/// Returns the warnings in a form that can be appended to the status reason.
pub(crate) fn warnings(registry: &StatusRegistry) -> String {
    let details = registry.document().details;
    let present = [OBJECTS_WARNING, REQUESTS_WARNING, VERSIONS_WARNING].map(|name| details.get(name));
    present.into_iter().flatten().flat_map(|warning| ["; ", warning]).collect()
}

/// Returns the status message for a failed request.
pub(crate) fn failed(action: &str, error: kube::Error) -> String {
    format!("cannot {action}: {}", error_chain(kube_cause(error).as_ref()))
}

async fn within<T>(lookup: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let timed_out = |_elapsed| Err(format!("the API server did not respond within {LOOKUP_TIMEOUT:?}"));
    timeout(LOOKUP_TIMEOUT, lookup).await.unwrap_or_else(timed_out)
}

/// The API servers report an invalid record.
fn record(text: Option<&String>) -> Record {
    text.and_then(|text| Release::parse(text).ok()).map_or(Record::Missing, Record::At)
}

/// Hashes the CAs, so that neither PEM formatting nor the parents that only Pods get count.
fn bundle_hash(bundle: &str) -> String {
    short_hash(&fingerprints_without_parents(bundle.as_bytes()).unwrap_or_default().concat())
}

#[cfg(test)]
mod tests;
