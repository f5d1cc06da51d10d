//! On the way from three members to one, the last that leaves dies at the worst moment: the other one has stopped, so that no quorum
//! is left without it. Refuses to leave that moment to chance, as `hosted_faults` did when it met it (seed 4, `PILOTHOUSE_FAULT=Etcd`).

use hosted_tests::{Load, PodView, chart};
use test_harness::eventually;
use tokio::time::{Instant, timeout};

use crate::{LIMIT, MEMBERS, Trial};

impl Trial<'_> {
    /// Its supervisor starts it once more, and it leaves.
    pub(crate) async fn loses_the_etcd_that_leaves_last(&self) {
        let (load, last) = self.until_the_last_is_needed().await;
        let (scene, began) = (self.scene(1), Instant::now());
        let killed = scene.kill_upstream(&last);
        eventually("another etcd runs in its Pod", LIMIT, async || {
            let now = scene.upstream(&last);
            now.filter(|pid| *pid != killed).ok_or(now)
        })
        .await;
        self.until_listed(1).await;
        load.end(&format!("the etcd that leaves last killed, one member after {:.0?}", began.elapsed()))
            .await;
    }

    /// Nobody starts a container of a Pod that is being deleted. The member that stays says what to do, and that loses nothing.
    pub(crate) async fn loses_the_pod_that_leaves_last(&self) {
        let (load, last) = self.until_the_last_is_needed().await;
        let began = Instant::now();
        self.scene(1).lose_pod(&last).await;
        let told = eventually("the member that stays tells the remedy", LIMIT, async || {
            let status = self.status().await;
            status.asks_for_members(MEMBERS).ok_or(status.output)
        })
        .await;
        println!("after {:.0?}: {told}", began.elapsed());
        self.release.upgrade(&chart(), &["--set=etcd.replicas=3"]).await;
        self.until_listed(MEMBERS).await;
        load.end(&format!("the Pod that leaves last lost, three members after {:.0?}", began.elapsed()))
            .await;
    }

    /// Scales to one member, and returns as soon as the etcd of `etcd-2` has ended; with `etcd-1`.
    async fn until_the_last_is_needed(&self) -> (Load, PodView) {
        let members = self.members().await;
        let [last, other] = ["demo-etcd-1", "demo-etcd-2"]
            .map(|name| members.iter().find(|pod| pod.name == name).expect("it is a member"));
        let process = self.scene.upstream_process(other).expect("it runs");
        let load = self.load().await;
        self.release.upgrade(&chart(), &["--set=etcd.replicas=1"]).await;
        timeout(LIMIT, process.ended()).await.expect("etcd-2 stops").unwrap();
        load.mark("the last that leaves dies");
        (load, last.clone())
    }
}
