//! The JSON file that configures a machine's init: its hostname, directories and services.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::{ClusterError, Result};
use crate::machine::Machine;

/// One machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MachineSpecification {
    pub(crate) hostname: String,
    /// The file to which init writes its process identity.
    pub(crate) identity: PathBuf,
    /// The socket on which init accepts commands.
    pub(crate) control_socket: PathBuf,
    /// The directory for the services' logs.
    pub(crate) logs: PathBuf,
    /// Bind mounts, as pairs of host path and path in the machine.
    pub(crate) disks: Vec<(PathBuf, PathBuf)>,
    /// Like `disks`, but the host's files stay visible, and only changes go to the host path.
    pub(crate) overlays: Vec<(PathBuf, PathBuf)>,
    /// Directories that are empty after every boot.
    pub(crate) scratch: Vec<PathBuf>,
    /// Files in /proc that are replaced by fixed contents, so that kubelet cannot change host-wide
    /// settings.
    pub(crate) pinned: Vec<(PathBuf, String)>,
    /// Sysctls of the machine's network namespace.
    pub(crate) network_settings: Vec<(PathBuf, String)>,
    /// A host port that is forwarded into the machine's network.
    pub(crate) port_forward: Option<PortForward>,
    pub(crate) services: Vec<ServiceSpecification>,
}

/// A host address and the address in the machine that it is forwarded to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PortForward {
    pub(crate) listen: SocketAddr,
    pub(crate) forward: SocketAddr,
}

/// A process that is started on request and restarted when it exits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServiceSpecification {
    pub(crate) name: String,
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: Vec<(String, String)>,
}

impl MachineSpecification {
    /// A machine that forwards packets, and has no disk and no services.
    pub(crate) fn of(machine: &Machine) -> Self {
        Self {
            hostname: machine.name.clone(),
            identity: machine.layout.identity(),
            control_socket: machine.layout.control_socket(),
            logs: machine.layout.logs(),
            disks: Vec::new(),
            overlays: Vec::new(),
            scratch: vec!["/run".into()],
            pinned: Vec::new(),
            network_settings: vec![("/proc/sys/net/ipv4/ip_forward".into(), "1".to_owned())],
            port_forward: None,
            services: Vec::new(),
        }
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        read_json(path)
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        write_json(path, self)
    }
}

impl ServiceSpecification {
    pub(crate) fn new(name: &str, program: PathBuf, arguments: impl IntoIterator<Item = String>) -> Self {
        Self {
            name: name.to_owned(),
            program,
            arguments: arguments.into_iter().collect(),
            environment: Vec::new(),
        }
    }

    #[must_use]
    pub(crate) fn environment(mut self, name: &str, value: impl Into<String>) -> Self {
        self.environment.push((name.to_owned(), value.into()));
        self
    }
}

/// The size limit for state files, which have a few KiB.
const LIMIT: u64 = 1024 * 1024;

pub(crate) fn read_json<T: for<'de> Deserialize<'de>>(path: &Path) -> Result<T> {
    let content = base_fs::read_limited(path, LIMIT)?;
    serde_json::from_slice(&content).map_err(|source| ClusterError::Content { path: path.to_owned(), source })
}

pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> Result<()> {
    let content = serde_json::to_vec_pretty(value)
        .map_err(|source| ClusterError::Content { path: path.to_owned(), source })?;
    Ok(base_fs::write_private(path, &content)?)
}
