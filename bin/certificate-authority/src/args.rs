//! The command line of certificate-authority.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use base_names::is_dns_label;
use base_names::objects::MAX_RELEASE_NAME_LENGTH;
use base_telemetry::{LogArguments, Unquoted};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use ipnet::IpNet;
use net_management_api::ManagementArguments;
use pki_authority::{ExternalAddress, KeySource, PlannedInstance, whole_seconds};
use pki_certificates::SubjectAltName;

/// The first line of `--help`.
pub(crate) const ABOUT: &str =
    "Signs certificates and serves shared keys for a control plane, and is the only holder of its CA keys";

/// The subcommands other than `run`.
#[derive(Debug, Subcommand)]
pub(crate) enum Extra {
    /// List the certificates in the state directory of a local control plane
    Inspect(Inspect),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("keys").required(true).args(["release", "state_directory"]))]
pub(crate) struct Run {
    /// Name of this instance. In a cluster, use the Pod name [default: the hostname]
    #[arg(long, env = "PILOTHOUSE_INSTANCE_NAME", value_name = "NAME")]
    pub(crate) instance_name: Option<SubjectAltName>,
    /// Address of the HTTPS API
    #[arg(long, env = "PILOTHOUSE_LISTEN_ADDRESS", default_value = "0.0.0.0:8443", value_name = "IP:PORT")]
    pub(crate) listen_address: SocketAddr,
    /// Address of the health endpoints: /livez /readyz /startupz /statusz /metrics
    #[arg(long, env = "PILOTHOUSE_HEALTH_ADDRESS", default_value = "0.0.0.0:8686", value_name = "IP:PORT")]
    pub(crate) health_address: SocketAddr,
    /// Service subnet of the hosted cluster. API server certificates include its first address
    /// (repeatable)
    #[arg(long, env = "PILOTHOUSE_SERVICE_SUBNET", value_delimiter = ',', value_name = "CIDR")]
    pub(crate) service_subnet: Vec<IpNet>,
    /// Additional DNS name, wildcard name or IP address for API server certificates (repeatable)
    #[arg(
        long,
        env = "PILOTHOUSE_CERTIFICATE_NAME",
        value_delimiter = ',',
        value_name = "NAME",
        value_parser = SubjectAltName::parse_with_wildcard
    )]
    pub(crate) certificate_name: Vec<SubjectAltName>,
    /// DNS name or IP address at which agents reach the konnectivity servers (repeatable)
    #[arg(long, env = "PILOTHOUSE_KONNECTIVITY_NAME", value_delimiter = ',', value_name = "NAME")]
    pub(crate) konnectivity_name: Vec<SubjectAltName>,
    /// DNS domain inside the hosted cluster
    #[arg(long, env = "PILOTHOUSE_CLUSTER_DOMAIN", default_value = "cluster.local", value_name = "DOMAIN")]
    pub(crate) cluster_domain: SubjectAltName,
    /// Certificate lifetime for a profile, such as etcd-server=72h (repeatable)
    #[arg(long, env = "PILOTHOUSE_LIFETIME", value_delimiter = ',', value_name = "PROFILE=DURATION")]
    pub(crate) lifetime: Vec<String>,
    /// age public key to which the key bundle of a backup is encrypted (repeatable)
    #[arg(
        long,
        env = "PILOTHOUSE_BACKUP_RECIPIENT",
        value_delimiter = ',',
        value_name = "KEY",
        value_parser = Unquoted(str::parse::<pki_age::Recipient>)
    )]
    pub(crate) backup_recipient: Vec<pki_age::Recipient>,
    #[command(flatten)]
    pub(crate) rotation: Rotation,
    #[command(flatten)]
    pub(crate) logs: LogArguments,
    #[command(flatten)]
    pub(crate) directories: Local,
    #[command(flatten)]
    pub(crate) release: InCluster,
    #[command(flatten)]
    pub(crate) management: ManagementArguments,
}

