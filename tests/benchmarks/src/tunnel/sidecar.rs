//! The usual design of a tunnel: the konnectivity server runs next to each plain API server, which
//! reaches it by gRPC on a Unix socket. The flags are those of the Kubernetes documentation's task
//! "Set up Konnectivity service", with a fixed `--server-count`. kubeadm creates the objects that
//! a join needs.

use anyhow::Result;
use base_names::objects::KUBECONFIG_KEY;
use management_cluster::{ComponentVersions, HOSTED_API, KONNECTIVITY_TAG};
use serde_json::{Value, json};
use test_harness::hosted::{Helm, Tenant, TestNodes, Workers, helm_binary, with_workers_of, worker_tools};
use test_harness::{components, eventually};

use crate::baseline::{Baseline, Images};

const REGISTRY: &str = "registry.k8s.io/kas-network-proxy";
const AUDIENCE: &str = "system:konnectivity-server";
const SOCKET: &str = "/konnectivity/server.socket";
const AGENT_PORT: u16 = 8132;
const AGENT_NODE_PORT: u16 = HOSTED_API.port() + 1;

/// Installs the control plane, starts two workers, and runs `work` with the join command.
pub(super) async fn with_workers(
    nodes: &TestNodes,
    work: impl AsyncFnOnce(&Workers<'_>, &str) -> Result<()>,
) -> Result<()> {
    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "baseline").await;
    let versions = ComponentVersions::of(&components()).await?;
    let images =
        eventually("the nodes report their images", test_harness::hosted::WORKER_TIMEOUT, async || {
            Images::loaded(tenant.administrator(), &versions).await
        })
        .await;
    let baseline = Baseline::prepare_with(&tenant, &images, add_sidecar).await?;
    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    with_workers_of(&nodes.cluster, &tenant, &baseline.release(&tenant, &helm), async |workers| {
        let join_command = allow_joins(workers, &versions).await?;
        workers.apply(&agents()).await;
        work(workers, &join_command).await
    })
    .await
}

/// Changes the baseline's objects, which all run on one node.
fn add_sidecar(objects: &mut Vec<Value>) {
    for object in objects.iter_mut() {
        let is_api_server = object["metadata"]["name"] == "baseline-kube-apiserver";
        if object["kind"] == "Service" {
            if is_api_server {
                object["spec"]["type"] = json!("NodePort");
                object["spec"]["ports"][0]["nodePort"] = json!(HOSTED_API.port());
                let agents = json!({"name": "agents", "port": AGENT_PORT, "nodePort": AGENT_NODE_PORT});
                push(&mut object["spec"]["ports"], [agents]);
            }
            continue;
        }
        object["spec"]["template"]["spec"]["topologySpreadConstraints"] = json!([]);
        if is_api_server {
            add_to_pod(&mut object["spec"]["template"]["spec"]);
        } else if object["kind"] == "Deployment" {
            // As on the Pilothouse side.
            object["spec"]["replicas"] = json!(1);
        }
    }
    let egress = format!(
        "apiVersion: apiserver.k8s.io/v1beta1\nkind: EgressSelectorConfiguration\negressSelections:\n\
         - name: cluster\n  connection: {{proxyProtocol: GRPC, transport: {{uds: {{udsName: {SOCKET}}} }} }}\n"
    );
    objects.push(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "egress"}, "data": {"file": egress}}));
}

fn add_to_pod(pod: &mut Value) {
    let mount = |name: &str| json!({"name": name, "mountPath": format!("/{name}")});
    let api_server = &mut pod["containers"][0];
    let flags = ["--egress-selector-config-file=/egress/file", "--enable-aggregator-routing=true"];
    push(&mut api_server["command"], flags.map(Value::from));
    push(&mut api_server["volumeMounts"], [mount("egress"), mount("konnectivity")]);
    let server = json!({
        "name": "konnectivity-server",
        "image": format!("{REGISTRY}/proxy-server:{KONNECTIVITY_TAG}"),
        "args": [
            format!("--uds-name={SOCKET}"), "--delete-existing-uds-file", "--mode=grpc", "--server-port=0",
            "--cluster-cert=/pki/apiserver.crt", "--cluster-key=/pki/apiserver.key",
            format!("--agent-port={AGENT_PORT}"), "--server-count=2",
            "--agent-namespace=kube-system", "--agent-service-account=konnectivity-agent",
            format!("--kubeconfig=/kubeconfig/{KUBECONFIG_KEY}"), format!("--authentication-audience={AUDIENCE}"),
        ],
        "securityContext": api_server["securityContext"],
        "volumeMounts": [mount("pki"), mount("konnectivity"), mount("kubeconfig")],
    });
    push(&mut pod["containers"], [server]);
    let volumes = [
        json!({"name": "egress", "configMap": {"name": "egress"}}),
        json!({"name": "konnectivity", "emptyDir": {}}),
        json!({"name": "kubeconfig", "secret": {"secretName": "baseline-kubeconfig"}}),
    ];
    push(&mut pod["volumes"], volumes);
}

