//! The command line. Doc comments in this file are the `--help` text.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use management_cluster::{Binaries, Demo, NodeMonitor, Options, default_image_cache, user_directory};

/// Run a Kubernetes cluster on this machine to host control planes. Each node has its own Linux
/// namespaces, kubelet, containerd and kube-proxy. Needs root. Nodes cannot pull images, so load
/// them as OCI archives. To choose a version: `cargo xtask management-cluster --kubernetes 1.35 up`.
#[derive(Debug, Parser)]
#[command(name = "management-cluster", bin_name = "cargo xtask management-cluster")]
#[command(arg_required_else_help = true, max_term_width = 100)]
pub(crate) struct CommandLine {
    #[command(subcommand)]
    pub(crate) action: Action,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Start a cluster, replacing any with the same name, and wait until nodes and DNS are ready
    Up(Box<UpArguments>),
    /// Start a cluster with one release of the chart and two workers: `cargo xtask demo`
    #[command(hide = true)]
    Demo(Box<DemoArguments>),
    /// Remove the cluster's processes, mounts, networks, cgroups and data
    Down(ClusterSelector),
    /// Print the path of the admin kubeconfig
    Kubeconfig(ClusterSelector),
    /// Print each node's address, state and log directory
    Status(ClusterSelector),
    /// Load OCI archives into every running node
    LoadImages {
        /// Archives written by `cargo xtask images --output`
        #[arg(required = true, value_name = "FILE")]
        archives: Vec<PathBuf>,
        #[command(flatten)]
        selector: ClusterSelector,
    },
    /// Kill a node immediately, like a power cut, and keep its disk
    KillNode {
        /// Node number, starting at 1
        #[arg(value_name = "N")]
        number: u8,
        #[command(flatten)]
        selector: ClusterSelector,
    },
    /// Restart a killed node with its existing disk
    ReviveNode {
        /// Node number, starting at 1
        #[arg(value_name = "N")]
        number: u8,
        #[command(flatten)]
        selector: ClusterSelector,
    },
    /// Run as the init process of a machine
    #[command(hide = true)]
    Init { specification: PathBuf },
    /// Recycle released volumes
    #[command(hide = true)]
    Volumes { state_directory: PathBuf },
    /// Check that cluster DNS resolves the kubernetes Service
    #[command(hide = true)]
    AskDns { server: std::net::IpAddr },
}

/// Selects a cluster.
#[derive(Debug, Clone, Args)]
pub(crate) struct ClusterSelector {
    /// Name of the cluster
    #[arg(long, default_value = DEFAULT_NAME, value_name = "NAME")]
    pub(crate) name: String,
    /// State directory [default: ~/.local/state/pilothouse-management-cluster/NAME]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
}

const DEFAULT_NAME: &str = "management";

