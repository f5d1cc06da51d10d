//! Fills a control plane with nodes that KWOK simulates, and with Pods.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use base_process::{Child, Output, Spawn};
use futures_util::future::try_join_all;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, ListParams, PostParams};
use net::tls::TlsFiles;
use serde_json::json;
use tempfile::TempDir;
use tokio::time::Instant;

const PODS_PER_DEPLOYMENT: usize = 100;
/// Number of nodes that are created at a time.
const CONCURRENCY: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(300);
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
    /// Starts KWOK.
    pub(crate) async fn start(server: &str, files: &TlsFiles) -> Result<Self> {
        let tools = std::env::var("PILOTHOUSE_KWOK")
            .context("PILOTHOUSE_KWOK is not set: use `cargo xtask bench`")?;
        let tools = Path::new(&tools);
        let directory = TempDir::with_prefix("pilothouse-kwok-")?;
        let kubeconfig = directory.path().join("kubeconfig");
        let document = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "kwok",
            "clusters": [{"name": "kwok", "cluster": {"server": server, "certificate-authority": files.authority}}],
            "users": [{"name": "kwok", "user": {"client-certificate": files.certificate, "client-key": files.key}}],
            "contexts": [{"name": "kwok", "context": {"cluster": "kwok", "user": "kwok"}}],
        });
        base_fs::write_private(&kubeconfig, document.to_string().as_bytes())?;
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
        let read = kube::config::Kubeconfig::read_from(kubeconfig)?;
        let configuration =
            kube::Config::from_custom_kubeconfig(read, &kube::config::KubeConfigOptions::default()).await?;
        Ok(Self { client: configuration.try_into()?, _kwok: kwok, directory })
    }

    /// Creates the nodes and waits until all of them accept Pods.
    pub(crate) async fn add_nodes(&self, count: usize) -> Result<()> {
        let nodes = Api::<Node>::all(self.client.clone());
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
    pub(crate) async fn schedule(&self, count: usize) -> Result<()> {
        for first in (0..count).step_by(PODS_PER_DEPLOYMENT) {
            let deployment = deployment(first, PODS_PER_DEPLOYMENT.min(count - first))?;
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
