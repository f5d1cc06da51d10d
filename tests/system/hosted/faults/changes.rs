//! Makes changes as an operator would, and waits for them to complete.
//!
//! It repairs a fault only if that is known to need an operator and the status asks for it.

use std::time::Duration;

use base_names::Component;
use management_cluster::ComponentVersions;
use test_harness::eventually;
use test_harness::hosted::fault_plan::{Change, Trial};
use test_harness::hosted::{
    HostedPlane, PodView, Status, Tenant, Upgrade, current_key, node_of, rotation_value, until_rotated,
};

/// The time to become healthy after a change and its faults are over.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(300);
/// The number of etcd members before and after every change.
const MEMBERS: usize = 3;

/// Applies changes to a release.
pub(crate) struct Operator<'a> {
    pub(crate) plane: &'a HostedPlane<'a>,
    pub(crate) tenant: &'a Tenant,
    /// The versions before and after the upgrade.
    pub(crate) versions: [&'a ComponentVersions; 2],
    /// All values changed so far, because `helm upgrade` does not reuse them.
    pub(crate) values: Vec<String>,
}

impl Operator<'_> {
    /// Makes a change and waits until it is complete.
    pub(crate) async fn make(&mut self, trial: &Trial) {
        let (plane, timeout) = (self.plane, trial.change.timeout());
        match trial.change {
            Change::ApiServersRolled => plane.roll(Component::KubeApiserver, timeout).await,
            Change::ControllersRolled => {
                plane.roll(Component::KubeControllerManager, timeout).await;
                plane.roll(Component::KubeScheduler, timeout).await;
            }
            Change::EtcdRolled => plane.roll(Component::Etcd, timeout).await,
            Change::EtcdScaled => self.scale_etcd(5, trial).await,
            Change::EtcdScaledToOne => self.scale_etcd(1, trial).await,
            Change::EtcdUpgraded => {
                let [older, newer] = self.versions;
                self.set(&format!("etcd.version={}", newer.etcd)).await;
                Upgrade { plane, tenant: self.tenant, older, newer }.until_etcd_cluster_version(newer).await;
            }
            Change::Rotated(what) => {
                let known = eventually("the certificate authority reports its keys", timeout, async || {
                    current_key(plane, self.tenant, what).await.ok_or("not yet")
                });
                let key = known.await + 1;
                self.set(&format!("{}={key}", rotation_value(what))).await;
                until_rotated(plane, self.tenant, what, key, timeout).await;
            }
            Change::Upgraded => {
                let [older, newer] = self.versions;
                self.set(&format!("kubernetesVersion={}", newer.kubernetes)).await;
                eventually("no Pod runs the old version", timeout, async || {
                    let mut pods = plane.release.pods().await;
                    pods.retain(|pod| pod.image.ends_with(&older.kubernetes));
                    if pods.is_empty() { Ok(()) } else { Err(pods) }
                })
                .await;
                Upgrade { plane, tenant: self.tenant, older, newer }.recorded(newer).await;
            }
            Change::PartialRolloutRolledBack => {
                let before = plane.uids_of(Component::KubeApiserver).await;
                plane.release.change(&["--set=apiServer.extraArgs={--v=1}"]).await;
                eventually("an API server with the new flag exists", timeout, async || {
                    let now = plane.uids_of(Component::KubeApiserver).await;
                    if now.is_subset(&before) { Err("none yet") } else { Ok(()) }
                })
                .await;
                plane.release.roll_back().await;
            }
            Change::NodeDrained => {
                plane.drain(self.node_to_drain().await).await;
            }
        }
    }

    /// Scales etcd to `members` and back. It checks the member list, because Ready Pods do not
    /// prove that the others have left. Scaling back up would hide a lost quorum.
    async fn scale_etcd(&mut self, members: usize, trial: &Trial) {
        let timeout = trial.change.timeout();
        for members in [members, MEMBERS] {
            self.set(&format!("etcd.replicas={members}")).await;
            let what = format!("etcd has {members} members");
            let is_there = eventually(&what, timeout, async || {
                let status = self.status().await;
                if members < MEMBERS && trial.may_strand_etcd() && status.scale_up_remedy(MEMBERS).is_some() {
                    println!("  etcd lost quorum while scaling down, and asks to be scaled back up");
                    return Ok(false);
                }
                status.etcd_lists(self.plane.release, members).map(|()| true)
            });
            if is_there.await {
                self.plane.release.until_ready(self.plane.pods - MEMBERS + members, timeout).await;
            }
        }
    }

    /// Waits until every Pod is ready and etcd lists exactly three members. With a stale member,
    /// the next lost volume would break quorum.
    pub(crate) async fn until_healthy(&self) {
        self.plane.until_healthy(HEALTHY_TIMEOUT).await;
        let listed = async || self.status().await.etcd_lists(self.plane.release, MEMBERS);
        eventually("etcd has its three members", HEALTHY_TIMEOUT, listed).await;
    }

    async fn status(&self) -> Status {
        Status::of(self.plane.release, self.tenant.kubeconfig()).await
    }

    /// Selects the API server node with the fewest etcd members. After a lost volume, two members
    /// can share a node. The disruption budget would block its drain forever.
    async fn node_to_drain(&self) -> u8 {
        let members = self.plane.pods_of(Component::Etcd).await;
        let local_members = |server: &&PodView| members.iter().filter(|it| it.node == server.node).count();
        let servers = self.plane.pods_of(Component::KubeApiserver).await;
        node_of(servers.iter().min_by_key(local_members).expect("an API server exists"))
    }

    async fn set(&mut self, value: &str) {
        let (key, _) = value.split_once('=').unwrap();
        self.values.retain(|known| !known.starts_with(&format!("--set={key}=")));
        self.values.push(format!("--set={value}"));
        let values: Vec<&str> = self.values.iter().map(String::as_str).collect();
        // The chart rejects a scale-down while a fault keeps the remaining members unready.
        eventually("the chart accepts the values", Duration::from_secs(300), async || {
            let result = self.plane.release.try_upgrade(&values).await;
            assert!(result.succeeded || result.errors.contains("have no quorum"), "{}", result.errors);
            if result.succeeded { Ok(()) } else { Err(result.errors) }
        })
        .await;
    }
}
