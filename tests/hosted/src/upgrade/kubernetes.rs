//! The steps of an upgrade of Kubernetes: what cannot work, what skips, what is half done, what is done, what goes back.
//! Refuses a new controller before the last old API server is gone.

use base_names::{Component, ports};
use management_cluster::ComponentVersions;
use test_harness::eventually;
use tokio::time::Instant;

use super::milestones::Milestones;
use super::{CONTROLLERS, LIMIT, Upgrade, kubernetes_version, saw, series, told};
use crate::load::nothing_noticed;
use crate::status::{Status, StatusRow};

/// No such image was ever made.
const NOWHERE: &str = "1.37.99";

impl Upgrade<'_> {
    /// An image that does not exist, then a flag that the binary refuses: the old ones serve, and it is told why.
    pub async fn fails_and_heals(&self) {
        let load = self.load().await;
        self.set(&[&format!("--set=kubernetesVersion={NOWHERE}")]).await;
        for component in [Component::KubeApiserver, Component::KubeControllerManager] {
            let row = self.row_of(component, "the image is missing", |row| {
                row.state.contains("Image") && row.reason.contains(NOWHERE)
            });
            told(&row.await);
        }
        self.all_old_ones_serve().await;
        self.rolls_back().await;

        self.set(&["--set=apiServer.extraArgs={--no-such-flag}"]).await;
        let row = self
            .row_of(Component::KubeApiserver, "the flag is refused", |row| {
                row.state == "Stopped" && row.reason.contains("unknown flag: --no-such-flag")
            })
            .await;
        told(&row);
        self.event_of(&row.name, "unknown flag: --no-such-flag").await;
        self.all_old_ones_serve().await;
        self.rolls_back().await;
        nothing_noticed(&load.end("two upgrades that cannot work, and their rollbacks").await);
    }

    /// A version beyond the next is refused to API servers and to controllers, each with a sentence, while the old ones serve;
    /// it is rolled back, and once more set, from where [`Self::is_done`] can go on.
    pub async fn skips_none(&self, beyond: &ComponentVersions) {
        let load = self.load().await;
        self.skip_is_refused(beyond).await;
        self.rolls_back().await;
        nothing_noticed(&load.end("a skipped minor version refused, and its rollback").await);
        self.skip_is_refused(beyond).await;
        self.recorded(self.older).await;
    }

    async fn skip_is_refused(&self, beyond: &ComponentVersions) {
        self.set(&[&kubernetes_version(beyond)]).await;
        let sentence =
            format!("no minor version can be skipped; set {} first", series(&self.newer.kubernetes));
        for component in [Component::KubeApiserver].into_iter().chain(CONTROLLERS) {
            self.is_refused(
                component,
                &[&beyond.kubernetes, "is refused", &self.older.kubernetes, &sentence],
            )
            .await;
        }
        self.all_old_ones_serve().await;
    }

    /// One new API server serves beside the old ones, and controllers wait for the others; then back.
    pub async fn is_half_done_and_undone(&self) {
        let load = self.load().await;
        self.set(&[&kubernetes_version(self.newer)]).await;
        let new_one = async || {
            let pods = self.scene.pods_of(Component::KubeApiserver).await;
            pods.into_iter().find(|pod| pod.image.ends_with(&self.newer.kubernetes))
        };
        eventually("one of the new API servers is there", LIMIT, async || new_one().await.ok_or(())).await;
        self.pause(true).await;
        for component in CONTROLLERS {
            let row = self.row_of(component, "controllers wait for API servers", |row| {
                row.state == "Waiting" && saw(row).contains("it starts once all API servers are upgraded")
            });
            told(&row.await);
        }
        let both = eventually("one new API server serves beside the old ones", LIMIT, async || {
            let pods = self.scene.pods_of(Component::KubeApiserver).await;
            let ready = |version: &str| {
                pods.iter().filter(|pod| pod.ready && !pod.going && pod.image.ends_with(version)).count()
            };
            match (ready(&self.older.kubernetes), ready(&self.newer.kubernetes)) {
                both @ (2, 1) => Ok(both),
                other => Err(other),
            }
        })
        .await;
        println!("half done: {} old and {} new API servers serve", both.0, both.1);
        load.mark("half done");
        load.goes_on().await;
        self.pause(false).await;
        self.rolls_back().await;
        nothing_noticed(&load.end("an upgrade undone when it was half done").await);
        self.recorded(self.older).await;
    }

    /// All the way, by one value.
    pub async fn is_done(&self) {
        let load = self.load().await;
        let began = Instant::now();
        self.set(&[&kubernetes_version(self.newer)]).await;
        let mut milestones = Milestones::default();
        eventually("all run the new version", LIMIT, async || {
            let pods = self.scene.release.pods().await;
            milestones.look(&pods, self.newer, began.elapsed());
            let old = pods.iter().filter(|pod| pod.image.ends_with(&self.older.kubernetes)).count();
            let whole = pods.len() == self.scene.pods && pods.iter().all(|pod| pod.ready && !pod.going);
            if old == 0 && whole { Ok(()) } else { Err(old) }
        })
        .await;
        let what = format!("from Kubernetes {} to {}", self.older.kubernetes, self.newer.kubernetes);
        println!("{what}: {milestones:?}");
        nothing_noticed(&load.end(&format!("{what} by one value")).await);
        self.recorded(self.newer).await;
        let status = Status::of(self.scene.release, self.tenant.kubeconfig()).await;
        for row in &status.rows {
            assert!(
                row.details.get("kubernetesVersion").is_none_or(|told| *told == self.newer.kubernetes),
                "{row:?}"
            );
        }
    }

    /// Not by setting the old version again. Old controllers may work with new API servers, so the lease moves to them and back,
    /// and has to be handed over both times.
    pub async fn is_not_undone(&self) {
        let load = self.load().await;
        self.set(&[&kubernetes_version(self.older)]).await;
        let sentence = format!("every API server of this control plane has run {}", self.newer.kubernetes);
        let row = self.is_refused(Component::KubeApiserver, &[&sentence]).await;
        let pod = self.scene.pods_of(Component::KubeApiserver).await;
        let pod = pod.into_iter().find(|pod| pod.name == row.name).expect("it waits");
        let statusz = self.scene.get(&pod, ports::HEALTH, "/statusz").await.unwrap();
        assert!(statusz.contains(&sentence), "{statusz}");
        assert_eq!(pod.restarts, 0, "{pod:?}");
        self.all_old_ones_serve().await;
        self.rolls_back().await;
        nothing_noticed(&load.end("a downgrade refused, and its rollback").await);
        self.recorded(self.newer).await;
    }

    /// A new Pod of a component waits because of all these words, and an Event tells the same.
    async fn is_refused(&self, component: Component, words: &[&str]) -> StatusRow {
        let row = self
            .row_of(component, "the version is refused", |row| {
                row.state == "Waiting" && words.iter().all(|word| saw(row).contains(word))
            })
            .await;
        told(&row);
        self.event_of(&row.name, saw(&row)).await;
        row
    }
}
