//! Test steps for an upgrade between two versions. A chain of upgrades uses several [`Upgrade`]s.

mod emulation;
mod etcd;
mod kubernetes;
mod milestones;

use std::time::Duration;

use base_names::Component;
use base_names::objects::VERSION_RECORD_KEY;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Event};
use kube::api::{ListParams, Patch, PatchParams};
use management_cluster::ComponentVersions;
use serde_json::json;
use tokio::time::Instant;

use crate::eventually;
use crate::hosted::inspect::HostedPlane;
use crate::hosted::tenant::Tenant;
use crate::load::Load;
use crate::{Instance, Status};

const TIMEOUT: Duration = Duration::from_secs(240);
const CONTROLLERS: [Component; 2] = [Component::KubeControllerManager, Component::KubeScheduler];

/// A release, and the versions to upgrade from and to.
#[derive(Clone, Copy)]
pub struct Upgrade<'a> {
    /// The control plane.
    pub plane: &'a HostedPlane<'a>,
    /// The owner of the release.
    pub tenant: &'a Tenant,
    /// The current versions.
    pub older: &'a ComponentVersions,
    /// The target versions.
    pub newer: &'a ComponentVersions,
}

/// Returns the Helm argument that sets the Kubernetes version.
#[must_use]
pub fn kubernetes_version(versions: &ComponentVersions) -> String {
    format!("--set=kubernetesVersion={}", versions.kubernetes)
}

/// Returns the Helm argument that sets the etcd version.
#[must_use]
pub fn etcd_version(versions: &ComponentVersions) -> String {
    format!("--set=etcd.version={}", versions.etcd)
}

impl Upgrade<'_> {
    async fn load(&self) -> Load {
        Load::start(self.plane.cluster, 1, self.plane.hosted).await
    }

    async fn set(&self, values: &[&str]) {
        self.plane.release.change(values).await;
    }

    async fn roll_back(&self) {
        let started = Instant::now();
        self.plane.release.roll_back().await;
        self.plane.until_healthy(TIMEOUT).await;
        println!("rolled back in {:.1?}", started.elapsed());
    }

    /// Waits for a status row of `component` that matches `wanted`.
    async fn row_of(&self, component: Component, what: &str, wanted: impl Fn(&Instance) -> bool) -> Instance {
        eventually(what, TIMEOUT, async || {
            let status = Status::of(self.plane.release, self.tenant.kubeconfig()).await;
            let found = status.rows.iter().find(|row| row.component == component.name() && wanted(row));
            found.cloned().ok_or_else(|| status.not_ready())
        })
        .await
    }

    /// Checks that a blocked rollout has kept both old API servers. This retries, because a slow
    /// probe on a busy machine can make one unready for a moment.
    async fn check_old_servers_ready(&self) {
        eventually("both old API servers serve", TIMEOUT, async || {
            let pods = self.plane.pods_of(Component::KubeApiserver).await;
            let serving = pods.iter().filter(|pod| pod.ready && !pod.terminating).count();
            if serving == 2 { Ok(()) } else { Err(pods) }
        })
        .await;
    }

    /// Waits for exactly one rejection Event on the Pod, which must contain `words`.
    async fn until_rejection_event(&self, pod: &str, words: &str) {
        let of_pod = ListParams::default().fields(&format!("involvedObject.name={pod},reason=Rejected"));
        eventually("an Event reports the reason", TIMEOUT, async || {
            let events =
                self.tenant.objects::<Event>().list(&of_pod).await.map_err(|error| error.to_string())?;
            let messages: Vec<_> = events.items.into_iter().filter_map(|event| event.message).collect();
            match messages.as_slice() {
                [one] if one.contains(words) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }

    /// Waits until the version record shows that all API servers run this version.
    pub async fn recorded(&self, versions: &ComponentVersions) {
        let name = self.plane.release.objects().version_record();
        eventually("the version is recorded", TIMEOUT, async || {
            let map =
                self.tenant.objects::<ConfigMap>().get_opt(&name).await.map_err(|error| error.to_string())?;
            match map.and_then(|map| map.data?.remove(VERSION_RECORD_KEY)) {
                Some(version) if version == versions.kubernetes => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }

    /// Does the same as `kubectl rollout pause` or `resume`.
    async fn pause(&self, paused: bool) {
        let name = self.plane.release.objects().component(Component::KubeApiserver);
        let patch = Patch::Merge(json!({"spec": {"paused": paused}}));
        self.tenant.objects::<Deployment>().patch(&name, &PatchParams::default(), &patch).await.unwrap();
    }
}

/// Returns the minor version, such as 1.36 for 1.36.3.
#[must_use]
pub fn series(version: &str) -> &str {
    version.match_indices('.').nth(1).map_or(version, |(end, _)| &version[..end])
}

fn last_observation(row: &Instance) -> &str {
    row.last_observation.as_deref().unwrap_or_default()
}

fn print_row(row: &Instance) {
    println!("{} {}: {} (last observation: {})", row.name, row.state, row.reason, last_observation(row));
}
