//! Tells Cluster API when and where machines can join, and reports mistakes in the Cluster
//! (`docs/design/nodes.md#cluster-api`).

mod contract;

use std::cell::RefCell;

use base_wait::job::{self, LATER, Next, TICK};
use k8s_openapi::NamespaceResourceScope;
use kube::api::ObjectMeta;
use net::failure::Failure;
use net::management_api::{Followed, ManagementApi, ManagementError, follow, merge_patch};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use supervisor_runtime::config::HostPort;

use self::contract::KIND;
use super::support::{NodeSupport, Shared};
use crate::checks::CLUSTER_API;

/// Declares a namespaced custom resource whose spec and status are untyped JSON.
macro_rules! custom_resource {
    ($name:ident, $group:literal, $version:literal, $plural:literal) => {
        #[derive(Debug, Clone, Default, Serialize, Deserialize)]
        #[serde(default)]
        struct $name {
            metadata: ObjectMeta,
            spec: Value,
            status: Value,
        }

        impl k8s_openapi::Resource for $name {
            const API_VERSION: &'static str = concat!($group, "/", $version);
            const GROUP: &'static str = $group;
            const KIND: &'static str = stringify!($name);
            const VERSION: &'static str = $version;
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = NamespaceResourceScope;
        }

        impl k8s_openapi::Metadata for $name {
            type Ty = ObjectMeta;

            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }

            fn metadata_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
        }
    };
}

custom_resource!(PilothouseControlPlane, "controlplane.pilothouse.io", "v1alpha1", "pilothousecontrolplanes");
custom_resource!(Cluster, "cluster.x-k8s.io", "v1beta2", "clusters");

/// What the watch of an object has last delivered.
#[derive(Clone)]
enum Latest<K> {
    /// The management cluster has not responded yet.
    Unread,
    Present(Box<K>),
    Absent,
    Unavailable(Failure),
}

impl<K> Latest<K> {
    fn of(followed: Followed<K>) -> Self {
        match followed {
            Followed::Present(object) => Self::Present(object),
            Followed::Absent => Self::Absent,
            Followed::Unavailable(error) => Self::Unavailable(describe(&error)),
        }
    }
}

/// Runs forever if `clusterAPI.enabled` is set.
pub(super) async fn run(support: &NodeSupport, shared: &Shared) {
    if !support.settings.cluster_api.enabled {
        return;
    }
    let Some((api, objects)) = &support.release else { return };
    let name = objects.release();

    let plane = RefCell::new(Latest::<PilothouseControlPlane>::Unread);
    let cluster = RefCell::new(Latest::<Cluster>::Unread);
    let store_plane = |seen: Followed<PilothouseControlPlane>| *plane.borrow_mut() = Latest::of(seen);
    let store_cluster = |seen: Followed<Cluster>| *cluster.borrow_mut() = Latest::of(seen);

    // The inputs are in memory, so a round sends no request unless they have changed.
    let rounds = job::repeat(async || {
        let (Some(address), Some(version)) = (verified_address(shared), shared.version.get()) else {
            return Next::Tick(TICK);
        };

        let latest_plane = plane.borrow().clone();
        let failure = match latest_plane {
            Latest::Present(live) => {
                let endpoint = contract::endpoint(&address);
                if let Err(error) = publish(api, name, &live, endpoint, contract::status(version)).await {
                    CLUSTER_API.report_failure(&support.registry, Some(describe(&error)));
                    return Next::Retry(LATER);
                }
                report_cluster(support, api, name, &cluster.borrow(), &address);
                return Next::Tick(TICK);
            }
            Latest::Unread => None,
            // The object is never created here, because Cluster API deletes it with the Cluster.
            Latest::Absent => Some(Failure::new(format!(
                "{KIND} {name} was deleted; apply the values again to create it, or uninstall the release"
            ))),
            Latest::Unavailable(failure) => Some(failure),
        };
        CLUSTER_API.report_failure(&support.registry, failure);
        Next::Tick(TICK)
    });

    tokio::select! {
        () = rounds => {}
        never = follow(api, name, store_plane) => never,
        never = follow(api, name, store_cluster) => never,
    }
}

/// Returns the address for nodes once cluster-info is published. Cluster API copies the endpoint only
/// once, so it must be the verified one.
fn verified_address(shared: &Shared) -> Option<HostPort> {
    if shared.published_bundle.borrow().is_empty() {
        return None;
    }
    shared.join_address.borrow().clone()
}

/// Reports a Cluster that is missing, unreadable or wrong, or else clears the problem.
fn report_cluster(
    support: &NodeSupport,
    api: &ManagementApi,
    name: &str,
    cluster: &Latest<Cluster>,
    address: &HostPort,
) {
    let failure = match cluster {
        Latest::Unread => None,
        Latest::Present(cluster) => {
            contract::check_cluster(name, &cluster.spec, address).err().map(|mistake| Failure::of(&mistake))
        }
        Latest::Absent => {
            let message = format!(
                "Cluster {name} does not exist in namespace {}; if it exists elsewhere, move it here with \
                 its Machines, and otherwise create it",
                api.namespace()
            );
            // The Cluster is created after the install.
            if !support.has_nodes() {
                CLUSTER_API.notice(&support.registry, &message);
                return;
            }
            Some(Failure::new(message))
        }
        Latest::Unavailable(failure) => Some(failure.clone()),
    };
    CLUSTER_API.report_failure(&support.registry, failure);
}

/// Writes the endpoint and the status to the control plane object, where they differ from `live`.
async fn publish(
    api: &ManagementApi,
    name: &str,
    live: &PilothouseControlPlane,
    endpoint: Value,
    status: Value,
) -> Result<(), ManagementError> {
    if live.spec["controlPlaneEndpoint"] != endpoint {
        let patch = json!({ "spec": { "controlPlaneEndpoint": endpoint } });
        merge_patch::<PilothouseControlPlane>(api, name, None, &patch).await?;
    }

    // Only our own fields are compared, because a newer CRD may have more.
    let is_outdated =
        status.as_object().into_iter().flatten().any(|(field, value)| live.status[field] != *value);
    if is_outdated {
        merge_patch::<PilothouseControlPlane>(api, name, Some("status"), &json!({ "status": status }))
            .await?;
    }
    Ok(())
}

fn describe(error: &ManagementError) -> Failure {
    // A missing object is `Followed::Absent`, so "not found" here means that its CRD is missing.
    let cause = if error.is_not_found() {
        "install Cluster API and the chart's cluster-api-crd.yaml".to_owned()
    } else {
        error.summary()
    };
    Failure::caused_by(error, format!("{error}: {cause}"))
}