#[derive(Debug, Args)]
pub(crate) struct UpArguments {
    #[command(flatten)]
    pub(crate) selector: ClusterSelector,
    /// Number of nodes, 1 to 9
    #[arg(long, default_value_t = 3, value_name = "COUNT")]
    nodes: u8,
    /// API server port on 127.0.0.1 [default: any free port]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Number of volumes on each node
    #[arg(long, default_value_t = 8, value_name = "COUNT")]
    volumes: u32,
    /// Number of etcd members in the cluster's own control plane: 1, 3 or 5
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    etcd: u32,
    /// Number of replicas of the other control plane components
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    replicas: u32,
    /// Time after which an unresponsive node counts as dead [default: 50s]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds, requires = "toleration")]
    node_grace_period: Option<Duration>,
    /// Time after which the Pods of a dead node are replaced [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds, requires = "node_grace_period")]
    toleration: Option<Duration>,
    /// Additional OCI archive to load (repeatable)
    #[arg(long = "image", value_name = "FILE")]
    images: Vec<PathBuf>,
    /// Directory with pilothouse and the supervisors [default: this program's directory]
    #[arg(long, env = "PILOTHOUSE_BINARIES", value_name = "DIR")]
    binaries: Option<PathBuf>,
    /// Directory with the control plane's upstream binaries
    #[arg(long, env = "PILOTHOUSE_COMPONENTS", value_name = "DIR")]
    components: PathBuf,
    /// Directory with kubelet, containerd and the other node binaries
    #[arg(long, env = "PILOTHOUSE_NODE_TOOLS", value_name = "DIR")]
    node_tools: PathBuf,
    /// Enforce network policies with Cilium, whose first build takes a few minutes
    #[arg(long, requires = "policy_tools")]
    enforce_policies: bool,
    /// Directory with the Cilium binaries
    #[arg(long, env = "PILOTHOUSE_POLICY_TOOLS", value_name = "DIR")]
    policy_tools: Option<PathBuf>,
    /// Cache directory for built images [default: ~/.cache/pilothouse/images]
    #[arg(long, value_name = "DIR")]
    image_cache: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct DemoArguments {
    #[command(flatten)]
    pub(crate) cluster: UpArguments,
    /// Directory of the chart
    #[arg(long, value_name = "DIR")]
    chart: PathBuf,
    /// Directory with the archives that `cargo xtask images` wrote
    #[arg(long, env = "PILOTHOUSE_IMAGES", value_name = "DIR")]
    pub(crate) image_directory: PathBuf,
    /// Helm program
    #[arg(long, env = "PILOTHOUSE_HELM", value_name = "FILE")]
    helm: PathBuf,
    /// Directory with kubeadm and the programs of the test images
    #[arg(long, env = "PILOTHOUSE_WORKER_TOOLS", value_name = "DIR")]
    worker_tools: PathBuf,
}

impl DemoArguments {
    pub(crate) fn demo(&self) -> Demo {
        let [helm, chart, worker_tools] =
            [&self.helm, &self.chart, &self.worker_tools].map(|path| absolute(path.clone()));
        Demo { helm, chart, worker_tools }
    }
}

impl ClusterSelector {
    pub(crate) fn directory(&self) -> PathBuf {
        let default = || {
            user_directory("XDG_STATE_HOME", ".local/state")
                .join("pilothouse-management-cluster")
                .join(&self.name)
        };
        absolute(self.state_dir.clone().unwrap_or_else(default))
    }

    /// The flags that select this cluster, each with a leading space.
    pub(crate) fn flags(&self) -> String {
        let name = if self.name == DEFAULT_NAME { String::new() } else { format!(" --name {}", self.name) };
        let directory =
            self.state_dir.as_ref().map(|directory| format!(" --state-dir {}", directory.display()));
        name + directory.as_deref().unwrap_or_default()
    }
}

impl UpArguments {
    pub(crate) fn options(self) -> Options {
        let own = std::env::current_exe().ok().and_then(|own| Some(own.parent()?.to_owned()));
        let binaries = Binaries {
            pilothouse: absolute(self.binaries.or(own).unwrap_or_default()),
            components: absolute(self.components),
            node_tools: absolute(self.node_tools),
            policy_tools: self.policy_tools.filter(|_| self.enforce_policies).map(absolute),
            unsupervised: None,
        };
        let image_cache = self.image_cache.unwrap_or_else(default_image_cache);
        let monitor = self.node_grace_period.zip(self.toleration);
        let monitor = monitor.map(|(grace_period, toleration)| NodeMonitor { grace_period, toleration });
        Options {
            name: self.selector.name.clone(),
            nodes: self.nodes,
            port: self.port,
            volumes_per_node: self.volumes,
            control_plane: (self.etcd, self.replicas),
            node_monitor: monitor,
            images: self.images.into_iter().map(absolute).collect(),
            print_progress: true,
            ..Options::new(self.selector.directory(), absolute(image_cache), binaries)
        }
    }
}

/// Kubernetes takes tolerations in whole seconds.
fn whole_seconds(text: &str) -> Result<Duration, Box<dyn std::error::Error + Send + Sync>> {
    let duration = humantime::parse_duration(text)?;
    if duration.subsec_nanos() == 0 { Ok(duration) } else { Err("use a whole number of seconds".into()) }
}

fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}
