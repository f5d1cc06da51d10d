//! The flags of kube-apiserver's supervisor. Flags for kube-apiserver itself follow `--`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use base_names::{Component, ports};
use clap::Args;
use humantime::parse_duration;
use kubernetes_apiserver::{
    Apiserver, ApiserverConfiguration, CREDENTIALS, EgressSettings, EncryptionSettings, EtcdMembers,
    FileSettings, HibernationSettings, KmsPlugin,
};
use supervisor_lifecycle::Configuration;
use supervisor_probes::api_servers::ServingApiServers;
use supervisor_runtime::{
    ApiServerReplicaArguments, Context, Credentials, HibernationArguments, ReplicaService, RuntimeError,
    SupervisedComponent, VersionRecordArguments,
};
use supervisor_store::VersionRecord;

/// Flags that are specific to the API server.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "API server")]
pub(crate) struct ApiserverArguments {
    /// Client URL of etcd: one Service, or each member (repeatable). Only healthy members receive
    /// connections
    #[arg(
        long = "etcd-endpoint",
        env = "PILOTHOUSE_ETCD_ENDPOINT",
        value_name = "URL",
        required = true,
        value_delimiter = ','
    )]
    etcd_endpoints: Vec<String>,
    /// Headless Service and client port of all etcd members. Only healthy members receive
    /// connections. Their certificates must be valid for the host name in --etcd-endpoint
    #[arg(long, env = "PILOTHOUSE_ETCD_MEMBERS", value_name = "HOST:PORT")]
    etcd_members: Option<ReplicaService>,
    /// Address on which kube-apiserver listens
    #[arg(long, env = "PILOTHOUSE_BIND_ADDRESS", default_value = "0.0.0.0", value_name = "IP")]
    bind_address: IpAddr,
    /// Port on which kube-apiserver listens
    #[arg(long, env = "PILOTHOUSE_SECURE_PORT", default_value_t = ports::KUBE_APISERVER, value_name = "PORT")]
    secure_port: u16,
    /// Address at which other API servers reach this one. In a cluster, use the Pod's IP
    #[arg(long, env = "PILOTHOUSE_ADVERTISE_ADDRESS", value_name = "IP")]
    advertise_address: IpAddr,
    /// CIDR for Service IPs, one per IP family (repeatable)
    #[arg(
        long = "service-subnet",
        env = "PILOTHOUSE_SERVICE_SUBNET",
        value_name = "CIDR",
        required = true,
        value_delimiter = ','
    )]
    service_subnets: Vec<String>,
    /// Issuer of ServiceAccount tokens (repeatable). New tokens use the first, and all are accepted
    #[arg(
        long = "service-account-issuer",
        env = "PILOTHOUSE_SERVICE_ACCOUNT_ISSUER",
        default_value = "https://kubernetes.default.svc",
        value_name = "URL",
        value_delimiter = ','
    )]
    service_account_issuers: Vec<String>,
    /// Time to keep serving after SIGTERM, so that load balancers can remove this replica
    #[arg(long, env = "PILOTHOUSE_SHUTDOWN_DELAY", default_value = "15s", value_name = "DURATION", value_parser = parse_duration)]
    shutdown_delay: Duration,
    /// Longest time to close open watches during shutdown. This usually takes less than a second
    #[arg(long, env = "PILOTHOUSE_WATCH_GRACE_PERIOD", default_value = "25s", value_name = "DURATION", value_parser = parse_duration)]
    watch_grace_period: Duration,
    /// Respond with 429 and Retry-After while draining, instead of refusing connections
    #[arg(
        long,
        env = "PILOTHOUSE_SHUTDOWN_SEND_RETRY_AFTER",
        default_value_t = false,
        num_args = 0..=1,
        default_missing_value = "true",
        value_name = "BOOL",
        action = clap::ArgAction::Set
    )]
    shutdown_send_retry_after: bool,
    /// Minimum time from a crash to the restart, so that the Service can remove this replica before
    /// it responds with 403 while filling its caches. Use with two or more replicas
    #[arg(long, env = "PILOTHOUSE_MIN_RESTART_DELAY", default_value = "0s", value_name = "DURATION", value_parser = parse_duration)]
    min_restart_delay: Duration,
    /// Fraction of requests (0 to 0.02) after which a client must reconnect, which rebalances load.
    /// Use with two or more replicas
    #[arg(long, env = "PILOTHOUSE_GOAWAY_CHANCE", value_name = "FRACTION")]
    goaway_chance: Option<f64>,
    #[command(flatten)]
    record: VersionRecordArguments,
    #[command(flatten)]
    replicas: ApiServerReplicaArguments,
    /// Headless Service and health port of all API server supervisors, ready or not. The version
    /// record is not raised while any of them reports an older minor version
    #[arg(
        long,
        env = "PILOTHOUSE_API_SERVER_SUPERVISORS",
        value_name = "HOST:PORT",
        conflicts_with = "serving_api_servers"
    )]
    api_server_supervisors: Option<ReplicaService>,
    /// Headless Service and health port of all konnectivity supervisors (repeatable). Connections to
    /// kubelets, Pods, webhooks and aggregated APIs then go through the agents on the nodes
    #[arg(
        long,
        env = "PILOTHOUSE_KONNECTIVITY_SUPERVISORS",
        value_name = "HOST:PORT",
        value_delimiter = ','
    )]
    konnectivity_supervisors: Vec<ReplicaService>,
    /// Webhook or tracing collector that is dialed directly instead of through konnectivity, written
    /// as in its URL (repeatable). A tenant's webhooks can reach it too
    #[arg(
        long,
        env = "PILOTHOUSE_DIRECT_EGRESS",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        requires = "konnectivity_supervisors"
    )]
    direct_egress: Vec<ReplicaService>,
    /// JSON file with the `jwt` list of a Kubernetes `AuthenticationConfiguration`. Changes apply
    /// without a restart
    #[arg(long, env = "PILOTHOUSE_JWT_AUTHENTICATORS", value_name = "FILE")]
    jwt_authenticators: Option<PathBuf>,
    /// Authenticate anonymous requests for /.well-known/openid-configuration and /openid/v1/jwks.
    /// Also set this flag on cluster-bootstrap, which authorizes them
    #[arg(long, env = "PILOTHOUSE_ANONYMOUS_ISSUER_DISCOVERY")]
    anonymous_issuer_discovery: bool,
    /// Resource to encrypt in addition to Secrets, such as configmaps or widgets.example.com
    /// (repeatable). Also set this flag on cluster-bootstrap, which re-encrypts the objects
    #[arg(
        long = "encrypted-resource",
        env = "PILOTHOUSE_ENCRYPTED_RESOURCE",
        value_name = "RESOURCE",
        value_delimiter = ','
    )]
    encrypted_resources: Vec<base_names::ResourceName>,
    /// Absolute path of the Unix socket of a KMS v2 plugin that encrypts these resources
    #[arg(long, env = "PILOTHOUSE_KMS_SOCKET", value_name = "FILE")]
    kms_socket: Option<PathBuf>,
    /// Name of the KMS provider. It is stored with each object, so it cannot be changed later
    #[arg(
        long,
        env = "PILOTHOUSE_KMS_NAME",
        default_value = base_names::DEFAULT_KMS_NAME,
        value_name = "NAME",
        requires = "kms_socket"
    )]
    kms_name: String,
    /// Timeout for each request to the KMS plugin
    #[arg(long, env = "PILOTHOUSE_KMS_TIMEOUT", default_value = "3s", value_name = "DURATION", value_parser = parse_duration, requires = "kms_socket")]
    kms_timeout: Duration,
    /// Use the KMS plugin only to decrypt. Set this while you add or remove the plugin
    #[arg(long, env = "PILOTHOUSE_KMS_DECRYPT_ONLY", requires = "kms_socket")]
    kms_decrypt_only: bool,
    /// Stop kube-apiserver after this time without clients, and start it for the next one. Clients
    /// must connect to --wake-port
    #[arg(long, env = "PILOTHOUSE_HIBERNATE_AFTER", value_name = "DURATION", value_parser = hibernation_delay, requires = "hibernate_with")]
    hibernate_after: Option<Duration>,
    /// Port on which the supervisor accepts clients, and holds them until kube-apiserver is ready
    #[arg(long, env = "PILOTHOUSE_WAKE_PORT", default_value_t = ports::KUBE_APISERVER_WAKE, value_name = "PORT", requires = "hibernate_after")]
    wake_port: u16,
    #[command(flatten)]
    hibernation: HibernationArguments,
}

