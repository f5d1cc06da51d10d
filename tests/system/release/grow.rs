//! A small control plane gets the default size in one change, and fails no request.

use management_cluster::ManagementCluster;
use test_harness::Load;
use test_harness::hosted::csi::{Csi, EXPANDABLE};
use test_harness::hosted::{Helm, Release, chart, helm_binary};

use super::installations::{SMALL_PODS, new_tenant, remove, with_small};
use crate::hosted::etcd::volumes::{quotas, volumes};

pub(super) async fn from_small_to_default(cluster: &ManagementCluster) {
    let _csi = Csi::start(cluster).await;
    let tenant = new_tenant(cluster).await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    // The driver runs on one node.
    let storage = format!("--set=etcd.storage.className={EXPANDABLE},etcd.pod.spreadOverNodes=None");

    with_small(cluster, &tenant, &[&storage], SMALL_PODS, async |plane| {
        let load = Load::on(plane).await;
        Release::new(&tenant, &helm, "demo", &[&storage]).upgrade(&chart(), &[]).await;
        plane.release.wait().await.unwrap();
        let report = load.finish("from small to default").await;
        assert_eq!(report.failed(), 0, "{}", report.text());

        assert_eq!(
            (volumes(&tenant).await, quotas(plane).await),
            (vec!["expandable/10Gi".into(); 3], vec![1024; 3])
        );
    })
    .await;

    // The kubelet needs the driver to remove the Pods.
    remove(cluster).await;
}
