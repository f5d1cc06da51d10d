//! A fake kubelet for the Job that replaces etcd's StatefulSet. It runs the real command as a local process,
//! with the token of the Pod's ServiceAccount. All other Pods stay pending.

use std::path::Path;
use std::time::Duration;

use base_process::Spawn;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, ServiceAccount};
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt as _};
use serde_json::{from_value, json};
use test_harness::{LocalPlane, binary, client, output_of};
use tokio::task::JoinSet;

const NAMESPACE: &str = "tenants";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs until the result is dropped.
pub(super) async fn start(plane: &LocalPlane) -> JoinSet<()> {
    let (client, port) = (client(&plane.kubeconfig()).await, plane.port());
    let mut task = JoinSet::new();
    task.spawn(async move {
        let pods = Api::<Pod>::namespaced(client.clone(), NAMESPACE);
        let pending = ListParams::default()
            .labels("app.kubernetes.io/component=etcd-storage")
            .fields("status.phase=Pending");
        loop {
            for pod in pods.list(&pending).await.map_or_default(|list| list.items) {
                let phase = if Box::pin(run(&client, port, &pod)).await { "Succeeded" } else { "Failed" };
                let status = Patch::Merge(json!({"status": {"phase": phase}}));
                let _may_be_deleted =
                    pods.patch_status(&pod.name_any(), &PatchParams::default(), &status).await;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
    task
}

/// Returns whether the Pod's command has succeeded.
async fn run(client: &Client, port: u16, pod: &Pod) -> bool {
    let spec = pod.spec.as_ref().unwrap();
    let credentials = tempfile::tempdir().unwrap();
    if write_credentials(client, spec.service_account_name.as_ref().unwrap(), credentials.path())
        .await
        .is_err()
    {
        return false;
    }

    let command = Spawn::new(binary("cluster-bootstrap"))
        .arguments(spec.containers[0].args.as_ref().unwrap())
        .arguments([format!("--credentials={}", credentials.path().display())])
        .environment("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        .environment("KUBERNETES_SERVICE_PORT", port.to_string());
    let (code, output) = output_of(command, TIMEOUT).await;
    println!("{}: {output}", pod.name_any());
    code == 0
}

async fn write_credentials(client: &Client, account: &str, directory: &Path) -> kube::Result<()> {
    let accounts = Api::<ServiceAccount>::namespaced(client.clone(), NAMESPACE);
    let request = from_value(json!({"spec": {"audiences": []}})).unwrap();
    let token =
        accounts.create_token_request(account, &PostParams::default(), &request).await?.status.unwrap().token;
    let authority = Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE).get("kube-root-ca.crt").await?;

    for (name, text) in
        [("token", &*token), ("ca.crt", &authority.data.unwrap()["ca.crt"]), ("namespace", NAMESPACE)]
    {
        std::fs::write(directory.join(name), text).unwrap();
    }
    Ok(())
}
