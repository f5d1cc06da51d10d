//! A complete setup to try: one release of the chart on a management cluster, with two workers.

use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::try_join_all;

use crate::cluster::{ManagementCluster, free_port};
use crate::command::{Command, kubectl};
use crate::error::Result;
use crate::layout::HOSTED_API;
use crate::options::Options;
use crate::worker::{WorkerOptions, values_for_workers};

/// The name of the Helm release, in the namespace `default`.
pub const DEMO_RELEASE: &str = "demo";

/// What the demo needs besides a management cluster.
#[derive(Debug, Clone)]
pub struct Demo {
    /// The Helm program.
    pub helm: PathBuf,
    /// The directory of the chart.
    pub chart: PathBuf,
    /// See [`WorkerOptions::tools`].
    pub worker_tools: PathBuf,
}

impl Demo {
    /// Installs the release in a cluster that was started with `options`, and joins two workers.
    /// Returns the path of the hosted cluster's admin kubeconfig, for use on the host.
    pub async fn install(&self, cluster: &ManagementCluster, options: &Options) -> Result<PathBuf> {
        options.progress("installing the chart, starting two workers");
        let management = cluster.kubeconfig().display().to_string();
        let install = Command::new(&self.helm)
            .arguments(["install".as_ref(), DEMO_RELEASE.as_ref(), self.chart.as_os_str()])
            .arguments(["--kubeconfig", &management, "--wait", "--timeout=8m"])
            .arguments(values_for_workers().iter().flat_map(|value| ["--set", value]))
            .timeout(Duration::from_secs(540));
        let port = free_port(None)?;
        let (tools, image_cache) = (self.worker_tools.clone(), options.image_cache.clone());
        let machines = WorkerOptions { tools, image_cache, api_port: port };
        let (_, workers) = tokio::try_join!(install.run(), cluster.start_workers(&[1, 2], &machines))?;

        options.progress("joining the workers with kubeadm");
        let print =
            ["join-command", "--release", DEMO_RELEASE, "--namespace=default", "--kubeconfig", &management];
        let line = cluster.outside_exec(options.binaries.pilothouse.join("pilothouse"), print).await?.output;
        try_join_all(workers.iter().map(|worker| worker.join(&line))).await?;

        let secret = format!("secret/{DEMO_RELEASE}-kubeconfig");
        let stored =
            cluster.kubectl(["get", &secret, "--template={{.data.value | base64decode}}"]).await?.output;
        let local = stored.replace(&HOSTED_API.to_string(), &format!("127.0.0.1:{port}"));
        let kubeconfig = options.directory.join("demo.kubeconfig");
        base_fs::write_private(&kubeconfig, local.as_bytes())?;
        options.progress("waiting for the add-ons");
        let ready =
            ["--namespace=kube-system", "rollout", "status", "daemonsets,deployments", "--timeout=170s"];
        kubectl(&options.binaries.components, &kubeconfig, ready).await?;
        Ok(kubeconfig)
    }
}
