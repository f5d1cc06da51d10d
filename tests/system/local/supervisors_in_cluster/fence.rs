//! The fence of a move. The test takes the place of the kubelet.

use base_names::labels::{FENCE, recommended};
use base_names::{Component, ReleaseObjects};
use k8s_openapi::api::core::v1::{ConfigMap, Pod as PodObject};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::json;
use test_harness::{Process, binary, eventually, reexec_in_namespaces, shell};

use super::management::{Management, NAMESPACE};
use super::pod::{prepare_pod, until_reported};
use super::{TEST_TIMEOUT, TIMEOUT, TRUST};

const RECORDS: [&str; 2] = ["demo-version-record", "demo-etcd-record"];
/// Nothing listens there, so an API server that has passed the fence waits for it.
const ETCD: &str = "https://127.0.0.1:1";

/// Returns the output of `pilothouse COMMAND`, followed by its exit code.
async fn pilothouse(management: &Management, command: &str) -> String {
    let (program, kubeconfig) = (binary("pilothouse"), management.plane.kubeconfig());
    let flags =
        format!("--release=demo -n {NAMESPACE} --request-timeout=30s --kubeconfig={}", kubeconfig.display());
    shell(&format!("{} {command} {flags} 2>&1 && echo exit 0 || echo exit $?", program.display())).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_waits_for_old_pods_and_keeps_new_ones_from_starting() {
    if !reexec_in_namespaces(&["--net", "--mount"], TEST_TIMEOUT).await {
        return;
    }
    let management = Management::new(&[]).await;
    management.publish_trust("").await;
    let [first, second] = RECORDS.map(|name| ("", "configmaps", name, &["get"][..]));
    management.account("demo", &[TRUST, first, second]).await;
    let maps = management.objects::<ConfigMap>();
    for name in RECORDS {
        management.create::<ConfigMap>(json!({"metadata": {"name": name}})).await;
    }
    let output = pilothouse(&management, "fence").await;
    assert!(output.contains("no running etcd-backup") && output.contains("exit 1"), "{output}");
    assert!(maps.get(RECORDS[0]).await.unwrap().annotations().is_empty(), "it fenced without a backup");

    // The state after an interrupted `fence`.
    let annotate = async || {
        let fence = json!({"move": {"values": "the values\n"}}).to_string();
        let patch = Patch::Merge(json!({"metadata": {"annotations": {FENCE: fence}}}));
        for name in RECORDS {
            maps.patch(name, &PatchParams::default(), &patch).await.unwrap();
        }
    };
    annotate().await;
    Box::pin(waits_for_the_kubelet(&management)).await;

    let mut pods = new_pods(&management).await;
    for (pod, _) in &mut pods {
        restart_until(pod, "fenced").await;
        restart_until(pod, "fenced").await;
    }
    assert!(pilothouse(&management, "unfence").await.contains("exit 0"));
    for (pod, next_wait) in &mut pods {
        restart_until(pod, next_wait).await;
    }
    // A container that restarts does not ask the management API again.
    annotate().await;
    for (pod, next_wait) in &mut pods {
        restart_until(pod, next_wait).await;
    }
}

async fn restart_until(pod: &mut Process, status: &str) {
    pod.start();
    until_reported(pod, &[status]).await;
    pod.stop(TIMEOUT).await;
}

async fn waits_for_the_kubelet(management: &Management) {
    let labels = recommended(Some(&ReleaseObjects::of("demo")), Component::KubeApiserver);
    let spec = json!({"nodeName": "node", "serviceAccountName": "demo", "containers": [{"name": "a", "image": "a"}]});
    management
        .create::<PodObject>(json!({"metadata": {"name": "old", "labels": labels}, "spec": spec}))
        .await;
    let pods = management.objects::<PodObject>();
    let mut fence = Box::pin(pilothouse(management, "fence"));
    let overdue = eventually("the grace period is long over", TIMEOUT, async || {
        let metadata = pods.get("old").await.unwrap().metadata;
        let deadline = metadata.deletion_timestamp.ok_or("not deleted")?.0.as_second();
        assert_eq!(metadata.deletion_grace_period_seconds, Some(1));
        if time::OffsetDateTime::now_utc().unix_timestamp() > deadline + 2 { Ok(()) } else { Err("not yet") }
    });
    tokio::select! {
        output = &mut fence => panic!("the Pod may still run: {output}"),
        () = overdue => {}
    }
    pods.delete("old", &DeleteParams::default().grace_period(0)).await.unwrap();
    let output = fence.await;
    assert!(output.contains("the values\nexit 0"), "{output}");
}

/// An API server and an etcd-backup, each with what it waits for after the fence.
async fn new_pods(management: &Management) -> [(Process, &'static str); 2] {
    management.admit("api", "demo", Component::KubeApiserver, &["127.0.0.21"]).await;
    management.admit("backup", "demo", Component::EtcdBackup, &["127.0.0.22"]).await;
    let own = json!({"name": "api", "url": "https://127.0.0.21:6443", "health": "127.0.0.21:8686"});
    let api = json!({
        "peers": {"etcd": {"url": ETCD}, "kube-apiserver": {"replicas": [own]}},
        "state": {"versionRecord": {"object": "demo-version-record"}},
        "hibernation": {"after": "1s"},
    });
    let backup = json!({
        "peers": {"etcd": {"url": ETCD}},
        "state": {"clusterRecord": {"object": "demo-etcd-record"}},
        "clusterName": "demo",
        "backup": {"url": "/none"},
    });
    [
        (prepare_pod(management, Component::KubeApiserver, "api", "127.0.0.21", &api), "etcd"),
        (prepare_pod(management, Component::EtcdBackup, "backup", "127.0.0.22", &backup), "encrypts backups"),
    ]
}
