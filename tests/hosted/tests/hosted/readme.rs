//! Runs the README's Helm commands unchanged. This is the `install` suite, which CI always runs.

use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use hosted_tests::{Helm, HostedApi, Release, Status, Tenant, TestNodes, helm_binary};
use test_harness::{eventually, readme_block};
use tokio::time::Instant;

use crate::shell::Shell;

/// The number of Pods with values-ha.yaml.
const PODS: usize = 12;
/// The time for the remaining replicas to become ready after `helm test`.
const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_helm_commands_install_a_working_control_plane() {
    let commands = readme_block("helm");
    let nodes = TestNodes::up("readme", None).await;
    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "tenant").await;
    let shell = Shell::new(&tenant);

    let started = Instant::now();
    println!("{}", shell.run(&["bash", "-euo", "pipefail"], &commands).await);
    println!("the README's Helm commands took {:.1?}", started.elapsed());

    let kubeconfig = shell.directory().join("demo.kubeconfig");
    let mode =
        std::fs::metadata(&kubeconfig).expect("the commands write demo.kubeconfig").permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "only the owner may read the kubeconfig");

    // These requests are not retried, because `helm test` must have waited for readiness. Nodes do
    // not resolve the Service name in the kubeconfig, so `kubectl_as` connects to the ClusterIP.
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let release = Release::new(&tenant, &helm, "demo", &[]);
    let hosted = HostedApi::new(&nodes.cluster, &tenant, &release, TIMEOUT).await;
    let write = ["create", "configmap", "readme", "--from-literal=key=value"];
    hosted.kubectl_as(1, &kubeconfig, &write).await.unwrap();
    let read = ["get", "configmap", "readme", "--output=jsonpath={.data.key}"];
    assert_eq!(hosted.kubectl_as(2, &kubeconfig, &read).await.unwrap(), "value");

    eventually("pilothouse status shows all Pods ready", TIMEOUT, async || {
        let status = Status::of(&release, tenant.kubeconfig()).await;
        let ready = status.rows.iter().filter(|row| row.ready).count();
        if (status.code, ready) == (0, PODS) {
            Ok(())
        } else {
            Err((ready, status.not_ready(), status.errors))
        }
    })
    .await;
    for pod in release.pods().await {
        assert_eq!(pod.restarts, 0, "a fresh install must not restart a container: {pod:?}");
    }
    nodes.cluster.down().await.unwrap();
}
