//! The settings of a leader-elected component, and its command line.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use pki_certificates::{Authority, SharedKeySet};
use supervisor_flags::{
    ArgumentError, CloudControllerManagerFlags, ControllerManagerFlags, KubernetesVersion,
    LeaderElectedFlags, RequestHeader, SchedulerFlags, TlsServerFiles, cloud_controller_manager,
    kube_controller_manager, kube_scheduler,
};
use supervisor_probes::api_servers::ServingApiServers;
use supervisor_runtime::{HibernationArguments, Paths};

use crate::Kind;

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
    /// The API servers with which the component sleeps.
    pub hibernation: HibernationArguments,
}

/// Name of the rendered kubeconfig.
pub(crate) const KUBECONFIG: &str = "kubeconfig";

impl ControllerConfiguration {
    /// Returns the listen address and port.
    #[must_use]
    pub fn listen_address(&self) -> SocketAddr {
        SocketAddr::new(self.bind_address, self.secure_port)
    }

    /// The argv for a binary of this version.
    pub(crate) fn argv(
        &self,
        version: KubernetesVersion,
        paths: &Paths,
        extra_arguments: &[String],
    ) -> Result<Vec<String>, ArgumentError> {
        let common = self.common(paths);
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
        }
    }
}
