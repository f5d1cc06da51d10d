//! A hosted control plane on its way from one version to another: what may be asked of it on the way, and what must be told.
//! Refuses to know how many versions there are: a chain of upgrades is several of these.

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
use test_harness::eventually;
use tokio::time::Instant;

use crate::load::Load;
use crate::scene::Scene;
use crate::status::{Status, StatusRow};
use crate::tenant::Tenant;

const LIMIT: Duration = Duration::from_secs(240);
const CONTROLLERS: [Component; 2] = [Component::KubeControllerManager, Component::KubeScheduler];

/// A release and two versions of what it runs.
#[derive(Clone, Copy)]
pub struct Upgrade<'a> {
    /// The release and its nodes.
    pub scene: &'a Scene<'a>,
    /// Whose it is.
    pub tenant: &'a Tenant,
    /// What it runs.
    pub older: &'a ComponentVersions,
    /// What it is to run.
    pub newer: &'a ComponentVersions,
}

/// The value that decides about Kubernetes.
#[must_use]
pub fn kubernetes_version(versions: &ComponentVersions) -> String {
    format!("--set=kubernetesVersion={}", versions.kubernetes)
}

/// The value that decides about etcd.
#[must_use]
pub fn etcd_version(versions: &ComponentVersions) -> String {
    format!("--set=etcd.version={}", versions.etcd)
}

impl Upgrade<'_> {
    async fn load(&self) -> Load {
        Load::start(self.scene.cluster, 1, self.scene.hosted).await
    }

    async fn set(&self, values: &[&str]) {
        self.scene.release.change(values).await;
    }

    async fn rolls_back(&self) {
        let began = Instant::now();
        self.scene.release.roll_back().await;
        self.scene.until_whole(LIMIT).await;
        println!("rolled back in {:.1?}", began.elapsed());
    }

    /// The first row of a component that is as wanted.
    async fn row_of(
        &self,
        component: Component,
        what: &str,
        wanted: impl Fn(&StatusRow) -> bool,
    ) -> StatusRow {
        eventually(what, LIMIT, async || {
            let status = Status::of(self.scene.release, self.tenant.kubeconfig()).await;
            let found = status.rows.iter().find(|row| row.component == component.name() && wanted(row));
            found.cloned().ok_or_else(|| status.not_ready())
        })
        .await
    }

    /// A change that cannot go on has not taken anybody away, who would not come back: one may be without readiness for a moment
    /// where a busy machine lets a probe wait.
    async fn all_old_ones_serve(&self) {
        eventually("both old API servers serve", LIMIT, async || {
            let pods = self.scene.pods_of(Component::KubeApiserver).await;
            let serving = pods.iter().filter(|pod| pod.ready && !pod.going).count();
            if serving == 2 { Ok(()) } else { Err(pods) }
        })
        .await;
    }

    /// What `kubectl describe pod` shows: once.
    async fn event_of(&self, pod: &str, words: &str) {
        let of_pod = ListParams::default().fields(&format!("involvedObject.name={pod},reason=Refused"));
        eventually("an Event tells why", LIMIT, async || {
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

    /// Waits until it is written down that all API servers run this version.
    pub async fn recorded(&self, versions: &ComponentVersions) {
        let name = self.scene.release.objects().version_record();
        eventually("the version is recorded", LIMIT, async || {
            let map =
                self.tenant.objects::<ConfigMap>().get_opt(&name).await.map_err(|error| error.to_string())?;
            match map.and_then(|map| map.data?.remove(VERSION_RECORD_KEY)) {
                Some(version) if version == versions.kubernetes => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }

    /// As `kubectl rollout pause` and `resume` do.
    async fn pause(&self, paused: bool) {
        let name = self.scene.release.objects().component(Component::KubeApiserver);
        let patch = Patch::Merge(json!({"spec": {"paused": paused}}));
        self.tenant.objects::<Deployment>().patch(&name, &PatchParams::default(), &patch).await.unwrap();
    }
}

/// 1.36 of 1.36.3.
#[must_use]
pub fn series(version: &str) -> &str {
    version.rsplit_once('.').map_or(version, |(series, _patch)| series)
}

fn saw(row: &StatusRow) -> &str {
    row.last_observation.as_deref().unwrap_or_default()
}

fn told(row: &StatusRow) {
    println!("{} {}: {} (saw: {})", row.name, row.state, row.reason, saw(row));
}
