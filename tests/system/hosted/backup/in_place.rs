//! `pilothouse restore` in a release with workers: back, forward, and after the loss of all volumes.

use test_harness::hosted::samples::NAMESPACE;
use test_harness::hosted::{TestNodes, WORKER_TIMEOUT, Workers, with_workers};
use test_harness::{Backups, Plane as _, client, create_secret, eventually};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: three restores with workers"]
async fn a_deleted_namespace_comes_back_and_no_other_pod_restarts() {
    let nodes = TestNodes::own("in-place", |it| it.nodes = 1).await;
    let backups = Backups::in_directory();
    let values = [
        "etcd.replicas=3,apiServer.replicas=1,konnectivity.replicas=1,backup.url=/backups",
        &format!("backup.recipients={{{}}}", backups.recipient()),
        "backup.pod.volumes[0].name=store,backup.pod.volumes[0].emptyDir.sizeLimit=64Mi",
        "backup.pod.volumeMounts[0].name=store,backup.pod.volumeMounts[0].mountPath=/backups",
    ];
    let test = async |workers: &Workers<'_>| {
        let plane = &workers.plane;
        workers.join_all().await;
        let image = format!("--image={}", management_cluster::AGNHOST_IMAGE);
        workers.until(&["create", "namespace", "shop"]).await;
        workers.until(&["--namespace=shop", "create", "deployment", "cart", &image]).await;
        workers.start_samples().await;
        let shop_runs = ["--namespace=shop", "exec", "deployment/cart", "--", "hostname"];
        workers.until(&shop_runs).await;
        let before = identities(workers).await;
        until_stored(workers, "before").await;
        let time = format!("--time={}", OffsetDateTime::now_utc().format(&Rfc3339).unwrap());
        until_stored(workers, "after").await;
        workers.until(&["delete", "namespace", "shop"]).await;

        let output = backups.restore_in_place(plane, &[&time, "--yes"]).await.unwrap();
        assert!(
            output.contains("Recreates namespaces: shop") && !output.contains("These settings"),
            "{output}"
        );
        workers.until(&shop_runs).await;
        assert!(workers.kubectl(&["get", "secret", "after"]).await.unwrap_err().contains("NotFound"));

        backups.undo_restore(plane, &output).await;
        workers.until(&["get", "secret", "after"]).await;
        assert!(workers.kubectl(&["get", "namespace", "shop"]).await.unwrap_err().contains("NotFound"));

        until_stored(workers, "last").await;
        let members = "--selector=app.kubernetes.io/component=etcd";
        workers.tenant.kubectl(&["delete", "pvc,pods", members, "--grace-period=1"]).await.unwrap();
        let preview = async || backups.restore_in_place(plane, &[]).await;
        eventually("all members have new volumes", WORKER_TIMEOUT, preview).await;
        backups.restore_in_place(plane, &["--yes"]).await.unwrap();
        workers.until(&["get", "secret", "last"]).await;

        // New Pods show that the kubelets, the scheduler and the controllers are connected.
        workers.until(&["--namespace=kube-system", "rollout", "restart", "deployment/coredns"]).await;
        workers.until_add_ons_ready().await;
        workers.until(&["--namespace", NAMESPACE, "exec", "deployment/web", "--", "hostname"]).await;
        assert_eq!(identities(workers).await, before);
    };
    Box::pin(with_workers(&nodes, &values, test)).await;
}

/// Identifies the release's Services, the Nodes and the containers of the samples.
async fn identities(workers: &Workers<'_>) -> [String; 3] {
    let uids = "--output=jsonpath={.items[*].metadata.uid}";
    let services = workers.tenant.kubectl(&["get", "services", uids]).await.unwrap();
    [services, workers.until(&["get", "nodes", uids]).await, workers.sample_containers().await]
}

async fn until_stored(workers: &Workers<'_>, secret: &str) {
    let revision = create_secret(&client(&workers.kubeconfig()).await, "default", secret).await;
    eventually("the Secret is stored", WORKER_TIMEOUT, async || {
        let stored = workers.plane.status().await.backup().and_then(|backup| backup.latest_revision);
        if stored >= Some(revision.unsigned_abs()) { Ok(()) } else { Err(stored) }
    })
    .await;
}
