//! The settings of a leader-elected component, and its command line.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use base_names::{Component, ports};
use pki_certificates::{Authority, SharedKeySet};
use supervisor_flags::{
    ArgumentError, CloudControllerManagerFlags, ControllerManagerFlags, KubernetesVersion,
    LeaderElectedFlags, RequestHeader, SchedulerFlags, TlsServerFiles, cloud_controller_manager,
    kube_controller_manager, kube_scheduler,
};
use supervisor_runtime::config::{Config, ensure};
use supervisor_runtime::probes::api_servers::ServingApiServers;
use supervisor_runtime::{Paths, RuntimeError};

use crate::controllers::Kind;

/// The settings of one leader-elected component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerConfiguration {
    /// The component.
    pub kind: Kind,
    /// The URL for all API servers.
    pub api_server: String,
    /// The individual API servers, for the proxy and the version check.
    pub serving_api_servers: ServingApiServers,
    /// The health ports of their supervisors: none, one for all, or one per listed API server.
    pub api_server_health_ports: Vec<u16>,
    /// The listen address for health and metrics. Unless it is unspecified, the serving certificate
    /// must include it.
    pub bind_address: IpAddr,
    /// The listen port for health and metrics.
    pub secure_port: u16,
    /// CIDRs from which nodes get their Pod CIDRs. Only for kube-controller-manager.
    pub pod_subnets: Vec<String>,
    /// Service CIDRs. Only for kube-controller-manager.
    pub service_subnets: Vec<String>,
    /// The cluster name used for cloud resources. Not for kube-scheduler.
    pub cluster_name: Option<String>,
    /// Time the leader delays its shutdown.
    pub leader_shutdown_delay: Duration,
    /// Whether the Lease is renewed less often.
    pub low_power: bool,
}

/// Name of the rendered kubeconfig.
pub(crate) const KUBECONFIG: &str = "kubeconfig";

impl ControllerConfiguration {
    pub(crate) fn read(component: Component, config: &Config) -> Result<Self, RuntimeError> {
        let api_server = config.url_of(Component::KubeApiserver)?;
        let servers = config.peer(Component::KubeApiserver);

        let health_ports: Vec<_> = servers.supervisors().iter().map(|it| it.port).collect();
        let is_complete = health_ports.is_empty() || health_ports.len() == servers.urls().len();
        ensure(
            is_complete,
            "peers.kube-apiserver.replicas",
            "give every replica a `url` and a `health` address",
        )?;

        let (_name, main_port) = component.descriptor().ports[0];
        let listen_address = config.secure_address(main_port);
        Ok(Self {
            kind: match component {
                Component::KubeControllerManager => Kind::ControllerManager,
                Component::KubeScheduler => Kind::Scheduler,
                _ => Kind::CloudControllerManager,
            },
            serving_api_servers: match servers.service_at(ports::KUBE_APISERVER) {
                Some(service) => ServingApiServers::service(service.into(), &api_server)?,
                None => ServingApiServers::Listed(servers.urls()),
            },
            api_server,
            api_server_health_ports: health_ports,
            bind_address: listen_address.ip(),
            secure_port: listen_address.port(),
            pod_subnets: config.network.pod_subnets.iter().map(ToString::to_string).collect(),
            service_subnets: config.network.service_subnets.iter().map(ToString::to_string).collect(),
            cluster_name: config.cluster_name.clone(),
            low_power: config.low_power,
            leader_shutdown_delay: config
                .supervision(component)
                .leader_shutdown_delay
                .map_or(Duration::ZERO, |it| it.0),
        })
    }

    /// Returns the listen address and port.
    pub(crate) fn listen_address(&self) -> SocketAddr {
        SocketAddr::new(self.bind_address, self.secure_port)
    }

    /// The argv for a binary of this version.
    pub(crate) fn argv(
        &self,
        version: KubernetesVersion,
        paths: &Paths,
        extra_arguments: &[String],
    ) -> Result<Vec<String>, ArgumentError> {
        let mut common = self.common(paths);
        // `low_power` changes the timings of the leader election, which constrain each other. A
        // timing that the operator has set fits upstream's defaults, and may not fit ours.
        if sets_lease_timing(extra_arguments) {
            common.low_power = false;
        }

        match self.kind {
            Kind::ControllerManager => {
                let flags = ControllerManagerFlags {
                    common,
                    root_authority: paths.cluster_chain(),
                    service_account_key: paths
                        .shared_key(SharedKeySet::ServiceAccount, SharedKeySet::SIGNING),
                    cluster_signing_certificate: paths
                        .shared_key(SharedKeySet::ClusterSigning, SharedKeySet::CERTIFICATE),
                    cluster_signing_key: paths
                        .shared_key(SharedKeySet::ClusterSigning, SharedKeySet::CERTIFICATE_KEY),
                    pod_subnets: self.pod_subnets.clone(),
                    service_subnets: self.service_subnets.clone(),
                    cluster_name: self.cluster_name.clone(),
                };
                kube_controller_manager(version, &flags, extra_arguments)
            }
            Kind::Scheduler => kube_scheduler(version, &SchedulerFlags { common }, extra_arguments),
            Kind::CloudControllerManager => {
                let flags = CloudControllerManagerFlags { common, cluster_name: self.cluster_name.clone() };
                cloud_controller_manager(&flags, extra_arguments)
            }
        }
    }

    /// Returns the flags that all leader-elected components share.
    fn common(&self, paths: &Paths) -> LeaderElectedFlags {
        let serving = paths.tls_files(self.kind.serving(), Authority::Cluster);
        LeaderElectedFlags {
            kubeconfig: paths.configuration(KUBECONFIG),
            bind_address: self.bind_address,
            secure_port: self.secure_port,
            serving: TlsServerFiles {
                trusted_authority: serving.authority,
                certificate: serving.certificate,
                key: serving.key,
            },
            request_header: RequestHeader { authority: paths.trust(Authority::FrontProxy) },
            low_power: self.low_power,
        }
    }
}

/// Returns whether the operator has set one of the timings of the leader election.
fn sets_lease_timing(arguments: &[String]) -> bool {
    ["lease-duration", "renew-deadline", "retry-period"]
        .iter()
        .any(|timing| supervisor_flags::flag_value(arguments, &format!("leader-elect-{timing}")).is_some())
}