fn push(list: &mut Value, more: impl IntoIterator<Item = Value>) {
    if let Some(list) = list.as_array_mut() {
        list.extend(more);
    }
}

/// Runs the phases of `kubeadm init` that a join depends on, and returns the join command.
async fn allow_joins(workers: &Workers<'_>, versions: &ComponentVersions) -> Result<String> {
    let (hosted, directory) = (workers.plane.hosted, tempfile::tempdir()?);
    let (kubeconfig, configuration) =
        (directory.path().join("kubeconfig"), directory.path().join("kubeadm.yaml"));
    let stored = std::fs::read_to_string(hosted.kubeconfig())?;
    let external = stored.replace(&hosted.kubeconfig_server(), &format!("https://{HOSTED_API}"));
    base_fs::write_private(&kubeconfig, external.as_bytes())?;
    let text = format!(
        "apiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\n\
         localAPIEndpoint: {{advertiseAddress: {}, bindPort: {}}}\n---\n\
         apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n\
         kubernetesVersion: v{}\ncontrolPlaneEndpoint: {HOSTED_API}\n",
        HOSTED_API.ip(),
        HOSTED_API.port(),
        versions.kubernetes
    );
    base_fs::write_private(&configuration, text.as_bytes())?;
    let (kubeconfig, configuration) =
        (format!("--kubeconfig={}", kubeconfig.display()), format!("--config={}", configuration.display()));
    let kubeadm = async |line: &[&str]| {
        workers
            .plane
            .cluster
            .outside_exec(worker_tools().join("kubeadm"), [line, &[&kubeconfig]].concat())
            .await
    };
    kubeadm(&["init", "phase", "upload-config", "all", &configuration]).await?;
    kubeadm(&["init", "phase", "bootstrap-token", &configuration]).await?;
    // The group of the API servers' certificate for kubelets.
    let binding = ["--clusterrole=system:kubelet-api-admin", "--group=kubeadm:cluster-admins"];
    workers.until(&[&["create", "clusterrolebinding", "api-servers"], binding.as_slice()].concat()).await;
    // As with Pilothouse, the measured join does not wait for the controllers to start.
    workers.until(&["--namespace=kube-public", "get", "serviceaccount/default"]).await;
    Ok(kubeadm(&["token", "create", "--print-join-command"]).await?.output)
}

fn agents() -> [Value; 2] {
    let metadata = json!({"name": "konnectivity-agent", "namespace": "kube-system"});
    let labels = json!({"k8s-app": "konnectivity-agent"});
    let token = json!({"serviceAccountToken": {"path": "token", "audience": AUDIENCE}});
    let pod = json!({
        "serviceAccountName": "konnectivity-agent",
        "hostNetwork": true,
        "tolerations": [{"operator": "Exists"}],
        "containers": [{
            "name": "agent",
            "image": format!("{REGISTRY}/proxy-agent:{KONNECTIVITY_TAG}"),
            "args": [
                "--ca-cert=/var/run/secrets/kubernetes.io/serviceaccount/ca.crt",
                format!("--proxy-server-host={}", HOSTED_API.ip()), format!("--proxy-server-port={AGENT_NODE_PORT}"),
                "--service-account-token-path=/token/token",
            ],
            "volumeMounts": [{"name": "token", "mountPath": "/token"}],
        }],
        "volumes": [{"name": "token", "projected": {"sources": [token]}}],
    });
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    [
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}),
        json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata, "spec": spec}),
    ]
}
