//! The command line of `pilothouse`. The doc comments in this file are the text of `--help`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use backup_store::{StoreConfig, StoreUrl};
use base_names::{Component, ResourceName};
use base_telemetry::{LogArguments, LogFormat, Unquoted};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use cli_download::{Download, Mirror, Release};
use cli_local::{
    ClusterName, DEFAULT_NAME, LogRequest, NodeRequest, OrNone, Requested, RequestedApi, RunOptions,
    StatePaths, UpRequest, shell_quote,
};
use cli_status::{Access, ObjectName};
use ipnet::IpNet;
use pki_certificates::RotationTarget;

/// Run a highly available Kubernetes control plane on this machine
///
/// Pilothouse runs the upstream etcd and Kubernetes binaries, issues their certificates and restarts
/// them when they fail. Start with `pilothouse up --detach`.
#[derive(Debug, Parser)]
#[command(name = "pilothouse", version = base_telemetry::VERSION, arg_required_else_help = true, max_term_width = 100)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct CommandLine {
    #[command(subcommand)]
    pub(crate) action: Action,
}

const EXIT_CODES: &str = "\
Exit codes:
  0    Success
  1    Failure
  2    Invalid usage
  3    An instance is not ready (status)
  69   A download host is unreachable (download)
  130  Interrupted (up --detach, down, download, rotate, node-credentials)";

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Start a control plane, creating it if necessary
    ///
    /// The first start downloads the official Kubernetes and etcd binaries, unless you set
    /// --components. Without --detach, the control plane runs until you press Ctrl-C.
    ///
    /// Later starts reuse your replica counts, network options, Kubernetes and etcd binaries, and
    /// cloud controller manager. You cannot change --etcd or --service-subnet later. To clear a
    /// saved
    /// --advertise-address, --pod-subnet, --certificate-name or --cloud-controller-manager, set it
    /// to `none`.
    Up(Box<UpArguments>),
    /// Print shell commands that set KUBECONFIG and PATH
    ///
    /// Run `eval "$(pilothouse env)"` to use kubectl and pilothouse in the current shell.
    Env(Selection),
    /// Show the state of every replica
    ///
    /// Exits with 3 if any instance is not ready, or the backup has failed its verification.
    ///
    /// Use --release for a control plane that was installed with Helm. This needs permission to list
    /// pods, deployments and statefulsets, and to get and create pods/portforward. The built-in role
    /// `edit` has these permissions.
    Status(StatusArguments),
    /// Print the admin kubeconfig, or issue a short-lived one
    ///
    /// The admin kubeconfig is valid for up to a year, so give people one with --ttl instead. To
    /// revoke both kinds, run `pilothouse rotate admin-kubeconfig`, or increase the Helm value
    /// certificateAuthority.rotation.adminKubeconfig.
    ///
    /// With --release, you need permission to get the Secret RELEASE-kubeconfig. With --ttl, you
    /// also need to list pods, and to get and create pods/portforward. --emergency needs all of these,
    /// and permission to get the ConfigMap RELEASE-trust and to create serviceaccounts/token.
    Kubeconfig(KubeconfigArguments),
    /// Collect the status, Events and logs into an archive for a bug report
    ///
    /// No Secret, key or etcd data is read. Credentials in logs and Pod specs are redacted. The
    /// archive still contains names and addresses, so review it before you share it.
    Diagnose(DiagnoseArguments),
    /// Print the logs of a component or instance
    Logs(LogsArguments),
    /// Print a `kubeadm join` command with a new, short-lived token
    ///
    /// Run the command as root on each machine that should become a node. The token works for any
    /// number of nodes until it expires. A local control plane needs `up --advertise-address`.
    ///
    /// With --release, you need permission to get the Secret RELEASE-kubeconfig, to list pods, and
    /// to get and create pods/portforward.
    JoinCommand(JoinArguments),
    /// Create the credentials that a node needs to join the cluster without kubeadm
    ///
    /// The control plane must be running. The output directory gets kubelet.kubeconfig,
    /// kube-proxy.kubeconfig, their certificates and keys, kubelet-serving.crt, kubelet-serving.key
    /// and cluster.crt (the kubelet's clientCAFile). Copy the whole directory to the node.
    ///
    /// The certificates are valid for one year. Run the command again to renew them.
    NodeCredentials(NodeCredentialsArguments),
    /// Rotate the service account key, the encryption key or the CAs, or revoke admin kubeconfigs
    /// while the control plane runs
    ///
    /// The command starts the rotation and returns. Follow its progress with `pilothouse status`.
    /// Components restart one replica at a time. An interrupted rotation resumes at the next start.
    ///
    /// A CA rotation affects external clients. Give them the new kubeconfig or CA bundle within the
    /// overlap period (see `up --certificate-authority-overlap`). Then give them new certificates
    /// within a second period of the same length.
    Rotate(RotateArguments),
    /// List, verify, create or test backups
    ///
    /// Without --from, the commands ask the running etcd-backup. With --release, you need permission
    /// to list pods, and to get and create pods/exec.
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Print the chart values that keep the settings of a kubeadm cluster
    ///
    /// Comments in the output name each setting that the values do not keep, and the flags for
    /// `pilothouse up`. Review the output before you use it.
    ImportValues {
        /// Output of `kubectl -n kube-system get configmap kubeadm-config kubelet-config kube-proxy
        /// --ignore-not-found -o yaml`
        file: PathBuf,
    },
    /// Stop the API of a Helm release for a move, and print the values that restore its last write
    ///
    /// The API servers and the backup stay stopped until you run `unfence`, even after a Helm upgrade.
    /// If the command is interrupted, run it again. You need the `edit` role in the namespace.
    #[command(mut_arg("release", |release| release.required(true)))]
    Fence(HostedArguments),
    /// Abort a move, and start a fenced release again
    ///
    /// Remove the target of the move first. Two control planes must not manage the same nodes.
    #[command(mut_arg("release", |release| release.required(true)))]
    Unfence(HostedArguments),
    /// Stop a control plane and keep its data
    Down(DownArguments),
    /// Download the Kubernetes and etcd binaries and print their directory
    ///
    /// Each file is verified against its published SHA-256 checksum. Files are cached in
    /// `$PILOTHOUSE_CACHE/downloads`, by default `~/.cache/pilothouse/downloads`. Downloads use the
    /// proxy in `HTTPS_PROXY`, if it is set.
    Download(DownloadArguments),
    /// Print a shell completion script
    ///
    /// For bash, run `source <(pilothouse completion bash)`.
    Completion {
        /// Shell to print the script for
        shell: clap_complete::Shell,
    },
}

