//! Test steps for Kubernetes upgrades, rollbacks and rejected version changes.

use base_names::{Component, ports};
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use management_cluster::ComponentVersions;
use tokio::time::Instant;

use super::milestones::Milestones;
use super::{CONTROLLERS, TIMEOUT, Upgrade, kubernetes_version, last_observation, print_row, series};
use crate::hosted::PodView;
use crate::load::assert_no_disruption;
use crate::{Instance, Status};
use crate::{RowState, eventually};

/// A version for which no image exists.
const MISSING_VERSION: &str = "1.37.99";

impl Upgrade<'_> {
    /// Sets a missing image, then an unknown flag. The old Pods keep serving, and the status says
    /// why.
    pub async fn roll_back_broken_upgrades(&self) {
        let load = self.load().await;
        self.set(&[&format!("--set=kubernetesVersion={MISSING_VERSION}")]).await;
        for component in [Component::KubeApiserver, Component::KubeControllerManager] {
            let row = self.row_of(component, "the image is missing", |row| {
                row.state.has_kubernetes_reason("Image") && row.reason.contains(MISSING_VERSION)
            });
            print_row(&row.await);
        }
        self.check_old_servers_ready().await;
        self.roll_back().await;

        self.set(&["--set=apiServer.extraArgs={--no-such-flag}"]).await;
        let row = self
            .row_of(Component::KubeApiserver, "the flag is rejected", |row| {
                row.state == RowState::Stopped && row.reason.contains("unknown flag: --no-such-flag")
            })
            .await;
        print_row(&row);
        self.until_rejection_event(&row.name, "unknown flag: --no-such-flag").await;
        self.check_old_servers_ready().await;
        self.roll_back().await;
        assert_no_disruption(&load.finish("two broken upgrades rolled back").await);
    }

    /// Starts an emulated upgrade with a `gate` in the value `key` that the new version has removed. Checks
    /// that the `components` name the gate while the old API servers serve, and rolls back.
    pub async fn check_removed_gate_rejected(&self, key: &str, gate: &str, components: &[Component]) {
        let values = format!("--set=emulatedVersion={},{key}.{gate}=true", self.older.kubernetes);
        self.set(&[&kubernetes_version(self.newer), &values]).await;
        for &component in components {
            let row = self.row_of(component, "the gate is rejected", |row| row.reason.contains(gate));
            print_row(&row.await);
        }
        self.check_old_servers_ready().await;
        self.roll_back().await;
    }

    /// Checks that skipping a minor version is rejected while the old Pods keep serving.
    ///
    /// It rolls back and sets the version again, so that [`Self::upgrade_kubernetes`] starts from
    /// that state.
    pub async fn check_skip_rejected(&self, beyond: &ComponentVersions) {
        let load = self.load().await;
        self.until_skip_rejected(beyond).await;
        self.roll_back().await;
        assert_no_disruption(&load.finish("a skipped minor version rejected and rolled back").await);
        self.until_skip_rejected(beyond).await;
        self.recorded(self.older).await;
    }

    async fn until_skip_rejected(&self, beyond: &ComponentVersions) {
        self.set(&[&kubernetes_version(beyond)]).await;
        let message =
            format!("no minor version can be skipped; set {} first", series(&self.newer.kubernetes));
        for component in [Component::KubeApiserver].into_iter().chain(CONTROLLERS) {
            self.until_rejected(
                component,
                &[&beyond.kubernetes, "cannot upgrade to", &self.older.kubernetes, &message],
            )
            .await;
        }
        self.check_old_servers_ready().await;
    }

    /// Pauses the upgrade after one new API server, checks that controllers wait, and rolls back.
    pub async fn roll_back_partial_upgrade(&self) {
        let load = self.load().await;
        self.set(&[&kubernetes_version(self.newer)]).await;

        let new_one = async || {
            let pods = self.plane.pods_of(Component::KubeApiserver).await;
            pods.into_iter().find(|pod| pod.image.ends_with(&self.newer.kubernetes))
        };
        eventually("a new API server exists", TIMEOUT, async || new_one().await.ok_or(())).await;
        self.pause(true).await;

        for component in CONTROLLERS {
            let row = self.row_of(component, "controllers wait for API servers", |row| {
                row.state == RowState::Waiting
                    && last_observation(row).contains("upgrade all API servers first")
            });
            print_row(&row.await);
        }

        let old = self.until_half_done().await;
        load.mark("half done");
        load.wait_for_progress().await;

        // An old API server can still start after a new one has served.
        self.tenant.objects::<Pod>().delete(&old.name, &DeleteParams::default()).await.unwrap();
        self.plane.until_gone(&old, TIMEOUT).await;
        self.until_half_done().await;

        // A running rollout could finish during Helm's hook, which would make the upgrade final.
        let took = self.plane.release.roll_back().await.took;
        println!("helm rollback took {took:.1?}");
        self.pause(false).await;
        self.plane.until_healthy(TIMEOUT).await;
        assert_no_disruption(&load.finish("a partial upgrade rolled back").await);
        self.recorded(self.older).await;
    }

    /// Waits until one new and two old API servers serve. Returns an old one.
    async fn until_half_done(&self) -> PodView {
        eventually("one new and two old API servers are ready", TIMEOUT, async || {
            let pods = self.plane.pods_of(Component::KubeApiserver).await;
            let ready = |version: &str| -> Vec<&PodView> {
                let serving = pods.iter().filter(|pod| pod.ready && !pod.terminating);
                serving.filter(|pod| pod.image.ends_with(version)).collect()
            };
            match (&ready(&self.older.kubernetes)[..], ready(&self.newer.kubernetes).len()) {
                ([old, _], 1) => Ok((*old).clone()),
                (old, new) => Err((old.len(), new)),
            }
        })
        .await
    }

    /// Runs the complete upgrade by changing one value.
    pub async fn upgrade_kubernetes(&self) {
        let load = self.load().await;
        let started = Instant::now();
        self.set(&[&kubernetes_version(self.newer)]).await;

        let mut milestones = Milestones::default();
        eventually("all run the new version", TIMEOUT, async || {
            let pods = self.plane.release.pods().await;
            milestones.observe(&pods, self.newer, started.elapsed());
            let old = pods.iter().filter(|pod| pod.image.ends_with(&self.older.kubernetes)).count();
            let healthy =
                pods.len() == self.plane.pods && pods.iter().all(|pod| pod.ready && !pod.terminating);
            if old == 0 && healthy { Ok(()) } else { Err(old) }
        })
        .await;

        let what = format!("from Kubernetes {} to {}", self.older.kubernetes, self.newer.kubernetes);
        println!("{what}: {milestones:?}");
        assert_no_disruption(&load.finish(&format!("{what} by one value")).await);
        self.recorded(self.newer).await;

        let status = Status::of(self.plane.release, self.tenant.kubeconfig()).await;
        for row in &status.rows {
            assert!(
                row.signals
                    .kubernetes_version
                    .as_ref()
                    .is_none_or(|reported| *reported == self.newer.kubernetes),
                "{row:?}"
            );
        }
    }

    /// Checks that a downgrade is rejected. Old controllers may work with new API servers, so the
    /// lease moves to them and back. It must be handed over both times.
    pub async fn check_downgrade_rejected(&self) {
        let load = self.load().await;
        self.set(&[&kubernetes_version(self.older)]).await;
        let message = format!("all API servers have run {}", self.newer.kubernetes);
        let row = self.until_rejected(Component::KubeApiserver, &[&message]).await;
        let pod = self.plane.pods_of(Component::KubeApiserver).await;
        let pod = pod.into_iter().find(|pod| pod.name == row.name).expect("it waits");
        let statusz = self.plane.get(&pod, ports::HEALTH, "/statusz").await.unwrap();
        assert!(statusz.contains(&message), "{statusz}");
        assert_eq!(pod.restarts, 0, "{pod:?}");
        self.check_old_servers_ready().await;
        self.roll_back().await;
        assert_no_disruption(&load.finish("a downgrade rejected and rolled back").await);
        self.recorded(self.newer).await;
    }

    /// Waits for a Pod whose status contains all `words`, and for an Event with the same message.
    pub(super) async fn until_rejected(&self, component: Component, words: &[&str]) -> Instance {
        let row = self
            .row_of(component, "the version is rejected", |row| {
                row.state == RowState::Waiting
                    && words.iter().all(|word| last_observation(row).contains(word))
            })
            .await;
        print_row(&row);
        self.until_rejection_event(&row.name, last_observation(&row)).await;
        row
    }
}
