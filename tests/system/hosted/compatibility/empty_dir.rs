//! The previous build's small preset has an emptyDir, and its supervisor evicts its own Pod (ADR 72).

use std::time::Duration;

use base_names::Component::{Etcd, KubeApiserver};
use management_cluster::archives_in;
use test_harness::eventually;
use test_harness::hosted::{
    Helm, HostedApi, HostedPlane, Release, Tenant, TestNodes, chart, create_secrets, helm_binary,
    read_secrets,
};

use crate::hosted::compatibility::previous;

const TIMEOUT: Duration = Duration::from_secs(300);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_with_an_empty_dir_survives_an_upgrade_and_a_rollback() {
    let nodes = TestNodes::with_nodes("empty", 1).await;
    let cluster = &nodes.cluster;
    cluster.load_images(&archives_in(&previous("images")).unwrap()).await.unwrap();
    let tenant = Tenant::new(&cluster.kubeconfig(), "tenant").await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let old_preset = format!("--values={}", previous("chart/values-small.yaml").display());
    let release = Release::new(&tenant, &helm, "demo", &[&old_preset]).from_chart(previous("chart"));
    release.install().await;
    let hosted = HostedApi::new(cluster, &tenant, &release, TIMEOUT).await;
    let plane = HostedPlane { cluster, release: &release, hosted: &hosted, pods: 7 };
    plane.until_healthy(TIMEOUT).await;
    create_secrets(&hosted).await;
    let member = plane.pods_of(Etcd).await.remove(0);
    let assert_intact = async || {
        plane.until_healthy(TIMEOUT).await;
        assert_eq!(plane.uids_of(Etcd).await, [member.uid.clone()].into());
        read_secrets(&hosted).await;
    };

    let (new_chart, new_preset) = (chart().display().to_string(), Release::values_file("values-small.yaml"));
    let rejected =
        helm.run(&["upgrade", "demo", &new_chart, "--namespace=tenant", &new_preset], TIMEOUT).await;
    assert!(rejected.errors.contains("Set etcd.storage.emptyDir to true"), "{rejected:?}");

    plane.replaced(KubeApiserver, TIMEOUT, async || drop(release.upgrade(&chart(), &[]).await)).await;
    // The previous build reports this only as text.
    eventually("the old supervisor has tried to evict its Pod", TIMEOUT, async || {
        let update = plane.document(&member).await?.details.remove("update").unwrap_or_default();
        if update.contains("; eviction ") { Ok(()) } else { Err(update) }
    })
    .await;
    assert_intact().await;

    plane.replaced(KubeApiserver, TIMEOUT, async || drop(release.roll_back().await)).await;
    assert_intact().await;
    nodes.cluster.down().await.unwrap();
}
