//! A change that would damage a cluster is rejected while the cluster keeps serving (ADR 70).

use base_names::Component::{CertificateAuthority, ClusterBootstrap, KubeApiserver, KubeControllerManager};
use test_harness::eventually;
use test_harness::hosted::{TestNodes, WORKER_TIMEOUT, with_workers};

const OTHER_SUBNET: &str = "--set=network.serviceSubnets={10.101.0.0/16}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_service_subnet_is_rejected_and_dns_keeps_working() {
    let nodes = TestNodes::with_nodes("subnet", 1).await;
    with_workers(&nodes, &["apiServer.replicas=1", "konnectivity.replicas=1"], async |workers| {
        let (plane, release) = (&workers.plane, workers.plane.release);
        workers.join_all().await;
        workers.until_add_ons_ready().await;
        let error = release.upgrade_rejected(&[OTHER_SUBNET]).await;
        assert!(error.contains("network.serviceSubnets cannot change"), "{error}");
        let other_address = "--set=apiServer.externalAddresses={other.example}";
        let error = release.upgrade_rejected(&[other_address]).await;
        assert!(error.contains("Nodes reach the API at"), "{error}");

        let mut serving = Vec::new();
        for component in [CertificateAuthority, KubeApiserver, KubeControllerManager, ClusterBootstrap] {
            serving.push((component, plane.uids_of(component).await));
        }
        release.sync(&[OTHER_SUBNET]).await;
        for (component, _) in &serving {
            plane.until_change_rejected(*component, "set network.serviceSubnets to", WORKER_TIMEOUT).await;
        }
        let waited = release.wait().await.unwrap_err();
        assert!(waited.contains("network.serviceSubnets cannot change"), "{waited}");
        workers.until(&["--namespace=kube-system", "delete", "pods", "--selector=k8s-app=kube-dns"]).await;
        workers.until_add_ons_ready().await;

        release.sync(&[]).await;
        release.wait().await.unwrap();
        for (component, before) in serving {
            eventually("only the old Pods remain", WORKER_TIMEOUT, async || {
                let now = plane.uids_of(component).await;
                if now == before { Ok(()) } else { Err(now) }
            })
            .await;
        }
    })
    .await;
}
