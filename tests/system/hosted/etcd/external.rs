//! The chart with an etcd that Pilothouse does not run.

use std::time::Duration;

use base_names::Component;
use test_harness::hosted::{Helm, HostedApi, HostedPlane, Release, helm_binary};
use test_harness::{TestCa, eventually};

use crate::hosted::standalone::{start_plain_etcd, store, with_tenant};

const TIMEOUT: Duration = Duration::from_secs(240);
const VALUES: [&str; 3] = [
    "--set=etcd.external.endpoints={https://etcd:2379},etcd.external.prefix=/demo,etcd.external.secretName=client",
    "--set=apiServer.replicas=1,controllerManager.replicas=1,scheduler.replicas=1,konnectivity.replicas=1",
    "--set=certificateAuthority.replicas=1,clusterBootstrap.replicas=1,apiServer.shutdown.delay=1s",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_keeps_its_data_in_its_prefix() {
    with_tenant("ext", async |cluster, tenant| {
        let (ca, helm) = (TestCa::new("etcd"), Helm::new(helm_binary(), tenant.kubeconfig()));
        store(tenant, "client", &ca.issue("demo", &[])).await;
        start_plain_etcd(tenant, &ca).await;
        let release = Release::new(tenant, &helm, "demo", &VALUES);
        release.install().await;
        let hosted = HostedApi::new(cluster, tenant, &release, TIMEOUT).await;
        let plane = HostedPlane { cluster, release: &release, hosted: &hosted, pods: 6 };
        release.until_ready(plane.pods, TIMEOUT).await;
        // kube-proxy follows a rollout with a delay.
        let namespace = async |verb| {
            eventually(verb, TIMEOUT, async || hosted.kubectl(1, &[verb, "namespace", "kept"]).await).await
        };
        namespace("create").await;

        release.change(&["--set=etcd.external.prefix=/other"]).await;
        eventually("the new API server names the old prefix", TIMEOUT, async || {
            let mut seen = Vec::new();
            for pod in plane.pods_of(Component::KubeApiserver).await.iter().filter(|it| it.address.is_some())
            {
                seen.extend(plane.document(pod).await?.last_observation);
            }
            if seen.concat().contains("set etcd.external.prefix=/demo") { Ok(()) } else { Err(seen.concat()) }
        })
        .await;
        namespace("get").await;

        release.roll_back().await;
        release.until_ready(plane.pods, TIMEOUT).await;
        plane.force_delete(Component::KubeApiserver).await;
        release.until_ready(plane.pods, TIMEOUT).await;
        namespace("get").await;
        assert_eq!(cluster.denied_requests("system:serviceaccount:shop:demo-").unwrap(), [""; 0]);
    })
    .await;
}
