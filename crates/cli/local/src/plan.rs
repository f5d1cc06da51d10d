//! Turns settings into a list of instances with their names, ports and command lines. No I/O.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base_names::{Component, ShutdownStage};

use crate::cluster_name::ClusterName;
use crate::command_lines;
use crate::paths::StatePaths;
use crate::ports::{PortBlock, PortUse};
use crate::settings::Settings;
use crate::state_directory::Manifest;

/// The options of `up` that are not stored in the state directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunOptions {
    /// Extra arguments for the upstream binaries.
    pub arguments: Vec<(Component, String)>,
    /// Extra arguments for the Pilothouse binaries, each `--flag` or `--flag=value`.
    pub supervisor_arguments: Vec<(Component, String)>,
    /// Whether a Kubernetes version that is newer than the tested ones may run.
    pub allow_untested_kubernetes: bool,
    /// Certificate lifetimes as `PROFILE=DURATION`, for the certificate authority.
    pub lifetimes: Vec<String>,
    /// How long an old service account key stays trusted. Empty selects the default.
    pub service_account_key_overlap: String,
    /// How long old and new CAs overlap during a rotation. Empty selects the default.
    pub certificate_authority_overlap: String,
    /// The log format of all processes, `text` or `json`.
    pub log_format: String,
    /// The log level or filter of all processes.
    pub log_level: String,
}

/// The inputs from which a [`Plan`] is built.
#[derive(Debug, Clone)]
pub(crate) struct PlanInputs<'a> {
    pub(crate) name: &'a ClusterName,
    pub(crate) settings: &'a Settings,
    pub(crate) block: PortBlock,
    pub(crate) paths: &'a StatePaths,
    /// The directory of the Pilothouse binaries.
    pub(crate) supervisors: &'a Path,
    pub(crate) options: &'a RunOptions,
}

/// One supervisor or service process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// The instance's name, which is also its hostname.
    pub name: String,
    /// The component that it runs.
    pub component: Component,
    /// Its index among the replicas of the component, from 0.
    pub ordinal: u32,
    /// Its loopback listeners. The health listener is first.
    pub listeners: Vec<(PortUse, SocketAddr)>,
    /// The Pilothouse binary to run.
    pub program: PathBuf,
    /// The arguments. They must not hold secrets, because other users can read them.
    pub arguments: Vec<String>,
    /// The data directory, for an etcd member.
    pub data_directory: Option<PathBuf>,
}

/// The processes and addresses of a control plane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The instances, in startup order.
    pub instances: Vec<Instance>,
    /// The listen addresses of the API server proxy.
    pub proxy: Vec<SocketAddr>,
    /// The URL at which local clients reach the API server.
    pub server: String,
}

/// The shutdown stages in order. Each component stops before its dependencies.
pub(crate) const SHUTDOWN_STAGES: [ShutdownStage; 5] = [
    ShutdownStage::Controllers,
    ShutdownStage::ApiServers,
    ShutdownStage::Backup,
    ShutdownStage::Etcd,
    ShutdownStage::CertificateAuthority,
];

/// Seconds for a controller to exit. Controllers exit at once or after their own 10-second timeout.
pub(crate) const CONTROLLER_SHUTDOWN_TIMEOUT: u64 = 15;
/// Seconds for kube-apiserver to exit. This covers its shutdown delay and watch grace period, but not
/// the slowest requests, which are not worth waiting for on a local control plane.
pub(crate) const APISERVER_SHUTDOWN_TIMEOUT: u64 = 30;
/// Seconds for etcd to exit: 7 for open streams, 7 for the leadership transfer, and a margin.
pub(crate) const ETCD_SHUTDOWN_TIMEOUT: u64 = 20;
/// Seconds for which etcd's shutdown may be delayed. It is short because a user is waiting.
pub(crate) const ETCD_MAX_SHUTDOWN_DELAY: u64 = 20;
/// Seconds that a supervisor gets in addition to the timeout of its child.
const MARGIN: u64 = 5;

