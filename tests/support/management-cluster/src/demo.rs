//! A complete setup to try: one release of the chart on a management cluster, with two workers.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::try_join_all;

use crate::cluster::{ManagementCluster, free_port};
use crate::command::Command;
use crate::error::{ClusterError, Result};
use crate::options::Options;
use crate::worker::{WorkerOptions, values_for_workers};

/// Longer than the timeout of any command of the installation.
const TIMEOUT: Duration = Duration::from_secs(540);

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
    /// Returns the path of an `sh` script that starts Bash, with its arguments, for the guides' commands.
    pub async fn install(&self, cluster: &ManagementCluster, options: &Options) -> Result<PathBuf> {
        let shell = self.write_shell(cluster, options)?;
        let run = async |commands: &str| {
            Command::system("sh")?
                .arguments([&shell])
                .arguments(["-ec", commands])
                .timeout(TIMEOUT)
                .run()
                .await
        };

        options.progress("installing the chart, starting two workers");
        let mut values = values_for_workers();
        values.extend((options.nodes < 3).then(|| "etcd.pod.spreadOverNodes=None".to_owned()));
        let install = format!(
            "helm -n tenant install demo CHART --create-namespace --wait --timeout=8m --set '{}'
             helm -n tenant get values demo --output yaml > demo.yaml",
            values.join(",")
        );
        let (tools, image_cache) = (self.worker_tools.clone(), options.image_cache.clone());
        let machines = WorkerOptions { tools, image_cache, api_port: free_port(None)? };
        let (_, workers) = tokio::try_join!(run(&install), cluster.start_workers(&[1, 2], &machines))?;

        options.progress("joining the workers with kubeadm");
        let line = run("pilothouse join-command -n tenant --release demo").await?.output;
        try_join_all(workers.iter().map(|worker| worker.join(&line))).await?;

        options.progress("waiting for the add-ons");
        run("umask 077; pilothouse kubeconfig -n tenant --release demo > demo.kubeconfig
             export KUBECONFIG=demo.kubeconfig
             kubectl -n kube-system rollout status daemonsets,deployments --timeout=170s")
        .await?;
        Ok(shell)
    }

    /// Writes the script, and a working directory with the paths that the guides use.
    ///
    /// The shell runs in the hub's network, because the host cannot reach the node ports in the
    /// kubeconfigs that a release issues.
    fn write_shell(&self, cluster: &ManagementCluster, options: &Options) -> Result<PathBuf> {
        let directory = options.directory.join("demo");
        base_fs::create_private_directory(&directory.join("bin"))?;
        for (name, target) in [
            ("CHART", self.chart.clone()),
            ("charts", self.chart.join("..")),
            ("docs", self.chart.join("../../docs")),
            ("bin/helm", self.helm.clone()),
            ("bin/kubeadm", self.worker_tools.join("kubeadm")),
        ] {
            let link = directory.join(name);
            symlink(target, &link).map_err(ClusterError::path("create", link))?;
        }

        let quoted = |path: &Path| format!("'{}'", path.to_string_lossy().replace('\'', r"'\''"));
        let script = format!(
            r#"cd {} || exit
export KUBECONFIG={} PILOTHOUSE_COMPONENTS={}
export PATH="$PWD/bin":{}:"$PILOTHOUSE_COMPONENTS:$PATH" NO_PROXY='*' PS1='demo# '
exec nsenter --net --target {} bash --norc "$@"
"#,
            quoted(&directory),
            quoted(&cluster.kubeconfig()),
            quoted(&options.binaries.components),
            quoted(&options.binaries.pilothouse),
            cluster.hub().pid()?,
        );

        let shell = directory.join("shell");
        base_fs::write_private(&shell, script.as_bytes())?;
        Ok(shell)
    }
}