/// Rotation of shared keys and CAs.
#[derive(Debug, Args)]
#[command(next_help_heading = "Rotation of shared keys and CAs")]
pub(crate) struct Rotation {
    /// Sequence number of the service account signing key. Increase it to start a rotation
    #[arg(long, env = "PILOTHOUSE_SERVICE_ACCOUNT_KEY", default_value_t = 1, value_name = "NUMBER")]
    pub(crate) service_account_key: u64,
    /// Algorithm of new service account keys: ES256 or RS256. An existing key is replaced only by a
    /// rotation [default: the algorithm of the current key, or ES256 for the first key]
    #[arg(long, env = "PILOTHOUSE_SERVICE_ACCOUNT_ALGORITHM", value_name = "ALGORITHM")]
    pub(crate) service_account_algorithm: Option<pki_certificates::TokenAlgorithm>,
    /// Sequence number of the encryption key for Secrets. Increase it to start a rotation
    #[arg(long, env = "PILOTHOUSE_ENCRYPTION_KEY", default_value_t = 1, value_name = "NUMBER")]
    pub(crate) encryption_key: u64,
    /// Time between publishing a new service account key and signing with it. Allows external
    /// verifiers to refresh their copy of /openid/v1/jwks. A change also applies to a rotation in
    /// progress
    #[arg(
        long,
        env = "PILOTHOUSE_SERVICE_ACCOUNT_KEY_NOTICE",
        default_value = "0s",
        value_name = "DURATION",
        value_parser = whole_seconds
    )]
    pub(crate) service_account_key_notice: Duration,
    /// Time that an old service account key stays trusted after it stops signing. kubelet renews
    /// Pod tokens within 24 hours. Tokens with longer lifetimes become invalid when the key is
    /// removed
    #[arg(
        long,
        env = "PILOTHOUSE_SERVICE_ACCOUNT_KEY_OVERLAP",
        default_value = "25h",
        value_name = "DURATION",
        value_parser = whole_seconds
    )]
    pub(crate) service_account_key_overlap: Duration,
    /// Sequence number of the CAs. Increase it to rotate all CAs together
    #[arg(long, env = "PILOTHOUSE_CERTIFICATE_AUTHORITIES", default_value_t = 1, value_name = "NUMBER")]
    pub(crate) certificate_authorities: u64,
    /// Time for external kubeconfigs, nodes and Pods to adapt to a CA rotation. Applies twice:
    /// before the new CAs sign, and before the old CAs are removed. A change also applies to a
    /// rotation in progress
    #[arg(
        long,
        env = "PILOTHOUSE_CERTIFICATE_AUTHORITY_OVERLAP",
        default_value = "7d",
        value_name = "DURATION",
        value_parser = whole_seconds
    )]
    pub(crate) certificate_authority_overlap: Duration,
    /// Make a CA rotation wait until no node depends on the old CA. If false, the rotation
    /// disconnects such nodes
    #[arg(
        long,
        env = "PILOTHOUSE_WAIT_FOR_NODES",
        value_name = "BOOLEAN",
        default_value_t = true,
        action = clap::ArgAction::Set
    )]
    pub(crate) wait_for_nodes: bool,
    /// Sequence number of the admin kubeconfig. Increase it to revoke all earlier admin kubeconfigs
    #[arg(long, env = "PILOTHOUSE_ADMIN_KUBECONFIG", default_value_t = 1, value_name = "NUMBER")]
    pub(crate) admin_kubeconfig: u64,
}

/// Flags for storing keys in files. Mutually exclusive with [`InCluster`].
#[derive(Debug, Args)]
#[command(next_help_heading = "On one machine (requires all three directories)")]
pub(crate) struct Local {
    /// Directory of the CA keys and shared keys, created at the first start. Back it up
    #[arg(
        long,
        env = "PILOTHOUSE_STATE_DIRECTORY",
        value_name = "DIR",
        requires_all = ["callers_directory", "publish_directory"]
    )]
    pub(crate) state_directory: Option<PathBuf>,
    /// Directory with the token hashes of the instances that may request certificates
    #[arg(
        long,
        env = "PILOTHOUSE_CALLERS_DIRECTORY",
        value_name = "DIR",
        conflicts_with = "release",
        requires = "state_directory"
    )]
    pub(crate) callers_directory: Option<PathBuf>,
    /// Directory in which to publish the trust bundles
    #[arg(
        long,
        env = "PILOTHOUSE_PUBLISH_DIRECTORY",
        value_name = "DIR",
        conflicts_with = "release",
        requires = "state_directory"
    )]
    pub(crate) publish_directory: Option<PathBuf>,
    /// File with the desired key and CA numbers, written by `pilothouse rotate`
    #[arg(
        long,
        env = "PILOTHOUSE_DESIRED_KEYS_FILE",
        value_name = "FILE",
        conflicts_with = "release",
        requires = "state_directory"
    )]
    pub(crate) desired_keys_file: Option<PathBuf>,
    /// Instance that must confirm each rotation stage, with the URL of its health endpoints, such
    /// as kube-apiserver-0=http://127.0.0.1:8686 (repeatable)
    #[arg(
        long = "planned-instance",
        env = "PILOTHOUSE_PLANNED_INSTANCE",
        value_delimiter = ',',
        value_name = "NAME=URL",
        conflicts_with = "release",
        requires = "state_directory"
    )]
    pub(crate) planned_instances: Vec<PlannedInstance>,
    /// Admin kubeconfig that `pilothouse up` maintains. Each stage of a CA rotation waits for its
    /// update
    #[arg(
        long,
        env = "PILOTHOUSE_KUBECONFIG",
        value_name = "FILE",
        conflicts_with = "release",
        requires = "state_directory"
    )]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// File with the version record of the API servers. Backups include it
    #[arg(
        long,
        env = "PILOTHOUSE_VERSION_RECORD",
        value_name = "FILE",
        conflicts_with = "release",
        requires = "state_directory"
    )]
    pub(crate) version_record: Option<PathBuf>,
}

