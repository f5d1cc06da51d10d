//! The state that the tasks of one replica share.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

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

/// The longest pause between attempts of a task that readiness depends on, before jitter.
pub(super) const LONGEST_RETRY: Duration = Duration::from_secs(10);

/// State that the tasks of one replica share.
#[derive(Debug)]
pub(super) struct Release {
    pub(super) api: ManagementApi,
    pub(super) objects: ReleaseObjects,
    pub(super) creator: String,
    pub(super) key_source: Option<KeySource>,
    pub(super) metrics_client: bool,
    pub(super) client_secrets: Vec<ClientSecret>,
    pub(super) token_algorithm: Option<pki_certificates::TokenAlgorithm>,
    pub(super) owner: Owner,
    pub(super) etcd_stateful_set: Option<String>,
    pub(super) addresses: Addresses,
    pub(super) konnectivity_service: Option<String>,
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
    /// The name of the scoped kubeconfig. `None` stands for Cluster API's CA bundle.
    pub(super) client: Option<String>,
    /// Wakes its reconciler when the CAs may have changed.
    pub(super) due: Notify,
}

impl ClientSecret {
    /// The Secrets of the scoped `kubeconfigs`, and Cluster API's CA bundle if it is enabled.
    pub(super) fn all(objects: &ReleaseObjects, kubeconfigs: Vec<String>, cluster_api: bool) -> Vec<Self> {
        let mut secrets = Vec::new();
        for client in kubeconfigs {
            let name = objects.scoped_kubeconfig(&client);
            secrets.push(Self { name, client: Some(client), due: Notify::new() });
        }
        if cluster_api {
            secrets.push(Self { name: objects.cluster_api_bundle(), client: None, due: Notify::new() });
        }
        secrets
    }
}
