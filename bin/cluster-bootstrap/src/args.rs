//! The flags of cluster-bootstrap.

use base_names::{Component, ports};
use clap::Args;
use kubernetes_bootstrap::{
    ApiServerAddress, EndpointService, EndpointSource, Reconciler, Reencryptor, reconcile_forever,
};
use net_health::ReloadBehavior::OwnClient;
use pki_certificates::{Authority, Profile, SubjectAltName};
use supervisor_runtime::{Context, Credentials, RuntimeError, Service};
use tokio_util::sync::CancellationToken;

use crate::node_args::NodeArguments;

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
    nodes: NodeArguments,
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
        let source = match &self.endpoint_service {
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
        let nodes = self.nodes.support(self.api_server.clone(), identity.clone(), &context)?;
        let reconciler = Reconciler::new(self.api_server.clone(), identity.clone());
        let reencryptor =
            Reencryptor::new(self.api_server, identity, context.published.clone(), context.registry.clone())
                .with_resources(self.encrypted_resources);
        let keep = Box::pin(async {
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
        });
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
