//! The flags of cluster-bootstrap.

use base_names::{Component, ports};
use clap::Args;
use ipnet::IpNet;
use kubernetes_bootstrap::{
    Advertised, ApiServerAddress, EndpointService, EndpointSource, HostPort, Network, NodeSettings,
    NodeSupport, Reconciler, Reencryptor, VersionSource, reconcile_forever, while_awake,
};
use net_health::ReloadBehavior::OwnClient;
use net_tls::TlsFiles;
use pki_certificates::{Authority, Profile, SubjectAltName};
use supervisor_runtime::{
    Context, Credentials, Hibernation, HibernationArguments, RuntimeError, Service, VersionRecordArguments,
};
use tokio_util::sync::CancellationToken;

/// Flags for the API server and the endpoints of the `kubernetes` Service.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Hosted cluster")]
pub(crate) struct ClusterBootstrapArguments {
    /// URL of the API server, or of a Service or load balancer for all replicas
    #[arg(long, env = "PILOTHOUSE_API_SERVER", value_name = "URL")]
    api_server: String,
    /// IP address at which Pods reach the API servers, published in the endpoints of the
    /// `kubernetes` Service (repeatable)
    #[arg(
        long = "endpoint-address",
        env = "PILOTHOUSE_ENDPOINT_ADDRESS",
        value_name = "IP",
        value_delimiter = ','
    )]
    endpoint_addresses: Vec<ApiServerAddress>,
    /// DNS name whose current addresses are published instead of --endpoint-address (repeatable)
    #[arg(
        long = "endpoint-name",
        env = "PILOTHOUSE_ENDPOINT_NAME",
        value_name = "NAME",
        value_delimiter = ',',
        value_parser = dns_name,
        conflicts_with = "endpoint_addresses"
    )]
    endpoint_names: Vec<String>,
    /// Service in the management cluster whose load balancer address, or else cluster IP, is
    /// published instead of --endpoint-address
    #[arg(
        long,
        env = "PILOTHOUSE_ENDPOINT_SERVICE",
        value_name = "NAME",
        conflicts_with_all = ["endpoint_addresses", "endpoint_names"]
    )]
    endpoint_service: Option<String>,
    /// Port published in the endpoints
    #[arg(long, env = "PILOTHOUSE_ENDPOINT_PORT", default_value_t = ports::KUBE_APISERVER, value_name = "PORT")]
    endpoint_port: u16,
    /// Authorize anonymous requests for the discovery documents of the ServiceAccount issuer. Also
    /// set this flag on the API servers
    #[arg(long, env = "PILOTHOUSE_ANONYMOUS_ISSUER_DISCOVERY")]
    anonymous_issuer_discovery: bool,
    /// Resource that the API servers encrypt in addition to Secrets (repeatable). A key rotation
    /// re-encrypts its objects
    #[arg(
        long = "encrypted-resource",
        env = "PILOTHOUSE_ENCRYPTED_RESOURCE",
        value_name = "RESOURCE",
        value_delimiter = ','
    )]
    encrypted_resources: Vec<base_names::ResourceName>,
    #[command(flatten)]
    hibernation: HibernationArguments,
    #[command(flatten)]
    nodes: NodeArguments,
}

/// Flags for nodes and their add-ons.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Nodes")]
struct NodeArguments {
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
    #[command(flatten)]
    record: VersionRecordArguments,
}

impl NodeArguments {
    fn support(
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
            version: match self.record.version_record_config_map {
                Some(name) => VersionSource::ConfigMap(context.management.api()?, name),
                None => self.record.version_record.map_or(VersionSource::ApiServer, VersionSource::File),
            },
            join: advertised(self.node_settings.join_address().or(self.join_address), self.join_service)?,
            tunnel: advertised(self.konnectivity_address, self.konnectivity_service)?,
            settings: self.node_settings,
            reserved_names,
        })
    }
}

impl Service for ClusterBootstrapArguments {
    const COMPONENT: Component = Component::ClusterBootstrap;
    const ABOUT: &'static str = "Reconciles the RBAC objects, endpoints and add-ons that a hosted cluster needs, and re-encrypts its Secrets after a key rotation";

    fn credentials(&self) -> Credentials {
        Credentials {
            certificates: &[(Profile::ClusterBootstrapClient, OwnClient)],
            shared_keys: &[],
            bundles: &[(Authority::Cluster, OwnClient)],
        }
    }

    async fn serve(self, context: Context, stop: CancellationToken) -> Result<(), RuntimeError> {
        let mut source = match &self.endpoint_service {
            Some(name) => {
                let service = EndpointService::new(context.management.api()?, name);
                EndpointSource::Service(Box::new(service))
            }
            None if self.endpoint_names.is_empty() => EndpointSource::Given(self.endpoint_addresses),
            None => EndpointSource::Named(self.endpoint_names),
        };
        if matches!(&source, EndpointSource::Given(addresses) if addresses.is_empty()) {
            tracing::info!(
                "not managing the endpoints of the `kubernetes` Service; set --endpoint-address, --endpoint-name or --endpoint-service to enable this"
            );
        }
        let identity = context.paths.tls_files(Profile::ClusterBootstrapClient, Authority::Cluster);
        let mut nodes = self.nodes.support(self.api_server.clone(), identity.clone(), &context)?;
        source.share_watch_with(&mut nodes.join);
        let reconciler = Reconciler::new(self.api_server.clone(), identity.clone());
        let reencryptor =
            Reencryptor::new(self.api_server, identity, context.published.clone(), context.registry.clone())
                .with_resources(self.encrypted_resources);
        let work = async || {
            tokio::join!(
                reconcile_forever(
                    &reconciler,
                    &source,
                    self.endpoint_port,
                    self.anonymous_issuer_discovery,
                    &context.published,
                    &context.registry
                ),
                reencryptor.run(),
                nodes.run(),
            )
        };
        let hibernation = Hibernation::new(&self.hibernation, &context.registry)?;
        let bundle = context.paths.trust(Authority::Cluster);
        let keep = Box::pin(while_awake(&hibernation, &context.registry, &context.published, &bundle, work));
        let _stopped = stop.run_until_cancelled(keep).await;
        Ok(())
    }
}

fn dns_name(given: &str) -> Result<String, String> {
    match given.parse() {
        Ok(SubjectAltName::Dns(name)) => Ok(name),
        Ok(SubjectAltName::Ip(_)) => Err("use --endpoint-address for IP addresses".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}
