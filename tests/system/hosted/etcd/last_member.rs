//! Kills the last departing member while etcd scales from three members to one.
//!
//! The other departing member has already stopped, so quorum depends on this one. The `faults` test
//! found this case by chance (seed 4, `PILOTHOUSE_FAULT=Etcd`).

use test_harness::hosted::{PodView, chart};
use test_harness::{Load, eventually};
use tokio::time::{Instant, timeout};

use super::{EtcdTest, MEMBERS, TIMEOUT};

impl EtcdTest<'_> {
    /// Kills the etcd process. Its supervisor must restart it, so that it can leave the cluster.
    pub(crate) async fn kill_last_departing_process(&self) {
        let (load, last) = self.until_quorum_needs_last_member().await;
        let (plane, started) = (self.plane(1), Instant::now());
        let killed = plane.kill_upstream(&last);
        eventually("etcd is restarted in the Pod", TIMEOUT, async || {
            let now = plane.upstream(&last);
            now.filter(|pid| *pid != killed).ok_or(now)
        })
        .await;
        self.until_listed(1).await;
        load.finish(&format!("last departing etcd killed, one member after {:.0?}", started.elapsed())).await;
    }

    /// Kills the terminating Pod, which the kubelet does not restart. The remaining member must
    /// report the remedy, and the remedy must lose no data.
    pub(crate) async fn kill_last_departing_pod(&self) {
        let (load, last) = self.until_quorum_needs_last_member().await;
        let started = Instant::now();
        self.plane(1).force_delete_pod(&last).await;
        let reported = eventually("the remaining member reports the remedy", TIMEOUT, async || {
            let status = self.status().await;
            status.scale_up_remedy(MEMBERS).ok_or(status.output)
        })
        .await;
        println!("after {:.0?}: {reported}", started.elapsed());
        self.release.upgrade(&chart(), &["--set=etcd.replicas=3"]).await;
        self.until_listed(MEMBERS).await;
        load.finish(&format!("last departing Pod killed, three members after {:.0?}", started.elapsed()))
            .await;
    }

    /// Scales to one member, and returns the Pod of `etcd-1` as soon as `etcd-2` has exited.
    async fn until_quorum_needs_last_member(&self) -> (Load, PodView) {
        let members = self.members().await;
        let [last, other] = ["demo-etcd-1", "demo-etcd-2"]
            .map(|name| members.iter().find(|pod| pod.name == name).expect("it is a member"));
        let process = self.plane.upstream_process(other).expect("it runs");
        let load = self.load().await;
        self.release.upgrade(&chart(), &["--set=etcd.replicas=1"]).await;
        timeout(TIMEOUT, process.exited()).await.expect("etcd-2 stops").unwrap();
        load.mark("last departing member killed");
        (load, last.clone())
    }
}
