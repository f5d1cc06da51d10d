//! The previous build has no settings record. Its release gets one from the values that it runs, and
//! not from those of the upgrade (ADR 70).

use std::time::Duration;

use base_names::Component::{CertificateAuthority, KubeApiserver};
use management_cluster::archives_in;
use test_harness::hosted::{Helm, HostedApi, HostedPlane, Release, Tenant, TestNodes, helm_binary};

use crate::hosted::compatibility::previous;

const TIMEOUT: Duration = Duration::from_secs(300);
const SUBNET: &str = "--set=network.serviceSubnets={10.100.0.0/16}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_that_forgets_the_service_subnet_is_rejected() {
    let nodes = TestNodes::with_nodes("forgot", 1).await;
    let cluster = &nodes.cluster;
    cluster.load_images(&archives_in(&previous("images")).unwrap()).await.unwrap();
    let tenant = Tenant::new(&cluster.kubeconfig(), "tenant").await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let preset = Release::values_file("values-small.yaml");
    Release::new(&tenant, &helm, "demo", &[&preset, SUBNET]).from_chart(previous("chart")).install().await;
    let release = Release::new(&tenant, &helm, "demo", &[&preset]);
    let hosted = HostedApi::new(cluster, &tenant, &release, TIMEOUT).await;
    let plane = HostedPlane { cluster, release: &release, hosted: &hosted, pods: 7 };
    plane.until_healthy(TIMEOUT).await;
    let old_server = plane.uids_of(KubeApiserver).await;

    let error = release.upgrade_rejected(&[]).await;
    assert!(error.contains(r#"Set network.serviceSubnets to ["10.100.0.0/16"]"#), "{error}");
    release.sync(&[]).await;
    for component in [CertificateAuthority, KubeApiserver] {
        plane
            .until_change_rejected(component, "set network.serviceSubnets to [10.100.0.0/16]", TIMEOUT)
            .await;
    }
    assert!(plane.uids_of(KubeApiserver).await.is_superset(&old_server));

    release.sync(&[SUBNET]).await;
    release.wait().await.unwrap();
    assert!(plane.uids_of(KubeApiserver).await.is_disjoint(&old_server));
    hosted.kubectl(1, &["--tls-server-name=10.100.0.1", "get", "--raw=/livez"]).await.unwrap();
    nodes.cluster.down().await.unwrap();
}