fn hibernation_delay(text: &str) -> Result<Duration, String> {
    match parse_duration(text).map_err(|error| error.to_string())? {
        delay if delay < Duration::from_secs(1) => Err("use at least 1s".to_owned()),
        delay => Ok(delay),
    }
}

impl ApiserverArguments {
    fn version_record(&self, context: &Context) -> Result<Option<VersionRecord>, RuntimeError> {
        if let Some(name) = &self.record.version_record_config_map {
            return Ok(Some(VersionRecord::config_map(context.management.api()?, name)));
        }
        Ok(self.record.version_record.as_ref().map(VersionRecord::file))
    }

    fn configuration(self, version_record: Option<VersionRecord>) -> ApiserverConfiguration {
        ApiserverConfiguration {
            version_record,
            fence_config_map: self.record.version_record_config_map,
            serving_api_servers: match self.replicas.api_server_replicas {
                Some(replicas) => {
                    ServingApiServers::Service { replicas, server_name: PEER_SERVER_NAME.to_owned() }
                }
                None if self.replicas.serving_api_servers.is_empty() => {
                    let own =
                        supervisor_probes::preflight::local_address(self.bind_address, self.secure_port);
                    ServingApiServers::Listed(vec![format!("https://{own}")])
                }
                None => ServingApiServers::Listed(self.replicas.serving_api_servers),
            },
            api_server_supervisors: self.api_server_supervisors,
            etcd: EtcdMembers { endpoints: self.etcd_endpoints, replicas: self.etcd_members },
            egress: EgressSettings {
                konnectivity_supervisors: self.konnectivity_supervisors,
                direct: self.direct_egress,
            },
            bind_address: self.bind_address,
            secure_port: self.secure_port,
            advertise_address: self.advertise_address,
            service_subnets: self.service_subnets,
            service_account_issuers: self.service_account_issuers,
            shutdown_delay: self.shutdown_delay,
            watch_grace_period: self.watch_grace_period,
            min_restart_delay: self.min_restart_delay,
            send_retry_after: self.shutdown_send_retry_after,
            goaway_chance: self.goaway_chance,
            hibernation: self.hibernate_after.map(|after| HibernationSettings {
                after,
                wake_port: self.wake_port,
                replicas: self.hibernation,
            }),
            files: FileSettings {
                jwt_authenticators: self.jwt_authenticators,
                anonymous_issuer_discovery: self.anonymous_issuer_discovery,
                encryption: EncryptionSettings {
                    resources: self.encrypted_resources.iter().map(ToString::to_string).collect(),
                    kms: self.kms_socket.map(|socket| KmsPlugin {
                        name: self.kms_name,
                        socket,
                        timeout: self.kms_timeout,
                        decrypt_only: self.kms_decrypt_only,
                    }),
                },
            },
        }
    }
}

/// A name in every API server's certificate, used between peers.
const PEER_SERVER_NAME: &str = "kubernetes.default.svc";

impl SupervisedComponent for ApiserverArguments {
    const COMPONENT: Component = Component::KubeApiserver;
    const ABOUT: &'static str =
        "Supervises kube-apiserver: waits for etcd, renews its certificates and drains it on shutdown";
    type Supervised = Apiserver;

    fn credentials(&self) -> Credentials {
        CREDENTIALS
    }

    fn policy(&self) -> Configuration {
        self.clone().configuration(None).policy()
    }

    fn supervised(self, context: Context) -> Result<Apiserver, RuntimeError> {
        if self.hibernate_after.is_none() && !self.hibernation.hibernate_with.is_empty() {
            return Err(RuntimeError::setting("--hibernate-with has no effect", "set --hibernate-after too"));
        }
        let record = self.version_record(&context)?;
        Apiserver::new(self.configuration(record), context)
    }
}
