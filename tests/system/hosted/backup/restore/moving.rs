//! Moves a release with workers to a second management cluster, during writes.

use std::time::Duration;

use base_names::Component;
use management_cluster::{HUB_ADDRESS, values_for_workers};
use test_harness::hosted::samples::NAMESPACE;
use test_harness::hosted::{
    Helm, Move, Release, Tenant, TestNodes, WORKER_TIMEOUT, Workers, chart, helm_binary, with_workers_of,
};
use test_harness::{Minio, Writer, client, create_namespace, eventually};

use super::{OTHER_PODS, SMALL, borrowed, set};

const PODS: usize = OTHER_PODS + 2;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: needs MinIO"]
async fn a_move_loses_no_write_and_restarts_no_workload() {
    let old = TestNodes::own("source", |it| it.nodes = 1).await;
    let mut minio = Minio::start_in(&old.cluster.outside_network().unwrap(), HUB_ADDRESS).await;
    let steps = Move::through(minio.url("demo"));
    // With this delay, the last writes reach the store only because of the fence.
    let own = set(["etcd.replicas=1", "backup.maxUploadDelay=50s", "hibernation.after=30m"]);
    let values = [set(values_for_workers()), set(SMALL), own, steps.backup_values()].concat();
    let tenant = Tenant::new(&old.cluster.kubeconfig(), "tenant").await;
    steps.create_secrets(&tenant).await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let source = Release::new(&tenant, &helm, "demo", &borrowed(&values));
    let test = async |workers: &Workers<'_>| {
        println!("an aborted move");
        Move::until_movable(&tenant, &source).await;
        let aborted = Move::command(&tenant, &source, "fence").await;
        until_fenced(workers).await;
        Move::command(&tenant, &source, "unfence").await;
        workers.plane.until_healthy(WORKER_TIMEOUT).await;
        workers.until(&["get", "namespaces"]).await;

        workers.join_all().await;
        let before = workers.start_samples().await;
        let new = TestNodes::own("target", |it| it.nodes = 1).await;
        let new_tenant = Tenant::new(&new.cluster.kubeconfig(), "tenant").await;
        steps.create_secrets(&new_tenant).await;
        let (admin, mut writers) = (client(&workers.kubeconfig()).await, Vec::new());
        for namespace in ["first", "second", "third"] {
            create_namespace(&admin, namespace).await;
            writers.push(Writer::start(admin.clone(), namespace, Duration::from_millis(50)));
        }
        workers.until(&["--namespace=third", "get", "configmap/write-100"]).await;

        println!("the move");
        let fenced = Move::command(&tenant, &source, "fence").await;
        assert_ne!(fenced, aborted);
        // Both clusters have the same addresses. Moving the links takes the place of a DNS change.
        minio.stop().await;
        minio.restart_in(&new.cluster.outside_network().unwrap()).await;
        new.cluster.connect_workers_of(&old.cluster).await.unwrap();
        let helm = Helm::new(helm_binary(), new_tenant.kubeconfig());
        let values = [values.clone(), steps.restore_values(&fenced)].concat();
        let target = Release::new(&new_tenant, &helm, "demo", &borrowed(&values));
        target.install().await;
        target.until_ready(PODS, WORKER_TIMEOUT).await;

        // New Pods show that the kubelets, the scheduler and the controllers are connected.
        workers.until(&["--namespace=kube-system", "rollout", "restart", "deployment/coredns"]).await;
        workers.until_add_ons_ready().await;
        for writer in writers {
            let report = writer.stop_and_check().await;
            let (count, gap) = (report.acknowledged.len(), report.longest_gap);
            println!("all {count} acknowledged writes exist; the interruption took {gap:.1?}");
        }

        println!("the source stays stopped");
        source.upgrade(&chart(), &["--set=hibernation.after=40m"]).await;
        until_fenced(workers).await;
        source.roll_back().await;
        until_fenced(workers).await;
        assert_eq!(Move::command(&tenant, &source, "fence").await, fenced);
        until_fenced(workers).await;
        source.uninstall().await;
        source.install().await;
        until_fenced(workers).await;
        workers.until(&["--namespace", NAMESPACE, "exec", "deployment/web", "--", "hostname"]).await;
        assert_eq!(workers.sample_containers().await, before);
    };
    Box::pin(with_workers_of(&old.cluster, &tenant, &source, test)).await;
}

/// Waits until every API server and etcd-backup of the source reports the fence.
async fn until_fenced(workers: &Workers<'_>) {
    for component in [Component::KubeApiserver, Component::EtcdBackup] {
        eventually(&format!("{component} is fenced"), WORKER_TIMEOUT, async || {
            let pods = workers.plane.pods_of(component).await;
            for pod in &pods {
                let status = workers.plane.document(pod).await?;
                assert!(!status.ready, "{status:?}");
                if !status.last_observation.as_ref().is_some_and(|seen| seen.contains("fenced")) {
                    return Err(format!("{status:?}"));
                }
            }
            if pods.is_empty() { Err("it has no Pod".to_owned()) } else { Ok(()) }
        })
        .await;
    }
}
