//! Updates and scales etcd through Helm values while clients run.

mod crashing_update;
mod external;
mod full;
mod last_member;
mod network;
mod only_copy;
mod placement;
mod pod_tracker;
mod rollback;
mod special_updates;
pub(crate) mod volumes;
mod zones;

use std::time::Duration;

use base_names::Component;
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use pod_tracker::PodTracker;
use test_harness::hosted::{
    HostedApi, HostedPlane, PodView, Release, Tenant, TestNodes, chart, with_release_on,
};
use test_harness::{Instance, Load, Status, assert_planned_etcd_change, eventually};
use test_load::{Mix, Settings};
use tokio::time::Instant;

/// The other Pods: two each of five components, and one cluster-bootstrap.
const OTHER_PODS: usize = 11;
/// The initial number of etcd members.
const MEMBERS: usize = 3;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(240);
/// Longer than the rollout would wait before it evicts the next member.
const QUIET_PERIOD: Duration = Duration::from_secs(25);
pub(crate) const CHANGED_ANNOTATION: &str = "--set=etcd.pod.annotations.noted=changed";

/// The release under test.
pub(crate) struct EtcdTest<'a> {
    plane: &'a HostedPlane<'a>,
    tenant: &'a Tenant,
    release: &'a Release<'a>,
    hosted: &'a HostedApi<'a>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 3 minutes"]
