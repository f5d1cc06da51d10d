//! The flags for nodes and their add-ons.

use std::path::PathBuf;

use clap::Args;
use ipnet::IpNet;
use kubernetes_bootstrap::{Advertised, HostPort, Network, NodeSettings, NodeSupport, VersionSource};
use net_tls::TlsFiles;
use supervisor_runtime::{Context, RuntimeError};

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Nodes")]
pub(crate) struct NodeArguments {
    /// Address at which nodes reach the API servers. Enables `kubeadm join` and the add-ons
    #[arg(long, env = "PILOTHOUSE_JOIN_ADDRESS", value_name = "HOST:PORT")]
    join_address: Option<HostPort>,
    /// Service in the management cluster whose load balancer is the default of --join-address
    #[arg(long, env = "PILOTHOUSE_JOIN_SERVICE", value_name = "NAME")]
    join_service: Option<String>,
    /// Address at which agents reach the konnectivity servers. Enables the agents
    #[arg(long, env = "PILOTHOUSE_KONNECTIVITY_ADDRESS", value_name = "HOST:PORT")]
    konnectivity_address: Option<HostPort>,
    /// Service in the management cluster whose load balancer is the default of --konnectivity-address
    #[arg(long, env = "PILOTHOUSE_KONNECTIVITY_SERVICE", value_name = "NAME")]
    konnectivity_service: Option<String>,
    /// Name or IP address of the control plane that no kubelet may get in a certificate (repeatable)
    #[arg(
        long = "reserved-name",
        env = "PILOTHOUSE_RESERVED_NAME",
        value_name = "NAME",
        value_delimiter = ','
    )]
    reserved_names: Vec<String>,
    /// The chart's values `nodes` and `addons`, as one JSON object
    #[arg(long, env = "PILOTHOUSE_NODE_SETTINGS", value_name = "JSON", default_value = "{}")]
    node_settings: NodeSettings,
    /// Name of the cluster in kubeadm's configuration
    #[arg(long, env = "PILOTHOUSE_CLUSTER_NAME", value_name = "NAME", default_value = "kubernetes")]
    cluster_name: String,
    /// DNS domain of the hosted cluster
    #[arg(long, env = "PILOTHOUSE_CLUSTER_DOMAIN", value_name = "DOMAIN", default_value = "cluster.local")]
    cluster_domain: String,
    /// Address range for Services, one per IP family
    #[arg(
        long = "service-subnet",
        env = "PILOTHOUSE_SERVICE_SUBNET",
        value_name = "CIDR",
        value_delimiter = ',',
        default_value = "10.96.0.0/16"
    )]
    service_subnets: Vec<IpNet>,
    /// Address range for Pods, one per IP family
    #[arg(long = "pod-subnet", env = "PILOTHOUSE_POD_SUBNET", value_name = "CIDR", value_delimiter = ',')]
    pod_subnets: Vec<IpNet>,
    /// File with the version that all API servers have reached, which kubeadm and kube-proxy follow
    /// [default: ask an API server]
    #[arg(
        long,
        env = "PILOTHOUSE_VERSION_RECORD",
        value_name = "FILE",
        conflicts_with = "version_record_config_map"
    )]
    version_record: Option<PathBuf>,
    /// ConfigMap in the management cluster with the version record. Alternative to --version-record
    #[arg(long, env = "PILOTHOUSE_VERSION_RECORD_CONFIG_MAP", value_name = "NAME")]
    version_record_config_map: Option<String>,
}

impl NodeArguments {
    pub(crate) fn support(
        self,
        server: String,
        identity: TlsFiles,
        context: &Context,
    ) -> Result<NodeSupport, RuntimeError> {
        let advertised = |address, service: Option<String>| match service {
            Some(name) => {
                context.management.api().map(|api| Advertised::new(address).with_service(api, &name))
            }
            None => Ok(Advertised::new(address)),
        };
        // The control plane answers at its own address even if nodes use another.
        let mut reserved_names = self.reserved_names;
        reserved_names.extend(self.join_address.iter().map(|address| address.host.to_string()));
        Ok(NodeSupport {
            server,
            identity,
            registry: context.registry.clone(),
            cluster_name: self.cluster_name,
            network: Network {
                service_subnets: self.service_subnets,
                pod_subnets: self.pod_subnets,
                dns_domain: self.cluster_domain,
            },
            version: match self.version_record_config_map {
                Some(name) => VersionSource::ConfigMap(context.management.api()?, name),
                None => self.version_record.map_or(VersionSource::ApiServer, VersionSource::File),
            },
            join: advertised(self.node_settings.join_address().or(self.join_address), self.join_service)?,
            tunnel: advertised(self.konnectivity_address, self.konnectivity_service)?,
            settings: self.node_settings,
            reserved_names,
        })
    }
}
