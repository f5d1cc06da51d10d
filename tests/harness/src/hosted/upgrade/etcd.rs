//! Test steps for etcd upgrades, rollbacks and rejected downgrades.

use base_names::Component;
use base_status::Reason;
use management_cluster::ComponentVersions;
use tokio::time::Instant;

use super::{TIMEOUT, Upgrade, etcd_version, series};
use crate::Status;
use crate::eventually;
use crate::load::assert_planned_etcd_change;

impl Upgrade<'_> {
    /// Upgrades all members. Leadership moves once, which may fail a write.
    pub async fn upgrade_etcd(&self) {
        let load = self.load().await;
        let started = Instant::now();
        self.set(&[&etcd_version(self.newer)]).await;
        eventually("all members run the new version", TIMEOUT, async || {
            let pods = self.plane.pods_of(Component::Etcd).await;
            let new = pods
                .iter()
                .filter(|pod| pod.ready && !pod.terminating && pod.image.contains(&self.newer.etcd));
            if new.count() == 3 { Ok(()) } else { Err(pods) }
        })
        .await;
        println!("etcd from {} to {} in {:.1?}", self.older.etcd, self.newer.etcd, started.elapsed());
        self.plane.until_healthy(TIMEOUT).await;
        self.until_etcd_cluster_version(self.newer).await;
        assert_planned_etcd_change(&load.finish("etcd upgraded by one value").await);
    }

    /// Upgrades one member and rolls back. etcd allows that until all members are upgraded.
    pub async fn roll_back_partial_etcd_upgrade(&self) {
        let load = self.load().await;
        self.set(&[&etcd_version(self.newer)]).await;

        let run = async |version: &str| {
            let pods = self.plane.pods_of(Component::Etcd).await;
            pods.iter().filter(|pod| pod.ready && !pod.terminating && pod.image.contains(version)).count()
        };
        eventually("one member serves with the new version", TIMEOUT, async || {
            match (run(&self.older.etcd).await, run(&self.newer.etcd).await) {
                (2, 1) => Ok(()),
                other => Err(other),
            }
        })
        .await;
        load.mark("half done");

        self.roll_back().await;
        eventually("all members run the old version", TIMEOUT, async || match run(&self.older.etcd).await {
            3 => Ok(()),
            old => Err(old),
        })
        .await;

        let report = load.finish("a partial etcd upgrade rolled back").await;
        assert_planned_etcd_change(&report);
        self.until_etcd_cluster_version(self.older).await;
    }

    /// Attempts a downgrade. The leader rejects it, and all members keep serving.
    pub async fn check_etcd_downgrade_rejected(&self) {
        let load = self.load().await;
        self.set(&[&etcd_version(self.older)]).await;
        let message = format!("cannot downgrade to etcd {}: the cluster version is", self.older.etcd);
        eventually("the downgrade is rejected", TIMEOUT, async || {
            let status = Status::of(self.plane.release, self.tenant.kubeconfig()).await;
            let is_rejected = status.verdict.is_degraded_by(Reason::ChangeRejected, &message);
            let all_ready = self.plane.pods_of(Component::Etcd).await.iter().all(|pod| pod.ready);
            if is_rejected && all_ready { Ok(()) } else { Err(format!("{:?}", status.verdict)) }
        })
        .await;
        self.roll_back().await;
        load.finish("an etcd downgrade rejected and rolled back").await;
        self.until_etcd_cluster_version(self.newer).await;
    }

    /// Waits until every member reports this cluster version.
    pub async fn until_etcd_cluster_version(&self, versions: &ComponentVersions) {
        let agreed = series(&versions.etcd);
        eventually("etcd's members agree", TIMEOUT, async || {
            let status = Status::of(self.plane.release, self.tenant.kubeconfig()).await;
            let reported: Vec<_> = status
                .rows
                .iter()
                .filter(|row| row.component == Component::Etcd.name())
                .map(|row| row.details.get("clusterVersion").cloned())
                .collect();
            let agree =
                reported.len() == 3 && reported.iter().all(|version| version.as_deref() == Some(agreed));
            if agree { Ok(()) } else { Err(reported) }
        })
        .await;
    }
}
