//! Tells Cluster API when and where machines can join, and reports mistakes in the Cluster
//! (`docs/design/nodes.md#cluster-api`).

mod contract;

use std::cell::RefCell;
use std::time::Duration;

use base_wait::Backoff;
use k8s_openapi::NamespaceResourceScope;
use kube::api::ObjectMeta;
use net::failure::Failure;
use net::management_api::{Followed, ManagementApi, ManagementError, follow, merge_patch};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use self::contract::KIND;
use super::support::{NodeSupport, Shared};
use crate::checks::CLUSTER_API;

/// How often the inputs are compared. They are in memory, so this sends no request.
const INPUT_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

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

/// Runs forever if `clusterAPI.enabled` is set.
pub(super) async fn run(support: &NodeSupport, shared: &Shared) {
    let (true, Some((api, objects))) = (support.settings.cluster_api.enabled, &support.release) else {
        return;
    };
    let name = objects.release();
    // The message of the failure is empty until the first response.
    let plane = RefCell::new(Err(Failure::default()));
    let cluster = RefCell::new(Err(Failure::default()));
    // The object is never created here, because Cluster API deletes it with the Cluster.
    let no_plane =
        format!("{KIND} {name} was deleted; run `helm upgrade` to create it, or uninstall the release");
    let no_cluster = format!(
        "Cluster {name} does not exist in namespace {}; if it exists elsewhere, move it here with its \
         Machines, and otherwise create it",
        api.namespace()
    );
    let rounds = async {
        let mut backoff = Backoff::new(INPUT_INTERVAL, MAX_BACKOFF);
        loop {
            base_wait::next_tick(INPUT_INTERVAL).await;
            // Cluster API copies the endpoint only once, so it must be the verified one.
            let address =
                shared.join_address.borrow().clone().filter(|_| !shared.published_bundle.borrow().is_empty());
            let (Some(address), Some(version)) = (address, shared.version.get()) else { continue };
            let live: Result<Box<PilothouseControlPlane>, _> = plane.borrow().clone();
            if let Ok(live) = &live
                && let Err(error) =
                    publish(api, name, live, contract::endpoint(&address), contract::status(version)).await
            {
                CLUSTER_API.report_failure(&support.registry, Some(describe(&error)));
                sleep(backoff.next_delay()).await;
                continue;
            }
            backoff.reset();
            let spec = live.and_then(|_| cluster.borrow().clone());
            let checked = spec.and_then(|spec| {
                contract::check_cluster(name, &spec, &address).map_err(|mistake| Failure::of(&mistake))
            });
            match checked.err().filter(|it| !it.message().is_empty()) {
                // The Cluster is created after the install.
                Some(why) if why.message() == no_cluster && !support.has_nodes() => {
                    CLUSTER_API.notice(&support.registry, why.message());
                }
                why => CLUSTER_API.report_failure(&support.registry, why),
            }
        }
    };
    tokio::select! {
        () = rounds => {}
        never = follow(api, name, |seen| *plane.borrow_mut() = found(seen, &no_plane)) => never,
        never = follow::<Cluster>(api, name, |seen| *cluster.borrow_mut() = found(seen, &no_cluster).map(|it| it.spec)) => never,
    }
}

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
    // A newer CRD may have more fields.
    if status.as_object().into_iter().flatten().any(|(field, value)| live.status[field] != *value) {
        merge_patch::<PilothouseControlPlane>(api, name, Some("status"), &json!({ "status": status }))
            .await?;
    }
    Ok(())
}

fn found<K>(seen: Followed<K>, if_absent: &str) -> Result<Box<K>, Failure> {
    match seen {
        Followed::Present(object) => Ok(object),
        Followed::Absent => Err(Failure::new(if_absent)),
        Followed::Unavailable(error) => Err(describe(&error)),
    }
}

fn describe(error: &ManagementError) -> Failure {
    // A missing object is not an error, so the kind is missing.
    let cause = if error.is_not_found() {
        "install Cluster API and the chart's cluster-api-crd.yaml".to_owned()
    } else {
        error.summary()
    };
    Failure::caused_by(error, format!("{error}: {cause}"))
}