const NAME_VARIABLE: &str = "PILOTHOUSE_NAME";

// Selects a local control plane.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Local control plane")]
pub(crate) struct Selection {
    /// Name of the control plane
    #[arg(long, env = NAME_VARIABLE, default_value = DEFAULT_NAME, value_name = "NAME")]
    pub(crate) name: ClusterName,
    /// Directory for the control plane's data [default: ~/.local/state/pilothouse/NAME]
    #[arg(long, env = "PILOTHOUSE_STATE_DIR", value_name = "DIR")]
    state_dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct UpArguments {
    /// Run in the background, and return when the control plane is ready
    #[arg(long)]
    pub(crate) detach: bool,
    /// Longest time that --detach waits for readiness
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = positive_duration)]
    pub(crate) timeout: Duration,
    /// Marks the background process that --detach starts
    #[arg(long, hide = true)]
    pub(crate) background: bool,
    /// Stop the API servers and controllers after this time without clients, for example 30m. The
    /// next connection starts them again. The value is saved; `none` clears it
    #[arg(long, value_name = "DURATION", value_parser = seconds_or_none)]
    hibernate_after: Option<OrNone<Duration>>,
    #[command(flatten)]
    pub(crate) selection: Selection,
    #[command(flatten)]
    sizes: Sizes,
    #[command(flatten)]
    addresses: Addresses,
    #[command(flatten)]
    api: ApiArguments,
    #[command(flatten)]
    backup: Backups,
    #[command(flatten)]
    restore: cli_local::RestoreArguments,
    #[command(flatten)]
    binaries: Binaries,
    #[command(flatten)]
    extra: ExtraArguments,
    #[command(flatten)]
    certificates: Certificates,
    #[command(flatten)]
    pub(crate) logs: LogArguments,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Replicas")]
