//! Unusual etcd updates: blocked rollouts, a single-member rollout, and scaling to zero.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use test_harness::hosted::chart;
use test_harness::{Load, assert_no_failures, assert_planned_etcd_change, eventually};
use tokio::time::Instant;

use super::{CHANGED_ANNOTATION, EtcdTest, TIMEOUT};

impl EtcdTest<'_> {
    /// Blocks a rollout with a disruption budget and a management API outage, then lets it finish.
    pub(crate) async fn block_rollout(&self) {
        let before = self.members().await;
        let leader = self.leader().await.unwrap().name;
        let leader = before.iter().find(|pod| pod.name == leader).expect("the leader has a Pod");
        let load = self.load().await;

        let started = Instant::now();
        self.release.upgrade(&chart(), &[CHANGED_ANNOTATION]).await;
        // Patch after the upgrade, because Helm owns the budget. The first eviction is 8 s away.
        self.budget(0).await;

        let reported = async |words: &str| {
            eventually(&format!("the leader reports {words:?}"), TIMEOUT, async || {
                let reported =
                    self.plane(3).document(leader).await?.details.remove("update").unwrap_or_default();
                if reported.contains(words) { Ok(reported) } else { Err(reported) }
            })
            .await
        };
        println!("blocked by the budget: {}", reported("eviction denied: 429").await);

        self.plane.cluster.stop_api_server().await.unwrap();
        println!("management API down: {}", reported("paused: cannot read").await);
        self.plane.cluster.start_api_server().await.unwrap();
        println!("management API back: {}", reported("eviction denied: 429").await);

        let uids = |pods: Vec<_>| -> Vec<String> {
            pods.into_iter().map(|pod: test_harness::hosted::PodView| pod.uid).collect()
        };
        assert_eq!(uids(self.members().await), uids(before.clone()), "no member was replaced");

        self.budget(1).await;
        eventually("every member is replaced", TIMEOUT, async || {
            let now = self.members().await;
            let old = now.iter().filter(|pod| before.iter().any(|before| before.uid == pod.uid)).count();
            if old == 0 && now.len() == 3 { Ok(()) } else { Err(now) }
        })
        .await;
        self.until_listed(3).await;

        let what = format!(
            "etcd rolled in {:.0?}, delayed by a disruption budget and a management API outage",
            started.elapsed()
        );
        let report = load.finish(&what).await;
        assert_planned_etcd_change(&report);
    }

    async fn budget(&self, unavailable: u32) {
        let budgets = self.tenant.objects::<PodDisruptionBudget>();
        let patch = Patch::Merge(json!({"spec": {"maxUnavailable": unavailable}}));
        budgets.patch("demo-etcd", &PatchParams::default(), &patch).await.unwrap();
    }

    /// Checks that a single member evicts itself when its settings change.
    pub(crate) async fn roll_single_member(&self) {
        let before = self.members().await;
        let load = Load::patient(&self.plane(1)).await;
        let started = Instant::now();
        self.release
            .upgrade(&chart(), &["--set=etcd.replicas=1", "--set=etcd.pod.annotations.noted=alone"])
            .await;
        eventually("the member is replaced", TIMEOUT, async || {
            let now = self.members().await;
            if now.len() == 1 && now[0].uid != before[0].uid { Ok(()) } else { Err(now) }
        })
        .await;
        self.until_listed(1).await;
        let what = format!("a single member of etcd replaced in {:.0?}", started.elapsed());
        assert_no_failures(&load.finish(&what).await);
    }

    /// Scales the StatefulSet to zero and back, as a user might overnight. This must be the last
    /// step, because Helm no longer owns the replica count afterward.
    pub(crate) async fn scale_to_zero_and_back(&self) {
        let cluster = async || self.leader().await.map(|leader| leader.details["clusterId"].clone());
        let before = cluster().await.unwrap();
        self.size(0).await;
        eventually("no member is left", TIMEOUT, async || {
            let members = self.members().await;
            if members.is_empty() { Ok(()) } else { Err(members) }
        })
        .await;
        self.size(1).await;
        self.until_listed(1).await;
        assert_eq!(cluster().await.unwrap(), before);
    }

    async fn size(&self, replicas: u32) {
        let patch = Patch::Merge(json!({"spec": {"replicas": replicas}}));
        let sets = self.tenant.objects::<StatefulSet>();
        sets.patch("demo-etcd", &PatchParams::default(), &patch).await.unwrap();
    }
}
