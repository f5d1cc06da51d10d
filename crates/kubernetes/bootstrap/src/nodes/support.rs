//! The settings and the state that the jobs for nodes share.

mod addon_reports;
mod reconcile;
mod round_error;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base_names::ReleaseObjects;
use base_status::StatusRegistry;
use net::management_api::ManagementApi;
use net::tls::{TlsError, TlsFiles, kubernetes_client, watching_client};
use supervisor_flags::Release;
use supervisor_runtime::SettingsWriter;
use supervisor_runtime::config::{Config, HostPort};
use supervisor_runtime::records::{NotAVersion, StoreError, VersionRecord};
use tokio::sync::{Notify, watch};

use crate::endpoints::advertised::Advertised;
use crate::node_inputs::Network;
use crate::reconcile::desired::Desired;

/// The file with the cluster CA bundle cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}", path.display())]
pub(crate) struct BundleError {
    path: PathBuf,
    source: std::io::Error,
}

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
    pub(crate) settings: Arc<Config>,
    /// The release in the management cluster, if there is one.
    pub(crate) release: Option<(ManagementApi, ReleaseObjects)>,
    /// The version that nodes and kube-proxy follow (`docs/design/settings.md#version-record`). Without
    /// a record, the API server's own version is used.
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

/// What the jobs share.
#[derive(Default)]
pub(crate) struct Shared {
    /// The version that all API servers have reached.
    pub(crate) version: Cell<Option<Release>>,
    /// Starts a pass of the node monitor, for example after a change of the version, the CA bundle
    /// or the join address.
    pub(crate) changed: Notify,
    /// The CA bundle that is known to be in cluster-info. Empty until cluster-info is first
    /// published.
    pub(crate) published_bundle: RefCell<String>,
    /// The address for nodes, once the API servers' certificate covers it.
    pub(crate) join_address: RefCell<Option<HostPort>>,
    /// The recorded addresses with which the existing nodes have joined.
    pub(crate) node_addresses: RefCell<Vec<HostPort>>,
    /// The objects for nodes. The first round sends them, and so does each later one that has compared them.
    pub(crate) objects: watch::Sender<Option<Vec<Desired>>>,
    /// The paths of those objects that no manifest defines. Empty until all manifests have been read.
    pub(crate) without_manifest: RefCell<BTreeSet<String>>,
    /// The content of the version record's ConfigMap.
    recorded_version: Cell<RecordedVersion>,
}

impl Shared {
    fn set_join_address(&self, address: Option<&HostPort>) {
        let previous = self.join_address.replace(address.cloned());
        if previous.as_ref() != address {
            self.changed.notify_one();
        }
    }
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

impl NodeSupport {
    /// Returns the cluster CA bundle as PEM.
    pub(crate) fn bundle(&self) -> Result<String, BundleError> {
        let path = &self.identity.authority;
        std::fs::read_to_string(path).map_err(|source| BundleError { path: path.clone(), source })
    }

    /// Resolves once the main loop has applied the control plane's own objects.
    pub(crate) async fn until_api_is_up(&self) {
        while !self.registry.summary().is_responsive() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    pub(super) async fn watch_version(&self, shared: &Shared) {
        let Some(record) = &self.version_record else { return };
        record.follow(|read| shared.recorded_version.set(RecordedVersion::of(read))).await;
    }

    pub(super) fn has_nodes(&self) -> bool {
        self.registry.document().signals.nodes.is_some_and(|nodes| nodes.total > 0)
    }

    /// Returns a client without a read timeout.
    pub(crate) fn watching_client(&self) -> Result<kube::Client, TlsError> {
        watching_client(&self.server, &self.identity)
    }

    /// Returns a client for the API server. With `server_name`, the certificate is verified for
    /// that name.
    pub(super) fn client(&self, server_name: Option<&str>) -> Result<kube::Client, TlsError> {
        kubernetes_client(&self.server, server_name, &self.identity)
    }
}

/// Returns the first of `problems`, and says how many more there are among `count`. Returns an
/// empty string if there are none.
pub(super) fn first_of(problems: &[String], count: usize) -> String {
    match problems.first() {
        Some(first) if count > 1 => format!("{first} (and {} more)", count - 1),
        first => first.cloned().unwrap_or_default(),
    }
}
