//! Makes changes as an operator does, and waits until each has come to its end.
//! Refuses to help against what befalls it meanwhile, but where that is known to need a person and the status says so.

use std::time::Duration;

use base_names::Component;
use hosted_tests::{
    PodView, Scene, Status, Tenant, Upgrade, chart, key_in_use, node_of, until_replaced, value_to_raise,
};
use management_cluster::ComponentVersions;
use test_harness::eventually;

use super::plan::{Change, Trial};

/// From the end of a change, and of what befell it, until all is whole.
const WHOLE_LIMIT: Duration = Duration::from_secs(300);
/// Of etcd, before and after every change.
const MEMBERS: usize = 3;

/// A release that changes.
pub(crate) struct Doing<'a> {
    pub(crate) scene: &'a Scene<'a>,
    pub(crate) tenant: &'a Tenant,
    /// What it was installed with, and what it is to run after its upgrade.
    pub(crate) versions: [&'a ComponentVersions; 2],
    /// All values that were changed so far: helm forgets those of the last time.
    pub(crate) values: Vec<String>,
}

impl Doing<'_> {
    /// Makes a change, until it has come to its end.
    pub(crate) async fn make(&mut self, trial: &Trial) {
        let (scene, limit) = (self.scene, trial.change.limit());
        match trial.change {
            Change::ApiServersRolled => scene.roll(Component::KubeApiserver, limit).await,
            Change::ControllersRolled => {
                scene.roll(Component::KubeControllerManager, limit).await;
                scene.roll(Component::KubeScheduler, limit).await;
            }
            Change::EtcdRolled => scene.roll(Component::Etcd, limit).await,
            Change::EtcdScaled => self.scale_etcd(5, trial).await,
            Change::EtcdAlone => self.scale_etcd(1, trial).await,
            Change::EtcdUpgraded => {
                let [older, newer] = self.versions;
                self.set(&format!("etcd.version={}", newer.etcd)).await;
                Upgrade { scene, tenant: self.tenant, older, newer }.etcd_agrees_on(newer).await;
            }
            Change::Replaced(what) => {
                let known = eventually("the certificate-authority tells of its keys", limit, async || {
                    key_in_use(scene, self.tenant, what).await.ok_or("not yet")
                });
                let key = known.await + 1;
                self.set(&format!("{}={key}", value_to_raise(what))).await;
                until_replaced(scene, self.tenant, what, key, limit).await;
            }
            Change::Upgraded => {
                let [older, newer] = self.versions;
                self.set(&format!("kubernetesVersion={}", newer.kubernetes)).await;
                eventually("no Pod runs the old version", limit, async || {
                    let mut pods = scene.release.pods().await;
                    pods.retain(|pod| pod.image.ends_with(&older.kubernetes));
                    if pods.is_empty() { Ok(()) } else { Err(pods) }
                })
                .await;
                Upgrade { scene, tenant: self.tenant, older, newer }.recorded(newer).await;
            }
            Change::HalfDoneAndUndone => {
                let before = scene.uids_of(Component::KubeApiserver).await;
                scene.release.change(&["--set=apiServer.extraArgs={--v=1}"]).await;
                eventually("one API server has the other setting", limit, async || {
                    let now = scene.uids_of(Component::KubeApiserver).await;
                    if now.is_subset(&before) { Err("none yet") } else { Ok(()) }
                })
                .await;
                scene.release.roll_back().await;
            }
            Change::NodeDrained => {
                scene.drain(self.node_to_drain().await).await;
            }
        }
    }

    /// To so many members, and back. Pods that are Ready do not say that the others have left: the way back would mend a lost quorum
    /// before anybody saw it.
    async fn scale_etcd(&mut self, members: usize, trial: &Trial) {
        let limit = trial.change.limit();
        for members in [members, MEMBERS] {
            self.set(&format!("etcd.replicas={members}")).await;
            let what = format!("etcd has {members} members");
            let is_there = eventually(&what, limit, async || {
                let status = self.status().await;
                if members < MEMBERS && trial.may_strand_etcd() && status.asks_for_members(MEMBERS).is_some()
                {
                    println!("  etcd has no quorum on its way down, and says to go back");
                    return Ok(false);
                }
                status.etcd_lists(self.scene.release, members).map(|()| true)
            });
            if is_there.await {
                self.scene.release.until_ready(self.scene.pods - MEMBERS + members, limit).await;
            }
        }
    }

    /// Waits until every Pod is ready, and nobody votes in etcd but its three members. One that is gone and still counts would
    /// make a lost majority of the next lost volume.
    pub(crate) async fn until_whole(&self) {
        self.scene.until_whole(WHOLE_LIMIT).await;
        let listed = async || self.status().await.etcd_lists(self.scene.release, MEMBERS);
        eventually("etcd has its three members", WHOLE_LIMIT, listed).await;
    }

    async fn status(&self) -> Status {
        Status::of(self.scene.release, self.tenant.kubeconfig()).await
    }

    /// One with an API server. A lost volume may have brought two members of etcd together, which then stay so: of those the
    /// budget lets only one go, and no drain could end.
    async fn node_to_drain(&self) -> u8 {
        let members = self.scene.pods_of(Component::Etcd).await;
        let members_beside = |server: &&PodView| members.iter().filter(|it| it.node == server.node).count();
        let servers = self.scene.pods_of(Component::KubeApiserver).await;
        node_of(servers.iter().min_by_key(members_beside).expect("API servers are there"))
    }

    async fn set(&mut self, value: &str) {
        let (key, _) = value.split_once('=').unwrap();
        self.values.retain(|known| !known.starts_with(&format!("--set={key}=")));
        self.values.push(format!("--set={value}"));
        let values: Vec<&str> = self.values.iter().map(String::as_str).collect();
        self.scene.release.upgrade(&chart(), &values).await;
    }
}
