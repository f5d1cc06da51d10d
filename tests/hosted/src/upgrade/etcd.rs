//! The steps of an upgrade of etcd: all members, one after the other; and not back.
//! Refuses failed reads; a write may fail where leadership moves.

use base_names::Component;
use management_cluster::ComponentVersions;
use test_harness::eventually;
use tokio::time::Instant;

use super::{LIMIT, Upgrade, etcd_version, saw, series, told};
use crate::load::leadership_moved;
use crate::status::Status;

impl Upgrade<'_> {
    /// All members, one after the other; leadership moves, so a write may fail with it.
    pub async fn of_etcd_is_done(&self) {
        let load = self.load().await;
        let began = Instant::now();
        self.set(&[&etcd_version(self.newer)]).await;
        eventually("all members run the new version", LIMIT, async || {
            let pods = self.scene.pods_of(Component::Etcd).await;
            let new =
                pods.iter().filter(|pod| pod.ready && !pod.going && pod.image.contains(&self.newer.etcd));
            if new.count() == 3 { Ok(()) } else { Err(pods) }
        })
        .await;
        println!("etcd from {} to {} in {:.1?}", self.older.etcd, self.newer.etcd, began.elapsed());
        self.scene.until_whole(LIMIT).await;
        self.etcd_agrees_on(self.newer).await;
        leadership_moved(&load.end("etcd upgraded by one value").await, 1);
    }

    /// One member runs the new version beside two old ones; then all go back, which etcd allows until all are new.
    pub async fn of_etcd_is_half_done_and_undone(&self) {
        let load = self.load().await;
        self.set(&[&etcd_version(self.newer)]).await;
        let run = async |version: &str| {
            let pods = self.scene.pods_of(Component::Etcd).await;
            pods.iter().filter(|pod| pod.ready && !pod.going && pod.image.contains(version)).count()
        };
        eventually("one member serves with the new version", LIMIT, async || {
            match (run(&self.older.etcd).await, run(&self.newer.etcd).await) {
                (2, 1) => Ok(()),
                other => Err(other),
            }
        })
        .await;
        load.mark("half done");
        self.rolls_back().await;
        eventually("all members run the old version", LIMIT, async || match run(&self.older.etcd).await {
            3 => Ok(()),
            old => Err(old),
        })
        .await;
        let report = load.end("an upgrade of etcd undone when it was half done").await;
        // The leader is the last to go, so that leadership never moved.
        leadership_moved(&report, 0);
        self.etcd_agrees_on(self.older).await;
    }

    /// One member waits, two serve, and the rollback brings it back.
    pub async fn of_etcd_is_not_undone(&self) {
        let load = self.load().await;
        self.set(&[&etcd_version(self.older)]).await;
        let sentence = format!("etcd {} is refused: its cluster has gone over to", self.older.etcd);
        let row = self
            .row_of(Component::Etcd, "the downgrade is refused", |row| {
                row.state == "Waiting" && saw(row).contains(&sentence)
            })
            .await;
        told(&row);
        self.event_of(&row.name, &sentence).await;
        self.rolls_back().await;
        load.end("a downgrade of etcd refused, and its rollback").await;
        self.etcd_agrees_on(self.newer).await;
    }

    /// Waits until each member has told on which version all have agreed.
    pub async fn etcd_agrees_on(&self, versions: &ComponentVersions) {
        let agreed = series(&versions.etcd);
        eventually("etcd's members agree", LIMIT, async || {
            let status = Status::of(self.scene.release, self.tenant.kubeconfig()).await;
            let told: Vec<_> = status
                .rows
                .iter()
                .filter(|row| row.component == Component::Etcd.name())
                .map(|row| row.details.get("clusterVersion").cloned())
                .collect();
            let agree = told.len() == 3 && told.iter().all(|version| version.as_deref() == Some(agreed));
            if agree { Ok(()) } else { Err(told) }
        })
        .await;
    }
}
