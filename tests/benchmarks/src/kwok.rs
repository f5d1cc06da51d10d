//! Fills a control plane with nodes that KWOK simulates, and with Pods.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use base_process::{Child, Output, Spawn};
use futures_util::future::try_join_all;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use kube::api::{Api, ListParams, PostParams};
use net::tls::TlsFiles;
use serde_json::json;
use tempfile::TempDir;
use tokio::time::Instant;

/// The user and group of KWOK. The group has the kubelets' priority levels.
const KWOK: [&str; 2] = ["kwok", "system:nodes"];
/// The user and group of the benchmark's own requests.
const CLIENT: [&str; 2] = ["system:serviceaccount:default:benchmark", "system:serviceaccounts"];
/// Number of nodes that are created at a time.
const CONCURRENCY: usize = 8;
/// With kubeadm's rate limits, creating 5,000 Pods takes at least 250 s.
const TIMEOUT: Duration = Duration::from_secs(600);
/// For small responses, which decide the measured time.
const FAST_POLL: Duration = Duration::from_millis(250);
const SLOW_POLL: Duration = Duration::from_secs(1);
/// KWOK's own stages, below its `stage` folder. They make nodes and Pods ready without a delay.
const STAGES: [&str; 3] = [
    "node/fast/node-initialize.yaml",
    "node/heartbeat-with-lease/node-heartbeat-with-lease.yaml",
    "pod/fast/pod-ready.yaml",
];

/// A hosted cluster with a running KWOK. Dropping it kills KWOK.
pub(crate) struct Cluster {
    client: kube::Client,
    _kwok: Child,
    directory: TempDir,
}

impl Cluster {
    /// Starts KWOK. The superuser in `files` impersonates users that flow control does not exempt.
    pub(crate) async fn start(server: &str, files: &TlsFiles) -> Result<Self> {
        let tools = std::env::var("PILOTHOUSE_KWOK")
            .context("PILOTHOUSE_KWOK is not set: use `cargo xtask bench`")?;
        let tools = Path::new(&tools);
        let directory = TempDir::with_prefix("pilothouse-kwok-")?;
        authorize(server, files).await?;
        let kubeconfig = write_kubeconfig(directory.path().join("kwok.conf"), server, files, KWOK)?;
        let kwok = Spawn::new(tools.join("kwok"))
            .arguments([Path::new("--kubeconfig"), &kubeconfig])
            // A lease of 40 s is renewed every 10 s, like the kubelet's.
            .arguments(["--manage-all-nodes", "--node-lease-duration-seconds=40", "--cidr=10.244.0.0/16"])
            .arguments(STAGES.map(|stage| format!("--config={}", tools.join("stage").join(stage).display())))
            // Keeps the user's own KWOK configuration out.
            .environment("KWOK_WORKDIR", directory.path())
            .output(Output::Append(directory.path().join("log")))
            .allow_any_thread()
            .start()?;
        let kubeconfig = write_kubeconfig(directory.path().join("client.conf"), server, files, CLIENT)?;
        let read = kube::config::Kubeconfig::read_from(kubeconfig)?;
        let configuration =
            kube::Config::from_custom_kubeconfig(read, &kube::config::KubeConfigOptions::default()).await?;
        Ok(Self { client: configuration.try_into()?, _kwok: kwok, directory })
    }

    /// A client with the priority of an ordinary ServiceAccount.
    pub(crate) fn client(&self) -> kube::Client {
        self.client.clone()
    }

    /// Creates the nodes and waits until all of them accept Pods.
    pub(crate) async fn add_nodes(&self, count: usize) -> Result<()> {
        let nodes = Api::<Node>::all(self.client.clone());
        // The API server may not have seen the client's binding yet.
        self.until_zero("nodes already exist", FAST_POLL, async || {
            Ok(nodes.list(&ListParams::default()).await?.items.len())
        })
        .await?;
        let create = async |first: usize| {
            for number in (first..count).step_by(CONCURRENCY) {
                nodes.create(&PostParams::default(), &node(number)?).await.context("cannot create a node")?;
            }
            anyhow::Ok(())
        };
        try_join_all((0..CONCURRENCY).map(create)).await?;
        // A new node is tainted until the controller manager has seen that it is ready.
        let is_tainted = |node: &&Node| node.spec.as_ref().is_some_and(|spec| spec.taints.is_some());
        self.until_zero("nodes are tainted", SLOW_POLL, async || {
            Ok(nodes.list(&ListParams::default()).await?.iter().filter(is_tainted).count())
        })
        .await
    }

    /// Runs one Pod in another namespace, so that the controllers have finished their start.
    pub(crate) async fn warm_up(&self) -> Result<()> {
        let deployments = Api::namespaced(self.client.clone(), "kube-public");
        deployments.create(&PostParams::default(), &deployment(0, 1)?).await?;
        self.until_ready(&deployments, 1).await
    }

