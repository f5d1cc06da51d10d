//! The state that the jobs for nodes share, and the loop that maintains their objects.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use base_telemetry::error_chain;
use base_wait::Backoff;
use futures_util::FutureExt as _;
use futures_util::future::Fuse;
use k8s_openapi::apimachinery::pkg::version::Info;
use net::health::StatusRegistry;
use net::management_api::ManagementApi;
use net::tls::{TlsFiles, kubernetes_client};
use pki_certificates::fingerprints_without_parents;
use supervisor_flags::Release;
use supervisor_runtime::SettingsWriter;
use supervisor_runtime::config::{Config, HostPort};
use supervisor_runtime::store::{NotAVersion, StoreError, VersionRecord};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::addon_health::{self, Unready};
use super::kubeadm::CLUSTER_INFO;
use crate::bootstrap::bounded::{self, Projection, failed, one_line};
use crate::bootstrap::checks;
use crate::bootstrap::endpoints::advertised::Advertised;
use crate::bootstrap::node_inputs::{Network, NodeObjects};
use crate::bootstrap::reconcile::Reconciler;
use crate::bootstrap::reconcile::desired::{Desired, short_hash};
use crate::bootstrap::reconcile::drift::Drift;

/// How often the inputs are compared. They are files and watched objects, so this sends no request.
const INPUT_INTERVAL: Duration = Duration::from_secs(5);
/// How often unready add-ons are checked. The state of a Pod can change without its workload's.
const UNREADY_INTERVAL: Duration = Duration::from_secs(15);
/// Longest pause after a failure, before jitter.
const MAX_BACKOFF: Duration = Duration::from_secs(8);
/// Timeout of the requests that precede a round.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Lets nodes join, runs their add-ons, and approves their serving certificates.
pub(crate) struct NodeSupport {
    /// The URL at which this process reaches the API servers.
    pub(crate) server: String,
    /// The client certificate, and the cluster CA bundle that nodes get.
    pub(crate) identity: TlsFiles,
    /// Receives the problems and the number of nodes.
    pub(crate) registry: StatusRegistry,
    /// The name in kubeadm's configuration.
    pub(crate) cluster_name: String,
    /// The networks of the hosted cluster.
    pub(crate) network: Network,
    /// The operator's settings.
    pub(crate) settings: std::sync::Arc<Config>,
    /// The release in the management cluster, if there is one.
    pub(crate) release: Option<(ManagementApi, base_names::ReleaseObjects)>,
    /// The version that nodes and kube-proxy follow (ADR 14). Without a record, the API server's own
    /// version is used.
    pub(crate) version_record: Option<VersionRecord>,
    /// The record of the settings that the nodes depend on, if the control plane has one.
    pub(crate) settings_record: Option<SettingsWriter>,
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
    /// Notified when the version, the CA bundle or the join address changes.
    pub(crate) changed: Notify,
    /// The CA bundle that is known to be in cluster-info.
    pub(crate) published_bundle: RefCell<String>,
    /// The address for nodes, once the API servers' certificate covers it.
    pub(crate) join_address: RefCell<Option<HostPort>>,
    /// The recorded addresses with which the existing nodes have joined.
    pub(crate) node_addresses: RefCell<Vec<HostPort>>,
    /// The content of the version record's ConfigMap.
    recorded_version: Cell<RecordedVersion>,
}

/// What the version record holds.
#[derive(Clone, Copy, Default)]
enum RecordedVersion {
    #[default]
    Unread,
    Missing,
    NewerFormat,
    At(Release),
}

impl RecordedVersion {
    /// A damaged record counts as missing, because the API servers report it.
    fn of(read: Result<Option<Release>, StoreError>) -> Self {
        match read {
            Ok(Some(version)) => Self::At(version),
            Err(StoreError::Invalid { reason, .. })
                if matches!(reason.downcast_ref(), Some(NotAVersion::Newer)) =>
            {
                Self::NewerFormat
            }
            Ok(None) | Err(_) => Self::Missing,
        }
    }
}

/// What earlier rounds have found.
#[derive(Default)]
struct Known {
    /// The join address that the API servers' certificate was found to cover.
    verified: Option<HostPort>,
    bundle: String,
    pod_bundle_hash: String,
    /// The list of the last round.
    list: Vec<Desired>,
    /// Whether that round succeeded, and no object has changed since.
    is_applied: bool,
    /// The watches from before that round, until they are started.
    drift: Option<Drift>,
    /// When the add-ons are checked next. `None` while they are ready and unchanged.
    addons_due: Option<Instant>,
}

impl NodeSupport {
    /// Returns the cluster CA bundle as PEM.
    pub(crate) fn bundle(&self) -> Result<String, String> {
        let path = &self.identity.authority;
        std::fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
    }

    pub(super) async fn watch_version(&self, shared: &Shared) {
        let Some(record) = &self.version_record else { return };
        record.follow(|read| shared.recorded_version.set(RecordedVersion::of(read))).await;
    }

    pub(super) async fn maintain_objects(&self, shared: &Shared) {
        let reconciler = Reconciler::new(self.server.clone(), self.identity.clone());
        let mut backoff = Backoff::new(Duration::from_millis(500), MAX_BACKOFF);
        let mut known = Known { addons_due: Some(Instant::now()), ..Known::default() };
        let mut drift = Box::pin(Fuse::terminated());
        loop {
            let result = self.round(&reconciler, shared, &mut known).await;
            checks::NODE_OBJECTS.report(&self.registry, result.as_ref().err().map_or("", String::as_str));
            if result.is_ok() {
                backoff.reset();
            }
            self.check_addons(&mut known).await;
            if let Some(watches) = known.drift.take() {
                drift.set(watches.wait(&reconciler).fuse());
            }
            // The pause is never shortened, so a controller that fights back causes little load.
            let until = Instant::now() + if result.is_ok() { INPUT_INTERVAL } else { backoff.next_delay() };
            known.is_applied &= timeout_at(until, &mut drift).await.is_err();
            sleep_until(until).await;
        }
    }

