//! Tests `pilothouse status` with a healthy release, a deleted member, a missing image, and users
//! with insufficient permissions.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use serde_json::json;
use test_harness::hosted::{Helm, Release, Tenant, chart};
use test_harness::{Health, Instance, RowState, Status, eventually};
use tokio::time::Instant;

use super::{HA_PODS, READY_TIMEOUT};

const READY: i32 = 0;
const FAILED: i32 = 1;
const NOT_READY: i32 = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The extra users that this module creates. Their objects remain in the namespace.
pub(crate) const EXTRA_USERS: [&str; 3] = ["operator", "reader", "unprivileged"];

pub(crate) async fn check_all(tenant: &Tenant, helm: &Helm, release: &Release<'_>) {
    until_all_ready(tenant, release, TIMEOUT).await;
    check_table(tenant, release).await;
    check_deleted_member(tenant, release).await;
    check_missing_image(tenant, helm, release).await;
    check_permissions(tenant, release).await;
    check_unknown_release(tenant, release).await;
}

async fn until_all_ready(tenant: &Tenant, release: &Release<'_>, timeout: Duration) {
    let status = eventually("status shows all Pods ready and all leaders", timeout, async || {
        let status = Status::of(release, tenant.kubeconfig()).await;
        // Leases are polled every second or two, so leaders appear a little later.
        let leaders = ["etcd", "kube-controller-manager", "kube-scheduler"].map(|component| {
            let leads = |row: &&Instance| row.component == component && row.leader == Some(true);
            status.rows.iter().filter(leads).count()
        });
        let healthy = status.code == READY && status.verdict.health == Health::Ready && leaders == [1; 3];
        if healthy { Ok(status) } else { Err((status.code, leaders, status.not_ready(), status.errors)) }
    })
    .await;
    assert_eq!(status.rows.len(), HA_PODS, "{}", status.output);
    for row in &status.rows {
        assert!(row.ready && row.state == RowState::Running && row.node.is_some(), "{row:?}");
    }
    let members: Vec<&Instance> = status.rows.iter().filter(|row| row.component == "etcd").collect();
    for (ordinal, row) in members.iter().enumerate() {
        assert_eq!(row.name, format!("demo-etcd-{ordinal}"));
        assert_eq!(row.data_directory.as_deref(), Some(Path::new("/var/lib/etcd")));
    }
}

async fn check_table(tenant: &Tenant, release: &Release<'_>) {
    let started = Instant::now();
    // On a busy machine, a Pod occasionally responds too late.
    let status = eventually("the table has a line for each, all ready", TIMEOUT, async || {
        let status = Status::run(release.name(), release.namespace(), tenant.kubeconfig(), &[]).await;
        let (verdict, rest) = status.output.split_once("\n\n").unwrap_or_default();
        let (table, problems) = rest.split_once("\n\n").unwrap_or_default();
        let healthy = (status.code, table.lines().count()) == (READY, HA_PODS + 1)
            && verdict.starts_with("Ready: ")
            && problems.contains("Notice (NoNodes)");
        if healthy { Ok(status) } else { Err((status.code, status.output)) }
    })
    .await;
    println!("pilothouse status took {:.1?}:\n{}", started.elapsed(), status.output);
}

async fn check_deleted_member(tenant: &Tenant, release: &Release<'_>) {
    const MEMBER: &str = "demo-etcd-1";
    tenant.objects::<Pod>().delete(MEMBER, &DeleteParams::default()).await.unwrap();
    let row = eventually("status shows the deleted member", TIMEOUT, async || {
        let status = Status::of(release, tenant.kubeconfig()).await;
        let is_progress = (status.code, status.verdict.health) == (READY, Health::Progressing);
        let row = status.row(MEMBER).filter(|row| is_progress && !row.ready).cloned();
        row.ok_or((status.code, status.output))
    })
    .await;
    println!("a deleted member: {} {}: {}", row.name, row.state, row.reason);
    assert!(!row.reason.is_empty(), "{row:?}");
    until_all_ready(tenant, release, READY_TIMEOUT).await;
}

async fn check_missing_image(tenant: &Tenant, helm: &Helm, release: &Release<'_>) {
    // This port refuses connections, so the pull fails at once without contacting a registry.
    release.upgrade(&chart(), &["--set=apiServer.image.repository=127.0.0.1:1/none"]).await;
    let status = eventually("status names the image, and the old replicas serve", TIMEOUT, async || {
        let status = Status::of(release, tenant.kubeconfig()).await;
        let names_it = |reason: &str| reason.contains("127.0.0.1:1/none:v");
        let reported = status
            .rows
            .iter()
            .any(|row| row.state.has_kubernetes_reason("ImagePull") && names_it(&row.reason));
        let serves = |row: &&Instance| row.component == "kube-apiserver" && row.ready;
        let serving = status.rows.iter().filter(serves).count();
        if reported && serving == 2 { Ok(status) } else { Err((status.code, serving, status.not_ready())) }
    })
    .await;
    println!("an image that does not exist: {:#?}", status.not_ready());
    assert_eq!(status.code, NOT_READY);
    let change = status.row("demo-kube-apiserver").expect("the Deployment has a row");
    assert_eq!((&change.state, change.ready), (&RowState::Updating, false), "{change:?}");
    helm.succeeds(&["rollback", release.name(), "--namespace", release.namespace()], TIMEOUT).await;
    until_all_ready(tenant, release, READY_TIMEOUT).await;
}

/// Checks that the documented permissions suffice, and that a missing permission is named.
async fn check_permissions(tenant: &Tenant, release: &Release<'_>) {
    let rules = |portforward: &[&str]| {
        json!([
            {"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]},
            {"apiGroups": ["apps"], "resources": ["deployments", "statefulsets"], "verbs": ["list"]},
            {"apiGroups": [""], "resources": ["pods/portforward"], "verbs": portforward},
        ])
    };
    let operator = tenant.restricted_user(EXTRA_USERS[0], rules(&["get", "create"])).await;
    eventually("the documented permissions suffice", TIMEOUT, async || {
        let status = Status::of(release, &operator).await;
        if status.code == READY { Ok(()) } else { Err((status.code, status.errors)) }
    })
    .await;
    let reader = tenant.restricted_user(EXTRA_USERS[1], rules(&["get"])).await;
    rejected(release, &reader, "you may not get and create pods/portforward in namespace").await;
    let unrelated = tenant.restricted_user(EXTRA_USERS[2], json!([])).await;
    rejected(release, &unrelated, "you may not list ").await;
}

/// Retries, because a new role takes a moment to reach the API server's authorizer.
async fn rejected(release: &Release<'_>, kubeconfig: &Path, message: &str) {
    eventually("the missing permission is named", TIMEOUT, async || {
        let status = Status::of(release, kubeconfig).await;
        let named = status.code == FAILED && status.errors.contains(message);
        if named { Ok(()) } else { Err((status.code, status.errors)) }
    })
    .await;
}

async fn check_unknown_release(tenant: &Tenant, release: &Release<'_>) {
    let status = Status::run("other", release.namespace(), tenant.kubeconfig(), &[]).await;
    assert_eq!(status.code, FAILED);
    let message = format!(
        "there is no control plane other in namespace {}; set --release to one of: demo",
        release.namespace()
    );
    assert!(status.errors.contains(&message), "{}", status.errors);
}
