//! The options of a management cluster, their defaults and their validation.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::error::{ClusterError, Result};
use crate::layout::Family;
use crate::policies;

/// The directories with the programs that a cluster runs.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Binaries {
    /// Contains pilothouse, the supervisors and management-cluster.
    pub pilothouse: PathBuf,
    /// The upstream control plane binaries, from `cargo xtask components`.
    pub components: PathBuf,
    /// The node binaries, from `cargo xtask components --tools node`.
    pub node_tools: PathBuf,
    /// Cilium, from `cargo xtask components --tools policies`. Without it, policies are not
    /// enforced.
    pub policy_tools: Option<PathBuf>,
    /// The servers, kubelet, kube-proxy and kubeadm of a Kubernetes that `pilothouse up` does not support.
    /// The cluster runs them without supervisors. Its control plane then has no options, and cannot be stopped.
    pub unsupervised: Option<PathBuf>,
}

/// How soon a dead node is detected and its Pods are replaced, in whole seconds. State these values
/// with any measurement that depends on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeMonitor {
    /// kube-controller-manager's `--node-monitor-grace-period`; upstream: 50 s.
    pub grace_period: Duration,
    /// kube-apiserver's `--default-not-ready-toleration-seconds` and
    /// `--default-unreachable-toleration-seconds`; upstream: 300 s.
    pub toleration: Duration,
}

/// The options for [`crate::ManagementCluster::up`].
#[derive(Debug, Clone)]
pub struct Options {
    /// The cluster's name, which is used for its cgroups and its default state directory.
    pub name: String,
    /// The state directory. It is created and removed with the cluster.
    pub directory: PathBuf,
    /// The cache directory for built images.
    pub image_cache: PathBuf,
    /// The programs to run.
    pub binaries: Binaries,
    /// The number of nodes, 1 to 9.
    pub nodes: u8,
    /// The IP family.
    pub family: Family,
    /// The API server port on 127.0.0.1. Defaults to any free port.
    pub port: Option<u16>,
    /// Volumes in the pool of each node.
    pub volumes_per_node: u32,
    /// The size in bytes of a dedicated volume disk per node, which tests can fill or throttle.
    /// By default, volumes are on the host's disk.
    pub volume_disk: Option<u64>,
    /// The number of etcd members, and of replicas of the other control plane components.
    pub control_plane: (u32, u32),
    /// Runs upstream's fake cloud provider, which assigns addresses to `LoadBalancer` Services.
    /// Also loads its image into the nodes.
    pub cloud: bool,
    /// Records denied requests for [`crate::ManagementCluster::denied_requests`].
    pub audit_denials: bool,
    /// Faster detection of dead nodes. Defaults to upstream's timing.
    pub node_monitor: Option<NodeMonitor>,
    /// Seconds for which cluster DNS caches answers and missing names, up to 3600. The default is 30, as on AKS.
    pub dns_cache_seconds: u32,
    /// Directories with some or all components of other versions, whose images are loaded too.
    pub extra_components: Vec<PathBuf>,
    /// Additional OCI archives to load during `up`.
    pub images: Vec<PathBuf>,
    /// Prints progress to stderr.
    pub print_progress: bool,
}

/// Nodes mount their own directories over these, which would hide a state directory.
const HIDDEN: [&str; 4] = ["/var/lib", "/var/log", "/run", "/var/run"];
/// The longest control socket path below the state directory must fit into `sockaddr_un`.
const LONGEST_DIRECTORY: usize = 108 - "/machines/worker-9/control.socket".len() - 1;

impl Options {
    /// The defaults: three nodes, a control plane of one replica each.
    pub fn new(directory: PathBuf, image_cache: PathBuf, binaries: Binaries) -> Self {
        Self {
            name: "management".to_owned(),
            directory,
            image_cache,
            binaries,
            nodes: 3,
            family: Family::V4,
            port: None,
            volumes_per_node: 8,
            volume_disk: None,
            control_plane: (1, 1),
            cloud: false,
            audit_denials: false,
            node_monitor: None,
            dns_cache_seconds: 30,
            extra_components: Vec::new(),
            images: Vec::new(),
            print_progress: false,
        }
    }

    pub(crate) fn check(&self) -> Result<()> {
        let reject = |text: String| Err(ClusterError::Options(text));
        if !nix::unistd::geteuid().is_root() {
            return reject(
                "a management cluster needs root to create namespaces, mounts and cgroups".to_owned(),
            );
        }

        if !(1..=9).contains(&self.nodes) {
            return reject(format!("cannot create {} nodes: use 1 to 9", self.nodes));
        }
        let fine = |character: char| {
            character.is_ascii_lowercase() || character.is_ascii_digit() || character == '-'
        };
        if self.name.is_empty() || self.name.len() > 30 || !self.name.chars().all(fine) {
            return reject(format!(
                "invalid name {:?}: use 1 to 30 lowercase letters, digits or -",
                self.name
            ));
        }

        let hidden = HIDDEN.iter().find(|hidden| self.directory.starts_with(hidden));
        if let Some(hidden) = hidden {
            return reject(format!(
                "{} is inside {hidden}, which nodes mount over: use another state directory",
                self.directory.display()
            ));
        }
        if !self.directory.is_absolute() || self.directory.as_os_str().len() > LONGEST_DIRECTORY {
            return reject(format!(
                "cannot use {}: the state directory must be an absolute path of at most {LONGEST_DIRECTORY} bytes",
                self.directory.display()
            ));
        }

        for (directory, program) in [
            (&self.binaries.pilothouse, "pilothouse"),
            (&self.binaries.pilothouse, "management-cluster"),
            (&self.binaries.components, "kube-apiserver"),
            (&self.binaries.node_tools, "kubelet"),
            (&self.binaries.node_tools, "containerd"),
        ] {
            if !directory.join(program).is_file() {
                return reject(format!("{program} is missing from {}", directory.display()));
            }
        }

        for program in ["runc", "nsenter", "unshare", "ip", "nft", "buildah", "mount"] {
            find(program)?;
        }
        if self.volume_disk.is_some() {
            find("mkfs.ext4")?;
        }

        let Some(tools) = &self.binaries.policy_tools else { return Ok(()) };
        find("iptables")?;
        for needed in [tools.join(policies::AGENT), Path::new(policies::COMPILER_DIRECTORY).join("clang")] {
            if !needed.is_file() {
                return reject(format!("cannot enforce network policies: {} is missing", needed.display()));
            }
        }
        Ok(())
    }
}

/// The directory in the environment variable, or else `below_home` in the home directory.
pub fn user_directory(variable: &str, below_home: &str) -> PathBuf {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = || set("HOME").unwrap_or_else(|| PathBuf::from("/root"));
    set(variable).unwrap_or_else(|| home().join(below_home))
}

/// The default cache directory for built images.
pub fn default_image_cache() -> PathBuf {
    user_directory("XDG_CACHE_HOME", ".cache").join("pilothouse/images")
}

/// Finds a host program in [`SYSTEM_PATH`].
pub(crate) fn find(program: &str) -> Result<PathBuf> {
    SYSTEM_PATH
        .split(':')
        .map(|directory| Path::new(directory).join(program))
        .find(|candidate| candidate.is_file())
        .ok_or_else(|| {
            ClusterError::Options(format!(
                "{program} is missing on this machine: `cargo xtask management-cluster up` installs it on Debian"
            ))
        })
}

/// The search path for host programs.
pub(crate) const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
