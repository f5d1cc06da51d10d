//! The state that the tasks of one replica share.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use base_names::ReleaseObjects;
use net::health::HealthClient;
use net::management_api::ManagementApi;
use pki_certificates::PublishedGenerations;
use tokio::sync::Notify;

use super::addresses::Addresses;
use super::import::KeySource;
use super::ownership::Owner;
use super::readiness::Reports;
use crate::updates::Updates;

/// State that the tasks of one replica share.
#[derive(Debug)]
pub(super) struct Release {
    pub(super) api: ManagementApi,
    pub(super) objects: ReleaseObjects,
    /// The Pod's UID, which distinguishes this replica's writes from those of other replicas.
    pub(super) creator: String,
    /// Where missing keys come from. Without a source, they are generated.
    pub(super) key_source: Option<KeySource>,
    /// See [`crate::ReleaseSettings::backup_check`].
    pub(super) backup_check: Option<String>,
    /// Whether to maintain the Secret with the metrics client certificate.
    pub(super) metrics_client: bool,
    pub(super) client_secrets: Vec<ClientSecret>,
    pub(super) token_algorithm: Option<pki_certificates::TokenAlgorithm>,
    pub(super) owner: Owner,
    /// The name of etcd's StatefulSet. Without it, no claims get an owner.
    pub(super) etcd_stateful_set: Option<String>,
    pub(super) addresses: Addresses,
    /// The Service whose addresses go into the certificates of the konnectivity servers.
    pub(super) konnectivity_service: Option<String>,
    /// The ConfigMap of the settings record, if the release has one.
    pub(super) settings_record: Option<String>,
    pub(super) reports: Reports,
    pub(super) health: HealthClient,
    /// The generations that this replica publishes.
    pub(super) published: RefCell<PublishedGenerations>,
    /// Whether the Secrets are older than the published generations. Rotations then pause, because
    /// a new stage would reuse a generation number with different keys.
    pub(super) rolled_back: Cell<bool>,
    /// Wakes the kubeconfig reconciler when the address or the CAs may have changed.
    pub(super) kubeconfig_due: Notify,
    /// Wakes the reconciler of the metrics client's Secret when the CAs may have changed.
    pub(super) metrics_client_due: Notify,
    /// Wakes the self-check after a request to the management API has failed.
    pub(super) self_check_due: Notify,
    pub(super) updates: Rc<Updates>,
}

/// A Secret for a controller that runs beside the control plane.
#[derive(Debug)]
pub(super) struct ClientSecret {
    pub(super) name: String,
    pub(super) kind: ClientSecretKind,
    /// Wakes its reconciler when the CAs may have changed.
    pub(super) due: Notify,
}

/// What a [`ClientSecret`] holds.
#[derive(Debug)]
pub(super) enum ClientSecretKind {
    /// The scoped kubeconfig of the client with this name.
    ScopedKubeconfig(String),
    /// The bundle of the cluster CA, for Cluster API.
    ClusterApiBundle,
}

impl ClientSecret {
    /// The Secrets of the scoped `kubeconfigs`, and Cluster API's CA bundle if it is enabled.
    pub(super) fn all(objects: &ReleaseObjects, kubeconfigs: Vec<String>, cluster_api: bool) -> Vec<Self> {
        let mut secrets = Vec::new();
        for client in kubeconfigs {
            let name = objects.scoped_kubeconfig(&client);
            secrets.push(Self { name, kind: ClientSecretKind::ScopedKubeconfig(client), due: Notify::new() });
        }
        if cluster_api {
            secrets.push(Self {
                name: objects.cluster_api_bundle(),
                kind: ClientSecretKind::ClusterApiBundle,
                due: Notify::new(),
            });
        }
        secrets
    }
}
