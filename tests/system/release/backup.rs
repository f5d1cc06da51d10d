//! The backup is continuous. `pilothouse restore` goes back, goes forward, and replaces lost volumes.

use std::time::Duration;

use backup::store::Target;
use test_harness::hosted::samples::NAMESPACE;
use test_harness::hosted::{WORKER_TIMEOUT, Workers};
use test_harness::{Backups, Plane as _, client, create_secret, eventually};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::installations::catalog;

/// Five times the default `backup.maxUploadDelay`.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn store_each_write(workers: &Workers<'_>, backups: &Backups) {
    until_stored(workers, "first").await;
    let client = client(&workers.kubeconfig()).await;
    let snapshots = async || catalog(workers, backups).await.timelines.pop().unwrap().bases.len();
    let before = snapshots().await;
    for name in ["second", "third", "fourth"] {
        let target = Target::Revision(create_secret(&client, "default", name).await);
        let plan = async || catalog(workers, backups).await.plan(None, target).map(drop);
        eventually("the store has the write", UPLOAD_TIMEOUT, plan).await;
    }
    assert_eq!(snapshots().await, before, "the writes need no new snapshot");
}

pub(super) async fn restore_and_undo(workers: &Workers<'_>, backups: &Backups) {
    let plane = &workers.plane;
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
    assert!(output.contains("Recreates namespaces: shop") && !output.contains("These settings"), "{output}");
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
}

/// Identifies the release's Services, the Nodes and the containers of the samples.
async fn identities(workers: &Workers<'_>) -> [String; 3] {
    let uids = "--output=jsonpath={.items[*].metadata.uid}";
    let services = workers.tenant.kubectl(&["get", "services", uids]).await.unwrap();
    [services, workers.until(&["get", "nodes", uids]).await, workers.sample_containers().await]
}

pub(super) async fn until_stored(workers: &Workers<'_>, secret: &str) {
    let revision = create_secret(&client(&workers.kubeconfig()).await, "default", secret).await;
    eventually("the Secret is stored", WORKER_TIMEOUT, async || {
        let stored = workers.plane.status().await.backup().and_then(|backup| backup.latest_revision);
        if stored >= Some(revision.unsigned_abs()) { Ok(()) } else { Err(stored) }
    })
    .await;
}