/// Flags for storing keys in Secrets. Mutually exclusive with [`Local`].
#[derive(Debug, Args)]
#[command(next_help_heading = "In a management cluster")]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct InCluster {
    /// Name of the Helm release. Keys are stored in the release's Secrets, and the release's Pods
    /// may request certificates
    #[arg(
        long,
        env = "PILOTHOUSE_RELEASE",
        value_name = "NAME",
        value_parser = release_name,
        requires = "pod_uid"
    )]
    pub(crate) release: Option<String>,
    /// UID of this Pod (metadata.uid from the downward API), which distinguishes it from other
    /// replicas
    #[arg(long, env = "PILOTHOUSE_POD_UID", value_name = "UID", requires = "release")]
    pub(crate) pod_uid: Option<String>,
    /// Keep the key Secrets on uninstall. If false, they are deleted with the ConfigMap
    /// RELEASE-anchor
    #[arg(
        long,
        env = "PILOTHOUSE_KEEP_STATE",
        value_name = "BOOLEAN",
        default_value_t = true,
        action = clap::ArgAction::Set
    )]
    pub(crate) keep_state: bool,
    /// Verify the tokens of Pods with a `TokenReview` instead of the management cluster's published
    /// keys. Needs the cluster-wide permission to create tokenreviews
    #[arg(long, env = "PILOTHOUSE_TOKEN_REVIEW", requires = "release")]
    pub(crate) token_review: bool,
    /// Keep a client certificate that may read `/metrics` in the Secret RELEASE-metrics-client
    #[arg(long, env = "PILOTHOUSE_METRICS_CLIENT")]
    pub(crate) metrics_client: bool,
    /// Address of the API servers for external clients (repeatable). The admin kubeconfig uses the
    /// first address. The port defaults to 6443 [default: the Service's load balancer, or else its
    /// DNS name]
    #[arg(
        long,
        env = "PILOTHOUSE_EXTERNAL_ADDRESS",
        value_delimiter = ',',
        value_name = "HOST[:PORT]",
        requires = "release"
    )]
    pub(crate) external_address: Vec<ExternalAddress>,
    /// Take the keys of a new release from a backup. Must equal --request of `etcd-backup restore`,
    /// which passes the encrypted keys through the ConfigMap RELEASE-restore
    #[arg(
        long,
        env = "PILOTHOUSE_RESTORE_REQUEST",
        value_name = "TEXT",
        requires_all = ["release", "restore_identity_secret"]
    )]
    restore_request: Option<String>,
    /// Secret with the age identity that decrypts the backup, under the key `identity`
    #[arg(
        long,
        env = "PILOTHOUSE_RESTORE_IDENTITY_SECRET",
        value_name = "NAME",
        requires = "restore_request"
    )]
    restore_identity_secret: Option<String>,
    /// Take the cluster CA of a new release from this Secret: tls.crt and tls.key, or kubeadm's
    /// ca.crt and ca.key. front-proxy-ca.crt, front-proxy-ca.key and sa.key are optional
    #[arg(
        long,
        env = "PILOTHOUSE_IMPORT_SECRET",
        value_name = "NAME",
        requires = "release",
        conflicts_with = "restore_request"
    )]
    import_secret: Option<String>,
    /// Record with the imported keys that etcd must wait for a snapshot and never start empty
    #[arg(long, env = "PILOTHOUSE_IMPORT_WITH_SNAPSHOT", requires = "import_secret")]
    import_with_snapshot: bool,
    /// Port of the API servers' Service and of its load balancer
    #[arg(long, env = "PILOTHOUSE_SERVICE_PORT", default_value_t = base_names::ports::KUBE_APISERVER, value_name = "PORT")]
    pub(crate) service_port: u16,
    /// Service whose load balancer address, or else cluster IP, is added to the certificates of the
    /// konnectivity servers
    #[arg(long, env = "PILOTHOUSE_KONNECTIVITY_SERVICE", value_name = "NAME", requires = "release")]
    pub(crate) konnectivity_service: Option<String>,
}

impl InCluster {
    pub(crate) fn key_source(&self, service_subnets: &[IpNet]) -> Option<KeySource> {
        match self.restore_request.clone().zip(self.restore_identity_secret.clone()) {
            Some((request, identity_secret)) => Some(KeySource::Backup {
                request,
                identity_secret,
                service_subnets: service_subnets.to_vec(),
            }),
            None => self
                .import_secret
                .clone()
                .map(|secret| KeySource::Provided { secret, with_snapshot: self.import_with_snapshot }),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// State directory of `pilothouse up`
    #[arg(long, value_name = "DIR")]
    pub(crate) state_dir: PathBuf,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Output,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// A table
    #[default]
    Table,
    /// A JSON list of objects
    Json,
}

fn release_name(given: &str) -> Result<String, String> {
    if given.len() <= MAX_RELEASE_NAME_LENGTH && is_dns_label(given) {
        Ok(given.to_owned())
    } else {
        Err(format!(
            "a release name has at most {MAX_RELEASE_NAME_LENGTH} lowercase letters, digits and hyphens"
        ))
    }
}
