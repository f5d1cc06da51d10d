//! The life cycle of a release, managed by a namespace admin: install, use, uninstall, reinstall
//! with all options alongside other releases, and complete removal.

mod audit;
mod custom_chart;
mod gitops;
pub(crate) mod identity_provider;
mod missing_dependencies;
mod reinstall;
mod status;
mod tokens;
mod uninstall;

use std::time::Duration;

use management_cluster::ManagementCluster;
use serde_json::json;
use test_harness::eventually;
use test_harness::hosted::{Helm, HostedApi, Release, Tenant, TestNodes, helm_binary};
use tokio::time::Instant;

/// 3 etcd, 2 API servers, 2 and 2 controllers, 2 certificate-authorities, 1 cluster-bootstrap,
/// 2 konnectivity servers.
const HA_PODS: usize = 14;
const READY_TIMEOUT: Duration = Duration::from_secs(240);
/// The time for `helm uninstall --wait` to return and for the last Pod to be gone.
const UNINSTALL_TIMEOUT: Duration = Duration::from_secs(60);
/// A namespace of the hosted cluster.
const KEPT: &str = "kept";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_admin_installs_uninstalls_and_restores_a_control_plane() {
    let nodes = TestNodes::own("install", |it| it.audit_denials = true).await;
    let cluster = &nodes.cluster;
    let tenant = Tenant::new(&cluster.kubeconfig(), "tenant").await;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let before = uninstall::initial_objects(cluster, &tenant).await;
    let values = Release::values_file("values-ha.yaml");
    let settings = [values.as_str(), "--set=etcd.storage.size=1Gi", "--set=etcd.quota=512Mi"];
    let release = Release::new(&tenant, &helm, "demo", &settings);

    let started = Instant::now();
    release.install().await;
    let hosted = HostedApi::new(cluster, &tenant, &release, READY_TIMEOUT).await;
    eventually("the API answers through the Service", READY_TIMEOUT, async || {
        hosted.kubectl(1, &["get", "--raw=/readyz"]).await
    })
    .await;
    let api = started.elapsed();
    release.until_ready(HA_PODS, READY_TIMEOUT).await;
    println!(
        "install: the API answered through the Service after {api:.1?}, all Pods were Ready after {:.1?}",
        started.elapsed()
    );
    for pod in release.pods().await {
        assert_eq!(pod.restarts, 0, "a fresh install must not restart a container: {pod:?}");
    }

    status::check_all(&tenant, &helm, &release).await;

    let reported = release.test().await;
    assert!(reported.succeeded, "helm test: {}{}", reported.output, reported.errors);
    schedules(&hosted).await;
    assert_no_denials(cluster, &release);
    hosted.kubectl(2, &["create", "namespace", KEPT]).await.unwrap();
    let token = tokens::token(&hosted, KEPT).await;

    let started = Instant::now();
    let reported = release.uninstall().await;
    assert!(reported.took <= UNINSTALL_TIMEOUT, "{reported:?}");
    // Helm does not wait for the garbage collector to delete the Pods.
    let left = UNINSTALL_TIMEOUT.saturating_sub(started.elapsed());
    eventually("no Pod is left", left, async || {
        let pods = release.pods().await;
        if pods.is_empty() { Ok(()) } else { Err(pods) }
    })
    .await;
    println!(
        "helm uninstall --wait took {:.1?}, the last Pod was gone after {:.1?}",
        reported.took,
        started.elapsed()
    );
    uninstall::check_kept_objects(cluster, &tenant, &before).await;

    Box::pin(reinstall::with_all_options(cluster, &tenant, &helm, &settings, &token)).await;
    uninstall::check_nothing_left(cluster, &tenant, &before).await;
    nodes.cluster.down().await.unwrap();
}

/// Checks the audit log, because components retry some denied requests without any other symptom.
fn assert_no_denials(cluster: &ManagementCluster, release: &Release<'_>) {
    let own = format!("system:serviceaccount:{}:{}-", release.namespace(), release.name());
    let rejected = cluster.denied_requests(&own).unwrap();
    assert!(rejected.is_empty(), "{rejected:#?}");
}

/// Checks that a Deployment's Pods are scheduled to a fake Node.
async fn schedules(hosted: &HostedApi<'_>) {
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