struct Sizes {
    /// Number of etcd members: 1, 3 or 5 [default: 3]
    #[arg(long, value_name = "COUNT")]
    etcd: Option<u32>,
    /// Number of API servers, from 1 to 8 [default: 2]
    #[arg(long, value_name = "COUNT")]
    api_servers: Option<u32>,
    /// Number of controller managers, from 1 to 4 [default: 2]
    #[arg(long, value_name = "COUNT")]
    controller_managers: Option<u32>,
    /// Number of schedulers, from 1 to 4 [default: 2]
    #[arg(long, value_name = "COUNT")]
    schedulers: Option<u32>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Network")]
struct Addresses {
    /// Port of the Kubernetes API [default: 6443]
    #[arg(long, env = "PILOTHOUSE_PORT", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Serve the API on this address as well as on 127.0.0.1, so that nodes and Pods can reach it
    #[arg(long, value_name = "IP")]
    advertise_address: Option<OrNone<IpAddr>>,
    /// Address range for Services, one per IP family [default: 10.96.0.0/16]
    #[arg(long = "service-subnet", value_name = "CIDR", value_delimiter = ',')]
    service_subnets: Vec<IpNet>,
    /// Address range for Pods, one per IP family. Without it, nodes are not assigned Pod CIDRs
    #[arg(long = "pod-subnet", value_name = "CIDR", value_delimiter = ',')]
    pod_subnets: Vec<OrNone<IpNet>>,
    /// Extra DNS name or IP address for the API server certificate (repeatable)
    #[arg(long = "certificate-name", value_name = "NAME", value_delimiter = ',')]
    certificate_names: Vec<OrNone<String>>,
    /// YAML file with settings for nodes and add-ons, in the format of the chart's values `nodes` and
    /// `addons`. Also accepts inline YAML in braces. The content is saved; `none` clears it
    #[arg(long, value_name = "FILE", value_parser = node_settings)]
    node_settings: Option<OrNone<String>>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Backup (saved)")]
struct Backups {
    /// Back up continuously to this store: a directory, or an s3, gs or az URL. `none` turns the
    /// backup off
    #[arg(id = "backup-to", long, value_name = "URL", value_parser = Unquoted(backup_url))]
    url: Option<OrNone<StoreUrl>>,
    /// age public key to encrypt the backup to. A restore needs its private key, from `age-keygen`
    /// (repeatable)
    #[arg(id = "backup-recipient", long, value_name = "KEY", value_parser = Unquoted(str::parse::<pki_age::Recipient>))]
    recipients: Vec<pki_age::Recipient>,
    /// Directory with one file per credential of the store, named like the provider's environment
    /// variable [default: read the environment variables]
    #[arg(id = "backup-credentials", long, value_name = "DIR", value_parser = absolute_or_none)]
    credentials: Option<OrNone<PathBuf>>,
    /// PEM file with CA certificates of the store, in addition to the public CAs
    #[arg(id = "backup-ca-file", long, value_name = "FILE", value_parser = absolute_or_none)]
    ca_file: Option<OrNone<PathBuf>>,
    /// How far back you can restore [default: 7d]
    #[arg(id = "backup-retention", long, value_name = "DURATION", value_parser = positive_duration)]
    retention: Option<Duration>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Authentication and encryption (saved; `none` clears a file or list)")]
struct ApiArguments {
    /// JSON file with the `jwt` list of an `AuthenticationConfiguration`, for OIDC. Changes to the
    /// file apply without a restart
    #[arg(long, value_name = "FILE")]
    jwt_authenticators: Option<OrNone<PathBuf>>,
    /// Issuer of service account tokens (repeatable). New tokens use the first, and all are accepted
    /// [default: the URL of the kubernetes Service]
    #[arg(long = "service-account-issuer", value_name = "URL", value_delimiter = ',')]
    service_account_issuers: Vec<OrNone<String>>,
    /// Let anyone read /.well-known/openid-configuration and /openid/v1/jwks
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    anonymous_issuer_discovery: Option<bool>,
    /// Resource to encrypt in addition to Secrets, such as configmaps (repeatable)
    #[arg(long = "encrypted-resource", value_name = "RESOURCE", value_delimiter = ',')]
    encrypted_resources: Vec<OrNone<ResourceName>>,
    /// Unix socket of a KMS v2 plugin that encrypts Secrets and each --encrypted-resource
    #[arg(long, value_name = "FILE")]
    kms_socket: Option<OrNone<PathBuf>>,
    /// Name of the KMS provider. It is stored with each object [default: kms]
    #[arg(long, value_name = "NAME")]
    kms_name: Option<String>,
    /// Use the KMS plugin only to decrypt. To stop using KMS, set this and rotate the encryption key
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    kms_decrypt_only: Option<bool>,
}

impl ApiArguments {
    fn requested(self) -> RequestedApi {
        RequestedApi {
            jwt_authenticators: self.jwt_authenticators,
            service_account_issuers: self.service_account_issuers,
            anonymous_issuer_discovery: self.anonymous_issuer_discovery,
            encrypted_resources: self.encrypted_resources,
            kms_socket: self.kms_socket,
            kms_name: self.kms_name,
            kms_decrypt_only: self.kms_decrypt_only,
        }
    }
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Binaries")]
struct Binaries {
    #[command(flatten)]
    download: DownloadArguments,
    /// Use etcd, kube-apiserver, kube-controller-manager and kube-scheduler from this directory
    /// instead of downloading them
    #[arg(long, env = "PILOTHOUSE_COMPONENTS", value_name = "DIR", conflicts_with = "kubernetes")]
    components: Option<PathBuf>,
    /// Allow a Kubernetes version that is newer than the tested ones
    #[arg(long)]
    allow_untested_kubernetes: bool,
    /// Directory of the Pilothouse supervisor binaries [default: the directory of pilothouse]
    #[arg(long, env = "PILOTHOUSE_SUPERVISORS", value_name = "DIR")]
    supervisors: Option<PathBuf>,
    /// Run two replicas of this cloud controller manager binary
    #[arg(long, value_name = "PATH")]
    cloud_controller_manager: Option<OrNone<PathBuf>>,
}

#[derive(Debug, Args)]
pub(crate) struct DownloadArguments {
    /// Kubernetes version to download, such as 1.36 or 1.36.3 [default: the newest supported version]
    ///
    /// A minor version selects the patch version that Pilothouse is tested with. An existing control
    /// plane keeps its version unless you pass this flag to `up`.
    #[arg(long, value_name = "VERSION")]
    kubernetes: Option<Release>,
    /// Download from this mirror instead of dl.k8s.io and github.com
    ///
    /// The mirror must serve each file under its original host name and path, for example
    /// URL/dl.k8s.io/release/... and URL/github.com/etcd-io/etcd/releases/download/... The checksums
    /// also come from the mirror.
    #[arg(long, env = "PILOTHOUSE_MIRROR", value_name = "URL")]
    mirror: Option<Mirror>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Extra arguments (repeatable, not saved)")]
struct ExtraArguments {
    /// Extra argument for etcd, such as --etcd-argument=--heartbeat-interval=50
    #[arg(id = "etcd-argument", long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    etcd: Vec<String>,
    /// Extra argument for kube-apiserver
    #[arg(id = "kube-apiserver-argument", long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    kube_apiserver: Vec<String>,
    /// Extra argument for kube-controller-manager
    #[arg(
        id = "kube-controller-manager-argument",
        long,
        value_name = "ARGUMENT",
        allow_hyphen_values = true
    )]
    kube_controller_manager: Vec<String>,
    /// Extra argument for kube-scheduler
    #[arg(id = "kube-scheduler-argument", long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    kube_scheduler: Vec<String>,
    /// Extra argument for the cloud controller manager
    #[arg(
        id = "cloud-controller-manager-argument",
        long,
        value_name = "ARGUMENT",
        allow_hyphen_values = true
    )]
    cloud_controller_manager: Vec<String>,
    /// Extra flag for the supervisor of a component, such as etcd=--quota-backend-bytes=8589934592.
    /// It replaces a flag of the same name. See `run --help` of each supervisor
    #[arg(id = "supervisor-argument", long, value_name = "COMPONENT=FLAG", value_parser = supervisor_argument)]
    supervisors: Vec<(Component, String)>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Certificates and keys (not saved)")]
struct Certificates {
    /// Lifetime of one kind of certificate, such as etcd-server=20m (repeatable)
    #[arg(long = "lifetime", value_name = "PROFILE=DURATION")]
    lifetimes: Vec<String>,
    /// Algorithm of new service account keys: ES256 or RS256. An existing key is replaced only by
    /// `pilothouse rotate` [default: the algorithm of the current key, or ES256]
    #[arg(long, value_name = "ALGORITHM")]
    service_account_algorithm: Option<pki_certificates::TokenAlgorithm>,
    /// How long the old service account key stays trusted after a rotation. Set it to at least the
    /// longest token lifetime [default: 25h]
    #[arg(long, value_name = "DURATION")]
    service_account_key_overlap: Option<String>,
    /// A CA rotation waits this long twice: for external clients to trust the new CAs, and then to
    /// replace their certificates [default: 7d]
    #[arg(long, value_name = "DURATION")]
    certificate_authority_overlap: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct StatusArguments {
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Output,
    /// Refresh every second, or every two seconds with --release
    #[arg(short, long)]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) selection: Selection,
    #[command(flatten)]
    hosted: HostedArguments,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Control plane installed with Helm")]
pub(crate) struct HostedArguments {
    /// Name of the Helm release, or its `nameOverride` if that is set
    #[arg(long, value_name = "NAME")]
    release: Option<ObjectName>,
    /// Namespace of the release [default: the context's namespace]
    #[arg(short, long, value_name = "NAMESPACE", requires = "release")]
    namespace: Option<ObjectName>,
    /// Kubeconfig of the management cluster [default: $KUBECONFIG or ~/.kube/config]
    #[arg(long, value_name = "FILE", requires = "release")]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use [default: the current context]
    #[arg(long, value_name = "CONTEXT", requires = "release")]
    context: Option<String>,
    /// Timeout for each request to the management cluster or a Pod
    #[arg(long, value_name = "DURATION", default_value = "5s", requires = "release", value_parser = positive_duration)]
    timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Output {
    /// One line per instance
    #[default]
    Table,
    /// One object per instance, with all details
    Json,
}

#[derive(Debug, Args)]
pub(crate) struct KubeconfigArguments {
    /// Print the path of the file instead of its content
    #[arg(long, conflicts_with_all = ["ttl", "release"])]
    pub(crate) path: bool,
    /// Issue a new kubeconfig that expires after this time, such as 8h. The minimum is 10m
    #[arg(long, value_name = "DURATION", value_parser = kubeconfig_ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Issue a kubeconfig that nothing in the hosted cluster can block. It cannot be revoked, and
    /// expires after 1h by default
    #[arg(long, conflicts_with_all = ["ttl", "path"])]
    pub(crate) emergency: bool,
    #[command(flatten)]
    pub(crate) selection: Selection,
    #[command(flatten)]
    pub(crate) hosted: HostedArguments,
}

#[derive(Debug, Args)]
pub(crate) struct DiagnoseArguments {
    /// File to write [default: pilothouse-NAME-TIME.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) selection: Selection,
    #[command(flatten)]
    pub(crate) hosted: HostedArguments,
}

#[derive(Debug, Args)]
pub(crate) struct JoinArguments {
    /// Time until the token expires
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = positive_duration)]
    pub(crate) ttl: Duration,
    #[command(flatten)]
    pub(crate) selection: Selection,
    #[command(flatten)]
    pub(crate) hosted: HostedArguments,
}

#[derive(Debug, Args)]
pub(crate) struct LogsArguments {
    /// A component (etcd), an instance (etcd-0), or `pilothouse` for the log of `up` itself
    #[arg(value_name = "COMPONENT|INSTANCE")]
    target: String,
    /// Keep printing new lines
    #[arg(short, long)]
    follow: bool,
    /// Print only the last COUNT lines of each log [default: all lines]
    #[arg(long, value_name = "COUNT")]
    tail: Option<usize>,
    #[command(flatten)]
    pub(crate) selection: Selection,
}

#[derive(Debug, Args)]
pub(crate) struct NodeCredentialsArguments {
    /// Name of the node, as a lowercase DNS name
    #[arg(value_name = "NODE")]
    node: String,
    /// IP address of the node, for its serving certificate (repeatable)
    #[arg(long = "address", value_name = "IP", value_delimiter = ',', required = true)]
    addresses: Vec<IpAddr>,
    /// Output directory. Existing credentials in it are replaced
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// URL at which the node reaches the API server [default: the advertised address, or 127.0.0.1]
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    #[command(flatten)]
    pub(crate) selection: Selection,
}

#[derive(Debug, Args)]
pub(crate) struct RotateArguments {
    /// Keys to rotate
    #[arg(value_enum)]
    pub(crate) target: Target,
    #[command(flatten)]
    pub(crate) selection: Selection,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Target {
    /// The key that signs service account tokens. The old key stays trusted for the time set by
    /// `up --service-account-key-overlap`
    ServiceAccountKey,
    /// The key that encrypts Secrets in etcd. All Secrets are re-encrypted before the old key is
    /// removed
    EncryptionKey,
    /// The cluster, etcd, etcd peer, front proxy and internal CAs
    CertificateAuthorities,
    /// The admin kubeconfig. All earlier ones lose their permissions before the command returns
    AdminKubeconfig,
}

impl Target {
    /// The keys that rotate in stages. The admin kubeconfig is replaced in one step instead.
    pub(crate) const fn staged(self) -> Option<RotationTarget> {
        match self {
            Self::ServiceAccountKey => Some(RotationTarget::ServiceAccount),
            Self::EncryptionKey => Some(RotationTarget::Encryption),
            Self::CertificateAuthorities => Some(RotationTarget::CertificateAuthorities),
            Self::AdminKubeconfig => None,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Show the restorable periods and their gaps
    List {
        /// Print JSON
        #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
        output: Option<String>,
        #[command(flatten)]
        store: DirectStore,
        #[command(flatten)]
        service: BackupService,
    },
    /// Read every object back, and exit with 1 if one is damaged or missing
    ///
    /// The running etcd-backup checks its current timeline, and excludes damaged objects from
    /// restores. With --from, nothing is changed, and the check includes that your identity opens
    /// the key bundles.
    #[command(mut_arg("from", |from| from.requires("identity")))]
    Verify {
        /// File with the age identity that decrypts the backup
        #[arg(long, value_name = "FILE", requires = "from", value_parser = Unquoted(pki_age::identity_path))]
        identity: Option<PathBuf>,
        /// Cluster name or timeline ID. Required if the store holds several clusters
        #[arg(long, value_name = "NAME", requires = "from")]
        cluster: Option<String>,
        #[command(flatten)]
        store: DirectStore,
        #[command(flatten)]
        service: BackupService,
    },
    /// Take a base (full snapshot) now, and wait until it is stored and verified
    Create(BackupService),
    /// Restore a backup into a temporary etcd, decrypt every Secret and report the content
    ///
    /// Exits with 1 if the restore fails or an object cannot be decrypted. The store is only read, and
    /// no API server or controller starts. The data and keys are in $TMPDIR until the command exits.
    #[command(mut_arg("from", |from| from.required(true).conflicts_with(clap::builder::Resettable::Reset)))]
    Drill(Box<DrillArguments>),
}

#[derive(Debug, Args)]
pub(crate) struct DrillArguments {
    /// File with the age identity that decrypts the backup
    #[arg(long, value_name = "FILE", value_parser = Unquoted(pki_age::identity_path))]
    identity: PathBuf,
    /// Cluster name or timeline ID. Required if the store holds several clusters
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Restore the state at this time, such as 2026-12-24T18:30:00Z [default: the latest state]
    #[arg(long, value_name = "TIME", value_parser = backup_restore::parse_time)]
    time: Option<time::OffsetDateTime>,
    /// Restore the state at this etcd revision
    #[arg(long, value_name = "NUMBER", conflicts_with = "time")]
    revision: Option<i64>,
    /// Name of the cluster's KMS provider. Its objects are counted, but not decrypted
    #[arg(long, value_name = "NAME")]
    kms_name: Option<String>,
    /// Longest time for the whole drill
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = positive_duration)]
    timeout: Duration,
    /// Use etcd and etcdutl from this directory instead of downloading them
    #[arg(long, env = "PILOTHOUSE_COMPONENTS", value_name = "DIR", conflicts_with = "kubernetes")]
    components: Option<PathBuf>,
    /// Directory of the Pilothouse supervisor binaries [default: the directory of pilothouse]
    #[arg(long, env = "PILOTHOUSE_SUPERVISORS", value_name = "DIR")]
    supervisors: Option<PathBuf>,
    #[command(flatten)]
    download: DownloadArguments,
    #[command(flatten)]
    store: DirectStore,
}

impl DrillArguments {
    pub(crate) fn drill(self) -> Result<cli_local::Drill> {
        let (components, download) = match self.components {
            Some(directory) => (std::path::absolute(directory)?, None),
            None => self.download.download().map(|download| (download.directory(), Some(download)))?,
        };
        let supervisors = self.supervisors.or_else(own_directory);
        Ok(cli_local::Drill {
            source: backup_restore::Source {
                store: self.store.config().context("set --from")?,
                identity_file: self.identity,
                cluster: self.cluster,
                target: backup_restore::target(self.time, self.revision),
                ignored_timeline: None,
            },
            kms_name: self.kms_name,
            components,
            download,
            supervisors: supervisors.context("cannot locate the pilothouse binary; set --supervisors")?,
            timeout: self.timeout,
        })
    }
}

fn own_directory() -> Option<PathBuf> {
    Some(std::env::current_exe().ok()?.parent()?.to_owned())
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Store")]
pub(crate) struct DirectStore {
    /// Read this store directly: a directory, or an s3, gs or az URL
    #[arg(long, value_name = "URL", conflicts_with = "release", value_parser = Unquoted(str::parse::<StoreUrl>))]
    from: Option<StoreUrl>,
    /// Directory with one file per credential, named like the provider's environment variable
    /// [default: read the environment variables]
    #[arg(long, value_name = "DIR", requires = "from")]
    credentials: Option<PathBuf>,
    /// PEM file with CA certificates of the store, in addition to the public CAs
    #[arg(long, value_name = "FILE", requires = "from")]
    ca_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct BackupService {
    #[command(flatten)]
    pub(crate) selection: Selection,
    #[command(flatten)]
    pub(crate) hosted: HostedArguments,
}

impl DirectStore {
    pub(crate) fn config(self) -> Option<StoreConfig> {
        Some(StoreConfig { url: self.from?, credentials: self.credentials, ca_file: self.ca_file })
    }
}

impl Backups {
    fn requested(self) -> cli_local::RequestedBackup {
        let Self { url, recipients, credentials, ca_file, retention } = self;
        cli_local::RequestedBackup { url, recipients, credentials, ca_file, retention }
    }
}

/// A saved path must be absolute, because a later `up` can run in another working directory.
fn absolute_or_none(text: &str) -> Result<OrNone<PathBuf>> {
    Ok(OrNone(text.parse::<OrNone<PathBuf>>()?.0.map(std::path::absolute).transpose()?))
}

fn backup_url(text: &str) -> Result<OrNone<StoreUrl>> {
    let given: OrNone<StoreUrl> = text.parse()?;
    match given.0.as_ref().and_then(StoreUrl::directory) {
        Some(directory) => Ok(std::path::absolute(directory)?.to_string_lossy().parse()?),
        None => Ok(given),
    }
}

#[derive(Debug, Args)]
pub(crate) struct DownArguments {
    /// Also delete the state directory, with all cluster data, certificates and keys
    #[arg(long)]
    pub(crate) purge: bool,
    #[command(flatten)]
    pub(crate) selection: Selection,
}

fn supervisor_argument(text: &str) -> Result<(Component, String)> {
    let parts = text.split_once('=').filter(|(_, flag)| flag.starts_with("--"));
    let (name, flag) = parts.context("write it as COMPONENT=--flag=value")?;
    let component = Component::ALL.into_iter().find(|component| component.name() == name);
    let known = || format!("use one of these components: {}", Component::ALL.map(Component::name).join(", "));
    Ok((component.with_context(known)?, flag.to_owned()))
}

/// Reads `up --node-settings` and returns it as JSON. cluster-bootstrap would exit at every start
/// with invalid settings, so they are validated here.
fn node_settings(given: &str) -> Result<OrNone<String>> {
    let text = match given {
        "none" => return Ok(OrNone(None)),
        inline if inline.starts_with('{') => inline.to_owned(),
        path => {
            std::fs::read_to_string(path).map_err(|error| anyhow::anyhow!("cannot read the file: {error}"))?
        }
    };
    let json = serde_saphyr::from_str::<serde_json::Value>(&text)?.to_string();
    json.parse::<kubernetes_bootstrap::NodeSettings>()?;
    Ok(OrNone(Some(json)))
}

fn positive_duration(text: &str) -> Result<Duration> {
    let duration = humantime::parse_duration(text)?;
    anyhow::ensure!(!duration.is_zero(), "the duration must be greater than zero");
    Ok(duration)
}

fn seconds_or_none(text: &str) -> Result<OrNone<Duration>> {
    let seconds = |text: &str| {
        let duration = positive_duration(text).ok().filter(|it| it.subsec_nanos() == 0);
        duration
            .ok_or_else(|| anyhow::anyhow!("use whole seconds with a unit, such as 90s or 30m, or `none`"))
    };
    Ok(OrNone(text.parse::<OrNone<String>>()?.0.as_deref().map(seconds).transpose()?))
}

fn kubeconfig_ttl(text: &str) -> Result<Duration> {
    let duration = humantime::parse_duration(text)?;
    anyhow::ensure!(duration >= cli_access::MIN_TTL, "Kubernetes signs certificates for at least 10m");
    Ok(duration)
}

impl CommandLine {
    /// Parses the arguments of this process. Exits on a usage error.
    pub(crate) fn read() -> Self {
        let mut command = Self::command();
        let matches = command.get_matches_mut();
        if let Some(flag) = conflicting_local_flag(&matches) {
            let message = format!(
                "--release selects a control plane in a management cluster and {flag} a local one; use only one of them"
            );
            let subcommand = command.find_subcommand_mut(matches.subcommand_name().unwrap_or_default());
            subcommand.unwrap_or(&mut Self::command()).error(ErrorKind::ArgumentConflict, message).exit();
        }
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }
}

/// Returns the flag that selects a local control plane although `--release` is given. Environment
/// variables do not conflict, because they are also set for other commands.
fn conflicting_local_flag(matches: &ArgMatches) -> Option<&'static str> {
    let (_, given) = matches.subcommand()?;
    let given = given.subcommand().map_or(given, |(_, nested)| nested);
    // Not every subcommand has these flags, and `value_source` requires a known ID.
    let typed = |id: &str| {
        given.try_contains_id(id).is_ok() && given.value_source(id) == Some(ValueSource::CommandLine)
    };
    let flags = [("name", "--name"), ("state_dir", "--state-dir")];
    flags.into_iter().find(|(id, _)| typed("release") && typed(id)).map(|(_, flag)| flag)
}

impl StatusArguments {
    /// Returns the hosted control plane that `--release` selects.
    pub(crate) fn access(&self) -> Option<Access> {
        self.hosted.access()
    }
}

impl HostedArguments {
    /// Returns the hosted control plane that `--release` selects.
    pub(crate) fn access(&self) -> Option<Access> {
        Some(Access {
            release: self.release.clone()?,
            namespace: self.namespace.clone(),
            kubeconfig: self.kubeconfig.clone(),
            context: self.context.clone(),
            timeout: self.timeout,
        })
    }
}

impl Selection {
    /// Returns the selected state directory, with the flags that select it in suggested commands.
    pub(crate) fn paths(&self) -> Result<StatePaths> {
        // If the variable is set, a command without `--name` could select another control plane.
        let is_implied = self.name.as_str() == DEFAULT_NAME && std::env::var_os(NAME_VARIABLE).is_none();
        let name = if is_implied { String::new() } else { format!(" --name {}", self.name) };
        if let Some(directory) = &self.state_dir {
            let absolute = std::path::absolute(directory)
                .with_context(|| format!("--state-dir {}: invalid path", directory.display()))?;
            let flags = format!("{name} --state-dir {}", shell_quote(&absolute));
            return Ok(StatePaths::new(absolute).with_flags(flags));
        }
        let set = |variable| std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from);
        let state_home = set("XDG_STATE_HOME")
            .or_else(|| set("HOME").map(|home| home.join(".local/state")))
            .context("neither XDG_STATE_HOME nor HOME is set; use --state-dir")?;
        Ok(StatePaths::of_name(&state_home, &self.name).with_flags(name))
    }
}

impl UpArguments {
    pub(crate) fn request(self) -> Result<UpRequest> {
        let supervisors = self.binaries.supervisors.or_else(own_directory);
        let paths = self.selection.paths()?;
        let mut supervisor_arguments = self.extra.supervisors.clone();
        if let Some(algorithm) = self.certificates.service_account_algorithm {
            supervisor_arguments
                .push((Component::CertificateAuthority, format!("--service-account-algorithm={algorithm}")));
        }
        let mut request = UpRequest {
            seed: None,
            name: self.selection.name,
            requested: Requested {
                etcd_members: self.sizes.etcd,
                api_servers: self.sizes.api_servers,
                controller_managers: self.sizes.controller_managers,
                schedulers: self.sizes.schedulers,
                port: self.addresses.port,
                advertise_address: self.addresses.advertise_address,
                service_subnets: self.addresses.service_subnets,
                pod_subnets: self.addresses.pod_subnets,
                certificate_names: self.addresses.certificate_names,
                node_settings: self.addresses.node_settings,
                components: self.binaries.components,
                cloud_controller_manager: self.binaries.cloud_controller_manager,
                api: self.api.requested(),
                backup: self.backup.requested(),
                hibernate_after: self.hibernate_after,
                purge_command: paths.command("down --purge"),
            },
            options: RunOptions {
                log_format: match self.logs.log_format {
                    LogFormat::Text => "text".to_owned(),
                    LogFormat::Json => "json".to_owned(),
                },
                log_level: self.logs.log_level,
                lifetimes: self.certificates.lifetimes,
                service_account_key_overlap: self
                    .certificates
                    .service_account_key_overlap
                    .unwrap_or_default(),
                certificate_authority_overlap: self
                    .certificates
                    .certificate_authority_overlap
                    .unwrap_or_default(),
                arguments: self.extra.by_component(),
                supervisor_arguments,
                allow_untested_kubernetes: self.binaries.allow_untested_kubernetes,
            },
            supervisors: supervisors.context("cannot locate the pilothouse binary; set --supervisors")?,
            kubernetes: self.binaries.download.kubernetes,
            mirror: self.binaries.download.mirror,
            paths,
        };
        request.seed = self.restore.seed(&mut request.requested);
        Ok(request)
    }
}

impl DownloadArguments {
    pub(crate) fn download(self) -> Result<Download> {
        let release = self.kubernetes.unwrap_or_default();
        Ok(Download {
            release,
            mirror: self.mirror,
            cache: cli_download::cache_directory()?,
            report: base_telemetry::print_stderr,
        })
    }
}

impl ExtraArguments {
    fn by_component(self) -> Vec<(Component, String)> {
        [
            (Component::Etcd, self.etcd),
            (Component::KubeApiserver, self.kube_apiserver),
            (Component::KubeControllerManager, self.kube_controller_manager),
            (Component::KubeScheduler, self.kube_scheduler),
            (Component::CloudControllerManager, self.cloud_controller_manager),
        ]
        .into_iter()
        .flat_map(|(component, arguments)| arguments.into_iter().map(move |argument| (component, argument)))
        .collect()
    }
}

impl NodeCredentialsArguments {
    pub(crate) fn request(&self) -> NodeRequest {
        NodeRequest {
            node: self.node.clone(),
            addresses: self.addresses.clone(),
            server: self.server.clone(),
            output: self.output.clone(),
        }
    }
}

impl LogsArguments {
    pub(crate) fn request(&self) -> LogRequest {
        LogRequest { target: self.target.clone(), follow: self.follow, tail: self.tail }
    }
}