    /// Creates Deployments with `count` Pods in total, and waits until every Pod has a node.
    pub(crate) async fn schedule(&self, count: usize, per_deployment: usize) -> Result<()> {
        for first in (0..count).step_by(per_deployment) {
            let deployment = deployment(first, per_deployment.min(count - first))?;
            let created = self.deployments().create(&PostParams::default(), &deployment).await;
            created.context("cannot create a Deployment")?;
        }
        // A watch of all Pods would take CPU time from the control plane, so one Pod is listed.
        let pods = Api::<Pod>::namespaced(self.client.clone(), "default");
        let one = ListParams::default().limit(1);
        self.until_zero("Pods do not exist", FAST_POLL, async || {
            let page = pods.list_metadata(&one).await?;
            let remaining = page.metadata.remaining_item_count.unwrap_or_default() as usize;
            Ok(count.saturating_sub(page.items.len() + remaining))
        })
        .await?;
        let unscheduled = one.fields("spec.nodeName=");
        self.until_zero("or more Pods have no node", FAST_POLL, async || {
            Ok(pods.list_metadata(&unscheduled).await?.items.len())
        })
        .await
    }

    /// Counts the Pods that KWOK has started.
    pub(crate) async fn running_pods(&self) -> Result<usize> {
        let pods = Api::<Pod>::namespaced(self.client.clone(), "default");
        let running = pods.list_metadata(&ListParams::default().fields("status.phase=Running")).await;
        Ok(running.context("cannot list the running Pods")?.items.len())
    }

    /// Waits until the Deployments report `count` ready Pods.
    pub(crate) async fn until_pods_are_ready(&self, count: usize) -> Result<()> {
        self.until_ready(&self.deployments(), count).await
    }

    async fn until_ready(&self, deployments: &Api<Deployment>, count: usize) -> Result<()> {
        self.until_zero("Pods are not ready", SLOW_POLL, async || {
            let deployments = deployments.list(&ListParams::default()).await?;
            let ready: i32 = deployments.iter().filter_map(|it| it.status.as_ref()?.ready_replicas).sum();
            Ok(count.saturating_sub(ready as usize))
        })
        .await
    }

    fn deployments(&self) -> Api<Deployment> {
        Api::namespaced(self.client.clone(), "default")
    }

    /// Polls until `count` returns 0. Failed requests are repeated. `what` completes the count in
    /// the error.
    async fn until_zero(
        &self,
        what: &str,
        interval: Duration,
        count: impl AsyncFn() -> kube::Result<usize>,
    ) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        let mut last = "no response".to_owned();
        while let Ok(counted) = tokio::time::timeout_at(deadline, count()).await {
            last = match counted {
                Ok(0) => return Ok(()),
                Ok(left) => format!("{left} {what}"),
                Err(error) => error.to_string(),
            };
            tokio::time::sleep(interval).await;
        }
        let log = std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
        println!("last line of KWOK's log: {}", log.lines().last().unwrap_or_default());
        bail!("timed out after {TIMEOUT:?}: {last}")
    }
}

/// Makes both users cluster administrators.
async fn authorize(server: &str, files: &TlsFiles) -> Result<()> {
    let subjects = [KWOK, CLIENT].map(|[user, _]| json!({"kind": "User", "name": user}));
    let binding = serde_json::from_value(json!({
        "metadata": {"name": "benchmark"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": subjects,
    }))?;
    let bindings = Api::<ClusterRoleBinding>::all(net::tls::watching_client(server, files)?);
    bindings.create(&PostParams::default(), &binding).await.context("cannot authorize the clients")?;
    Ok(())
}

fn write_kubeconfig(
    path: PathBuf,
    server: &str,
    files: &TlsFiles,
    [name, group]: [&str; 2],
) -> Result<PathBuf> {
    let user = json!({
        "client-certificate": files.certificate, "client-key": files.key, "as": name, "as-groups": [group],
    });
    let document = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "kwok",
        "clusters": [{"name": "kwok", "cluster": {"server": server, "certificate-authority": files.authority}}],
        "users": [{"name": "kwok", "user": user}],
        "contexts": [{"name": "kwok", "context": {"cluster": "kwok", "user": "kwok"}}],
    });
    base_fs::write_private(&path, document.to_string().as_bytes())?;
    Ok(path)
}

fn node(number: usize) -> Result<Node> {
    let name = format!("node-{number}");
    let resources = json!({"cpu": "32", "memory": "128Gi", "pods": "110"});
    Ok(serde_json::from_value(json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}},
        "status": {"allocatable": resources, "capacity": resources},
    }))?)
}

fn deployment(number: usize, replicas: usize) -> Result<Deployment> {
    let name = format!("load-{number}");
    let container = json!({
        "name": "main",
        "image": "example.test/never-pulled",
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
    });
    Ok(serde_json::from_value(json!({
        "metadata": {"name": name},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}},
        },
    }))?)
}
