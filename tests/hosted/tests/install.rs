//! From `helm install` by somebody who holds nothing but `admin` in a namespace, to a control plane that works; then away
//! with it, back again beside others that came by other ways, and away with all of it.
#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code: a broken expectation is a failed test, measurements are printed, and files for a test are no secrets"
)]

#[path = "install/audit.rs"]
mod audit;
#[path = "install/bad_days.rs"]
mod bad_days;
#[path = "install/custom_chart.rs"]
mod custom_chart;
#[path = "install/gitops.rs"]
mod gitops;
#[path = "install/identity_provider.rs"]
mod identity_provider;
#[path = "tenants/isolation.rs"]
mod isolation;
#[path = "install/monitoring.rs"]
mod monitoring;
#[path = "install/once_more.rs"]
mod once_more;
#[path = "tenants/party.rs"]
mod party;
#[path = "install/pod_monitor.rs"]
mod pod_monitor;
#[path = "install/tokens.rs"]
mod tokens;
#[path = "install/what_is_left.rs"]
mod what_is_left;
#[path = "install/what_status_tells.rs"]
mod what_status_tells;

use std::time::Duration;

use hosted_tests::{Helm, Hosted, Release, Stage, Tenant, helm_binary};
use management_cluster::ManagementCluster;
use serde_json::json;
use test_harness::eventually;
use tokio::time::Instant;

/// 3 etcd, 2 API servers, 2 and 2 controllers, 2 certificate-authorities, 1 cluster-bootstrap.
const HIGHLY_AVAILABLE: usize = 12;
const READY_LIMIT: Duration = Duration::from_secs(240);
/// Within this `helm uninstall --wait` ends, and so does the last Pod.
const UNINSTALL_LIMIT: Duration = Duration::from_secs(60);
/// A namespace of the hosted cluster.
const KEPT: &str = "kept";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_admin_gets_a_whole_control_plane_and_has_it_back_after_uninstalling() {
    let stage = Stage::that_remembers_refusals("install").await;
    let cluster = &stage.cluster;
    let tenant = Tenant::new(&cluster.kubeconfig(), "tenant").await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let before = what_is_left::at_first(cluster, &tenant).await;
    let values = Release::values_file("values-ha.yaml");
    let settings = [values.as_str(), "--set=etcd.storage.size=1Gi", "--set=etcd.quota=512Mi"];
    let release = Release::new(&tenant, &helm, "demo", &settings);

    let began = Instant::now();
    release.install().await;
    let hosted = Hosted::new(cluster, &tenant, &release, READY_LIMIT).await;
    eventually("the API answers through the Service", READY_LIMIT, async || {
        hosted.kubectl(1, &["get", "--raw=/readyz"]).await
    })
    .await;
    let api = began.elapsed();
    release.until_ready(HIGHLY_AVAILABLE, READY_LIMIT).await;
    println!(
        "install: the API answered through the Service after {api:.1?}, all Pods were Ready after {:.1?}",
        began.elapsed()
    );
    for pod in release.pods().await {
        assert_eq!(pod.restarts, 0, "a fresh install restarts nothing: {pod:?}");
    }

    what_status_tells::of_a_control_plane_and_what_ails_it(&tenant, &helm, &release).await;

    let told = release.test().await;
    assert!(told.succeeded, "helm test: {}{}", told.output, told.errors);
    schedules(&hosted).await;
    nobody_is_refused(cluster, &release);
    hosted.kubectl(2, &["create", "namespace", KEPT]).await.unwrap();
    let token = tokens::token(&hosted, KEPT).await;

    let began = Instant::now();
    let told = release.uninstall().await;
    assert!(told.took <= UNINSTALL_LIMIT, "{told:?}");
    // helm does not wait for what Kubernetes deletes after it: Pods.
    let left = UNINSTALL_LIMIT.saturating_sub(began.elapsed());
    eventually("no Pod is left", left, async || {
        let pods = release.pods().await;
        if pods.is_empty() { Ok(()) } else { Err(pods) }
    })
    .await;
    println!(
        "helm uninstall --wait took {:.1?}, the last Pod was gone after {:.1?}",
        told.took,
        began.elapsed()
    );
    what_is_left::what_is_kept(cluster, &tenant, &before).await;

    Box::pin(once_more::with_everything_that_can_be_asked_for(cluster, &tenant, &helm, &settings, &token))
        .await;
    what_is_left::nothing(cluster, &tenant, &before).await;
    stage.cluster.down().await.unwrap();
}

/// Some requests are made again and again, and nothing else would tell that they are refused.
fn nobody_is_refused(cluster: &ManagementCluster, release: &Release<'_>) {
    let own = format!("system:serviceaccount:{}:{}-", release.namespace(), release.name());
    let refused = cluster.refusals(&own).unwrap();
    assert!(refused.is_empty(), "{refused:#?}");
}

/// A Deployment's Pods are bound to a Node that somebody registered.
async fn schedules(hosted: &Hosted<'_>) {
    let node = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": "worker"},
        "status": {
            "capacity": {"cpu": "4", "memory": "8Gi", "pods": "110"},
            "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}],
        },
    });
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "default"},
        "spec": {
            "replicas": 2,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {
                    "containers": [{"name": "web", "image": "web"}],
                    "tolerations": [{"operator": "Exists"}],
                },
            },
        },
    });
    hosted.apply(1, &json!({"apiVersion": "v1", "kind": "List", "items": [node, deployment]})).await;
    eventually("both Pods are bound to the node", Duration::from_secs(60), async || {
        let line = [
            "get",
            "pods",
            "--namespace=default",
            "--selector=app=web",
            "--output=jsonpath={.items[*].spec.nodeName}",
        ];
        match hosted.kubectl(1, &line).await {
            Ok(nodes) if nodes.trim() == "worker worker" => Ok(()),
            other => Err(other),
        }
    })
    .await;
}