/// Returns the time after which the supervisors of a stage are killed. It is longer than their own
/// timeouts, so they normally exit first.
pub(crate) fn stop_timeout(stage: ShutdownStage) -> Duration {
    let seconds = match stage {
        ShutdownStage::Controllers => CONTROLLER_SHUTDOWN_TIMEOUT,
        ShutdownStage::ApiServers => APISERVER_SHUTDOWN_TIMEOUT,
        ShutdownStage::Backup => base_names::timings::BACKUP_FLUSH_TIMEOUT.as_secs(),
        ShutdownStage::Etcd => ETCD_MAX_SHUTDOWN_DELAY + ETCD_SHUTDOWN_TIMEOUT,
        ShutdownStage::CertificateAuthority => 0,
    };
    Duration::from_secs(seconds + MARGIN)
}

impl Plan {
    pub(crate) fn new(inputs: &PlanInputs<'_>) -> Self {
        let settings = inputs.settings;
        let instances = Component::ALL
            .into_iter()
            .flat_map(|component| (0..count(settings, component)).map(move |ordinal| (component, ordinal)))
            .map(|(component, ordinal)| instance(inputs, component, ordinal))
            .collect();
        let mut proxy = vec![SocketAddr::new(LOOPBACK, settings.port)];
        proxy.extend(settings.advertise_address.map(|address| SocketAddr::new(address, settings.port)));
        Self { instances, proxy, server: proxy_url(settings) }
    }

    /// Rebuilds the plan of an existing control plane from its manifest.
    ///
    /// Names and listeners are exact. Programs and arguments can differ from those that are running.
    #[must_use]
    pub fn recorded(manifest: &Manifest, paths: &StatePaths) -> Self {
        Self::new(&PlanInputs {
            name: &manifest.name,
            settings: &manifest.settings,
            block: manifest.port_block,
            paths,
            supervisors: Path::new(""),
            options: &RunOptions::default(),
        })
    }

    /// Returns the instances of a component, or the instance with this name.
    #[must_use]
    pub fn select(&self, component_or_instance: &str) -> Vec<&Instance> {
        self.instances
            .iter()
            .filter(|instance| {
                instance.name == component_or_instance || instance.component.name() == component_or_instance
            })
            .collect()
    }
}

impl Instance {
    /// The address of the health endpoints.
    #[must_use]
    pub fn health(&self) -> SocketAddr {
        self.listener(PortUse::Health)
    }

    /// The base URL of the health endpoints.
    #[must_use]
    pub fn health_url(&self) -> String {
        format!("http://{}", self.health())
    }

    /// The address of a listener. The port is 0 if the instance has no such listener.
    #[must_use]
    pub fn listener(&self, port_use: PortUse) -> SocketAddr {
        self.listeners
            .iter()
            .find(|(known, _)| *known == port_use)
            .map_or(SocketAddr::new(LOOPBACK, 0), |(_, address)| *address)
    }
}

/// The address of all listeners except the proxy's listener on the advertised address.
pub(crate) const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

pub(crate) fn proxy_url(settings: &Settings) -> String {
    format!("https://{LOOPBACK}:{}", settings.port)
}

pub(crate) fn count(settings: &Settings, component: Component) -> u32 {
    match component {
        Component::CertificateAuthority | Component::ClusterBootstrap => 1,
        Component::Etcd => settings.etcd_members,
        Component::KubeApiserver => settings.api_servers,
        Component::KubeControllerManager => settings.controller_managers,
        Component::KubeScheduler => settings.schedulers,
        Component::CloudControllerManager => settings.cloud_controller_managers(),
        Component::EtcdBackup => u32::from(settings.backup.is_some()),
        Component::Node | Component::Konnectivity => 0,
    }
}

fn instance(inputs: &PlanInputs<'_>, component: Component, ordinal: u32) -> Instance {
    let listeners = PortUse::of(component)
        .map(|port_use| {
            (port_use, SocketAddr::new(LOOPBACK, inputs.block.port(component, ordinal, port_use)))
        })
        .collect();
    let name = component.instance(ordinal);
    Instance {
        program: inputs.supervisors.join(component.supervisor()),
        arguments: command_lines::arguments(inputs, component, ordinal),
        data_directory: (component == Component::Etcd).then(|| inputs.paths.data(&name)),
        name,
        component,
        ordinal,
        listeners,
    }
}

#[cfg(test)]
mod tests;