async fn a_rollout_stops_at_a_broken_image() {
    with_etcd_test(TestNodes::shared(3).await, async |test| {
        Box::pin(test.roll_out_missing_image()).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 4 minutes"]
async fn a_blocked_rollout_reports_why_and_resumes() {
    with_etcd_test(TestNodes::own("hindered", |_| ()).await, async |test| {
        Box::pin(test.block_rollout()).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 3 minutes"]
async fn etcd_scales_down_with_a_dead_member_and_returns_from_zero() {
    with_etcd_test(TestNodes::shared(3).await, async |test| {
        Box::pin(test.kill_member_while_scaling_down()).await;
        Box::pin(test.roll_single_member()).await;
        Box::pin(test.scale_to_zero_and_back()).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 3 minutes"]
async fn scaling_to_one_member_under_fifty_writes_per_second_works_with_any_leader() {
    with_etcd_test(TestNodes::shared(3).await, async |test| {
        for leader in [1, 2, 0] {
            test.plane(MEMBERS).make_etcd_leader(leader).await;
            let settings = Settings {
                rate: 100.0,
                mix: Mix { reads: 1, lists: 0, writes: 1, deletes: 0 },
                watches: 5,
                duration: TIMEOUT,
                ..Settings::new(test.hosted.kubeconfig())
            };
            let load = Load::start_with(test.plane.cluster, 1, test.hosted, settings).await;
            Box::pin(test.scale_under_load(load, MEMBERS, 1)).await;
            Box::pin(test.scale(1, MEMBERS)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: about 3 minutes"]
async fn the_last_departing_member_crashes_while_it_is_needed_for_quorum() {
    with_etcd_test(TestNodes::shared(3).await, async |test| {
        Box::pin(test.kill_last_departing_process()).await;
        Box::pin(test.scale(1, MEMBERS)).await;
        Box::pin(test.kill_last_departing_pod()).await;
    })
    .await;
}

async fn with_etcd_test(nodes: TestNodes, change: impl AsyncFnOnce(EtcdTest<'_>)) {
    let values = Release::values_file("values-ha.yaml");
    with_release_on(nodes, &[&values], MEMBERS + OTHER_PODS, async |plane, _| {
        change(EtcdTest::of(plane)).await;
    })
    .await;
}

impl<'a> EtcdTest<'a> {
    pub(crate) fn of(plane: &'a HostedPlane<'a>) -> Self {
        Self { plane, tenant: plane.release.tenant(), release: plane.release, hosted: plane.hosted }
    }

    fn plane(&self, members: usize) -> HostedPlane<'_> {
        let pods = members + OTHER_PODS;
        HostedPlane { cluster: self.plane.cluster, release: self.release, hosted: self.hosted, pods }
    }

    pub(crate) async fn load(&self) -> Load {
        Load::start(self.plane.cluster, 1, self.hosted).await
    }

    pub(crate) fn tracker(&self, members: usize) -> PodTracker {
        PodTracker::follow(self.tenant.objects::<Pod>(), self.release.name(), members)
    }

    pub(crate) async fn members(&self) -> Vec<PodView> {
        self.plane(0).pods_of(Component::Etcd).await
    }

    async fn status(&self) -> Status {
        Status::of(self.release, self.tenant.kubeconfig()).await
    }

    /// Returns the leader's row from `pilothouse status`.
    pub(crate) async fn leader(&self) -> Result<Instance, Vec<Instance>> {
        self.status().await.etcd_leader().cloned()
    }

    /// Waits until the leader lists exactly `members` voters and every Pod is ready.
    pub(crate) async fn until_listed(&self, members: usize) {
        let listed = async || self.status().await.etcd_lists(self.release, members);
        eventually(&format!("etcd has {members} members"), TIMEOUT, listed).await;
        self.plane(members).until_healthy(TIMEOUT).await;
    }

    async fn roll_out_missing_image(&self) {
        let before = self.members().await;
        let tracker = self.tracker(3);
        let load = self.load().await;

        load.mark("an image that does not exist");
        self.release.upgrade(&chart(), &["--set=etcd.image.tag=3.7.5-does-not-exist"]).await;
        let stuck = eventually("one member waits for its image", TIMEOUT, async || {
            let members = self.members().await;
            let waits = |pod: &&PodView| pod.waiting.iter().any(|why| why.contains("Image"));
            members.iter().find(waits).map(|pod| pod.name.clone()).ok_or(members)
        })
        .await;

        let reported = eventually("the leader reports the stuck member", TIMEOUT, async || {
            let leader = self.leader().await.map_err(|rows| format!("{rows:?}"))?;
            let reported = leader.details.get("update").cloned().unwrap_or_default();
            if reported.contains(&format!("waiting for {stuck} to serve")) {
                Ok(reported)
            } else {
                Err(reported)
            }
        })
        .await;
        println!("stuck: {reported}");

        // A fixed sleep, because the test checks that nothing happens.
        tokio::time::sleep(QUIET_PERIOD).await;
        assert_eq!(tracker.observations().replaced, [stuck.as_str()]);

        let started = Instant::now();
        load.mark("corrected");
        self.release.upgrade(&chart(), &[]).await;
        self.until_listed(3).await;
        let what = format!("missing etcd image, recovered {:.0?} after the fix", started.elapsed());
        let report = load.finish(&what).await;

        assert_planned_etcd_change(&report);
        let seen = tracker.observations();
        assert_eq!((seen.replaced, seen.max_unavailable), (vec![stuck.clone(), stuck.clone()], 1));
        let untouched = |pods: &[PodView]| -> Vec<String> {
            pods.iter().filter(|pod| pod.name != stuck).map(|pod| pod.uid.clone()).collect()
        };
        assert_eq!(untouched(&self.members().await), untouched(&before));
    }

    pub(crate) async fn scale(&self, from: usize, to: usize) {
        self.scale_under_load(self.load().await, from, to).await;
    }

    async fn scale_under_load(&self, load: Load, from: usize, to: usize) {
        let leader = self.leader().await.unwrap().name;
        let started = Instant::now();
        let value = format!("--set=etcd.replicas={to}");
        load.mark(&value);
        self.release.change(&[&value]).await;
        self.until_listed(to).await;
        let took = started.elapsed();
        let now = self.leader().await.unwrap().name;
        let what =
            format!("etcd scaled from {from} to {to} in {took:.0?}, led by {leader} and then by {now}");
        let report = load.finish(&what).await;
        assert_planned_etcd_change(&report);
    }

    /// Kills a departing member before it can leave, so that the leader has to remove it.
    async fn kill_member_while_scaling_down(&self) {
        let load = self.load().await;
        let started = Instant::now();
        load.mark("scaled down and one killed");
        let victim =
            if self.leader().await.unwrap().name == "demo-etcd-1" { "demo-etcd-2" } else { "demo-etcd-1" };
        let chart = chart();
        let upgrade = self.release.upgrade(&chart, &["--set=etcd.replicas=1"]);
        let kill = async {
            let at_once = DeleteParams { grace_period_seconds: Some(0), ..DeleteParams::default() };
            self.tenant.objects::<Pod>().delete(victim, &at_once).await.unwrap();
        };
        tokio::join!(upgrade, kill);
        self.until_listed(1).await;
        let what = format!("etcd scaled from 3 to 1 in {:.0?}, {victim} killed meanwhile", started.elapsed());
        load.finish(&what).await;
    }
}