    /// The node monitor clears both problems while there are no nodes.
    async fn check_addons(&self, known: &mut Known) {
        let has_nodes = || self.registry.document().signals.nodes.is_some_and(|it| it.total > 0);
        if !has_nodes() || known.addons_due.is_none_or(|due| due > Instant::now()) {
            return;
        }
        let check = async { addon_health::check(&self.client(None)?, &known.list).await };
        let result = within(check).await;
        if !has_nodes() {
            return;
        }
        let is_ready = result.as_ref().is_ok_and(|unready| *unready == Unready::default());
        known.addons_due = (!is_ready).then(|| Instant::now() + UNREADY_INTERVAL);
        match result {
            Ok(Unready { dns, others }) => {
                checks::DNS.report(&self.registry, &dns);
                checks::ADDONS.report(&self.registry, &others.join("; "));
            }
            Err(failure) => checks::ADDONS.report(&self.registry, &failure),
        }
    }

    /// Applies the objects if they or the inputs have changed. The error is a status message.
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
        if shared.join_address.replace(known.verified.clone()) != known.verified {
            shared.changed.notify_one();
        }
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
        if !known.is_applied || known.list != list {
            known.list.clone_from(&list);
            (known.is_applied, known.addons_due) = (false, Some(Instant::now()));
            known.drift = Some(Drift::from_now(reconciler, &list).await);
            // cluster-info has its own round, so that a rejected add-on cannot stall a CA rotation.
            let (public, others): (Vec<_>, Vec<_>) =
                list.iter().cloned().partition(|object| object.name == CLUSTER_INFO);
            let published = reconciler.round(&public).await;
            if published.is_ok() && matches!(join_address, Ok(Some(_))) {
                shared.published_bundle.replace(known.bundle.clone());
            }
            published.and(reconciler.round(&others).await).map_err(|error| one_line(&error_chain(&error)))?;
            known.is_applied = true;
        }
        if self.network.dns_address().is_none() {
            return Err("the Service subnet has no tenth address for DNS, which kubeadm needs".to_owned());
        }
        join_address.and(tunnel_address).map(drop)
    }

    async fn version(&self, shared: &Shared) -> Result<Release, String> {
        let recorded = match &self.version_record {
            Some(record) if record.is_remote() => shared.recorded_version.get(),
            Some(record) => RecordedVersion::of(record.read().await),
            None => RecordedVersion::Missing,
        };
        match recorded {
            RecordedVersion::At(version) => Ok(version),
            RecordedVersion::NewerFormat => {
                Err(format!("cannot use the version record: {}", NotAVersion::Newer))
            }
            RecordedVersion::Unread => {
                Err("cannot read the version record from the management cluster".to_owned())
            }
            // The record appears shortly after the first start, when all API servers are equal.
            RecordedVersion::Missing => {
                let info = self.api_server_version().await?;
                Release::served(&info.git_version, info.emulation_minor.as_deref())
                    .map_err(|error| error.to_string())
            }
        }
    }

    async fn api_server_version(&self) -> Result<Info, String> {
        self.client(None)?.apiserver_version().await.map_err(|error| failed("get /version", error))
    }

    /// Returns the join address once an API server's certificate covers it. A wrong address would
    /// reach every kube-proxy, and disconnect it.
    async fn join_address(&self, known: &mut Known) -> Result<Option<HostPort>, String> {
        let Some(address) = self.join.address()? else { return Ok(None) };
        if known.verified.as_ref() != Some(&address) {
            let host = address.host.to_string();
            if let Err(error) = self.client(Some(&host))?.apiserver_version().await {
                // Tell a wrong name from an outage.
                self.api_server_version().await?;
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
        let fields =
            Projection::new(&[], 256 * 1024).with_fields_of(&serde_json::json!({"data": {"ca.crt": ""}}));
        let path = "/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt";
        let found = bounded::get(&self.client(None)?, path, &fields).await;
        let found = found.map_err(|error| failed("get ConfigMap kube-system/kube-root-ca.crt", error))?;
        Ok(found.as_ref().and_then(|map| map.value["data"]["ca.crt"].as_str()).unwrap_or(own).to_owned())
    }

    /// Returns a client without a read timeout.
    pub(crate) fn watching_client(&self) -> Result<kube::Client, String> {
        net::tls::watching_client(&self.server, &self.identity).map_err(|error| error_chain(&error))
    }

    pub(super) fn client(&self, server_name: Option<&str>) -> Result<kube::Client, String> {
        kubernetes_client(&self.server, server_name, &self.identity).map_err(|error| error_chain(&error))
    }
}

/// Summarizes `count` problems, of which `problems` are the first.
pub(super) fn first_of(problems: &[String], count: usize) -> String {
    match problems.first() {
        Some(first) if count > 1 => format!("{first} (and {} more)", count - 1),
        first => first.cloned().unwrap_or_default(),
    }
}

async fn within<T>(lookup: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let timed_out = |_elapsed| Err(format!("the API server did not respond within {LOOKUP_TIMEOUT:?}"));
    timeout(LOOKUP_TIMEOUT, lookup).await.unwrap_or_else(timed_out)
}

/// Hashes the CAs, so that neither PEM formatting nor the parents that only Pods get count.
fn bundle_hash(bundle: &str) -> String {
    short_hash(&fingerprints_without_parents(bundle.as_bytes()).unwrap_or_default().concat())
}

#[cfg(test)]
mod tests;
