//! The flags that all supervisors and services share. Each flag has an environment variable.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use base_names::is_dns_label;
use base_telemetry::LogArguments;
use clap::{ArgGroup, Args};
use humantime::parse_duration;
use net_management_api::ManagementArguments;
use supervisor_lifecycle::Configuration;

use crate::context::ChildBinary;
use crate::{ReplicaService, RuntimeError};

/// Flags of every supervisor and service.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Instance")]
pub struct CommonArguments {
    /// Name of this instance. In a cluster, use the Pod's name [default: the hostname]
    #[arg(long, env = "PILOTHOUSE_INSTANCE_NAME", value_name = "NAME")]
    pub instance_name: Option<String>,
    /// Address that serves /livez, /readyz, /startupz, /statusz and /metrics
    #[arg(long, env = "PILOTHOUSE_HEALTH_ADDRESS", default_value = "0.0.0.0:8686", value_name = "IP:PORT")]
    pub health_address: SocketAddr,
    /// Directory for certificates, keys and generated configuration. In a Pod, use a memory-backed
    /// volume
    #[arg(long, env = "PILOTHOUSE_RUNTIME_DIRECTORY", default_value = "/run/pilothouse", value_name = "DIR")]
    pub runtime_directory: PathBuf,
    /// IP address of this Pod, used to exclude it from --replica-service (repeatable)
    #[arg(long, env = "PILOTHOUSE_POD_ADDRESS", value_name = "IP", value_delimiter = ',')]
    pub pod_address: Vec<IpAddr>,
    #[command(flatten)]
    /// Certificate flags.
    pub authority: AuthorityArguments,
    #[command(flatten)]
    /// Management cluster flags. The cluster is contacted only if another flag names one of its
    /// objects.
    pub management: ManagementArguments,
    #[command(flatten)]
    /// Logging flags.
    pub logs: LogArguments,
}

/// Flags for obtaining certificates.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Certificates", group(ArgGroup::new("trust").required(true).args(["trust_directory", "trust_config_map"])))]
pub struct AuthorityArguments {
    /// URL of the certificate authority
    #[arg(long, env = "PILOTHOUSE_AUTHORITY_URL", value_name = "URL")]
    pub authority_url: String,
    /// File with the bearer token that authenticates this instance to the certificate authority
    #[arg(long, env = "PILOTHOUSE_CALLER_TOKEN_FILE", value_name = "FILE")]
    pub caller_token_file: PathBuf,
    /// Directory in which the certificate authority publishes its trust bundles
    #[arg(long, env = "PILOTHOUSE_TRUST_DIRECTORY", value_name = "DIR")]
    pub trust_directory: Option<PathBuf>,
    /// ConfigMap in the management cluster in which the certificate authority publishes its trust
    /// bundles
    #[arg(long, env = "PILOTHOUSE_TRUST_CONFIG_MAP", value_name = "NAME")]
    pub trust_config_map: Option<String>,
    /// Directory for the lock file that lets only one replica at a time restart for new CAs or keys
    #[arg(
        long,
        env = "PILOTHOUSE_RESTART_LOCK_DIRECTORY",
        value_name = "DIR",
        conflicts_with = "restart_lease"
    )]
    pub restart_lock_directory: Option<PathBuf>,
    /// Lease in the management cluster that lets only one replica at a time restart for new CAs or
    /// keys. Created if missing
    #[arg(long, env = "PILOTHOUSE_RESTART_LEASE", value_name = "NAME")]
    pub restart_lease: Option<String>,
}

/// Flags that select the child process and tune its supervision.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Supervision")]
pub struct SupervisionArguments {
    /// Time the child has to exit after SIGTERM before it is killed, for example 30s [default:
    /// depends on the component]
    #[arg(long, env = "PILOTHOUSE_SHUTDOWN_TIMEOUT", value_name = "DURATION", value_parser = parse_duration)]
    pub shutdown_timeout: Option<Duration>,
    /// Longest time to delay shutdown, for example while it would break etcd's quorum [default:
    /// depends on the component]
    #[arg(long, env = "PILOTHOUSE_MAX_SHUTDOWN_DELAY", value_name = "DURATION", value_parser = parse_duration)]
    pub max_shutdown_delay: Option<Duration>,
    /// Time the liveness probe may keep failing before the child is killed and restarted [default:
    /// depends on the component]
    #[arg(long, env = "PILOTHOUSE_LIVENESS_TIMEOUT", value_name = "DURATION", value_parser = parse_duration)]
    pub liveness_timeout: Option<Duration>,
    /// Time a new child has to pass its first liveness probe [default: depends on the component]
    #[arg(long, env = "PILOTHOUSE_STARTUP_TIMEOUT", value_name = "DURATION", value_parser = parse_duration)]
    pub startup_timeout: Option<Duration>,
    /// Number of crashes within --crash-window after which the supervisor exits with the child's
    /// exit code [default: depends on the component]
    #[arg(long, env = "PILOTHOUSE_MAX_CRASHES", value_name = "COUNT")]
    pub max_crashes: Option<usize>,
    /// Period over which crashes count toward --max-crashes [default: depends on the component]
    #[arg(long, env = "PILOTHOUSE_CRASH_WINDOW", value_name = "DURATION", value_parser = parse_duration)]
    pub crash_window: Option<Duration>,
    /// Health URL of another replica (repeatable). A restart for new CAs or keys waits until
    /// another replica is ready. A slow API server is unready only while another one is responsive
    #[arg(long, env = "PILOTHOUSE_REPLICA_HEALTH", value_name = "URL", value_delimiter = ',')]
    pub replica_health: Vec<String>,
    /// Headless Service and health port of all replicas, ready or not. Alternative to
    /// --replica-health
    #[arg(
        long,
        env = "PILOTHOUSE_REPLICA_SERVICE",
        value_name = "HOST:PORT",
        conflicts_with = "replica_health",
        requires = "pod_address"
    )]
    pub replica_service: Option<ReplicaService>,
    /// UID of this Pod. If set, configuration errors are reported as Events, and stay on /statusz
    /// for five minutes before the supervisor exits
    #[arg(long, env = "PILOTHOUSE_POD_UID", value_name = "UID")]
    pub pod_uid: Option<String>,
    /// File to which the supervisor writes the reason when it exits with an error
    #[arg(
        long,
        env = "PILOTHOUSE_TERMINATION_MESSAGE_PATH",
        default_value = "/dev/termination-log",
        value_name = "FILE"
    )]
    pub termination_message_path: PathBuf,
    /// Path of the upstream binary, followed by extra flags for it
    #[arg(last = true, required = true, value_name = "CHILD [FLAGS]")]
    pub child: Vec<String>,
}

impl CommonArguments {
    /// Returns the instance name. It must be a DNS label, because it appears in certificates and
    /// Leases.
    pub(crate) fn instance(&self) -> Result<String, RuntimeError> {
        let name = match &self.instance_name {
            Some(name) => name.clone(),
            None => nix::unistd::gethostname()
                .map_err(|errno| RuntimeError::Process(errno.into()))?
                .to_string_lossy()
                .into_owned(),
        };
        if is_dns_label(&name) {
            Ok(name)
        } else {
            Err(RuntimeError::setting(
                format!("the instance name `{name}` is not a DNS label"),
                "set --instance-name to 1 to 63 lowercase letters, digits and inner hyphens",
            ))
        }
    }
}

impl SupervisionArguments {
    /// Returns the child binary and the operator's flags for it.
    pub(crate) fn child_binary(&self) -> ChildBinary {
        let mut words = self.child.iter();
        ChildBinary {
            program: words.next().map(PathBuf::from).unwrap_or_default(),
            extra_arguments: words.cloned().collect(),
        }
    }

    /// Overrides the component's defaults with the flags that are set.
    pub(crate) fn apply_to(&self, mut configuration: Configuration) -> Configuration {
        let timings = &mut configuration.timings;
        timings.shutdown_timeout = self.shutdown_timeout.unwrap_or(timings.shutdown_timeout);
        timings.max_shutdown_delay = self.max_shutdown_delay.unwrap_or(timings.max_shutdown_delay);
        timings.liveness_timeout = self.liveness_timeout.unwrap_or(timings.liveness_timeout);
        timings.startup_timeout = self.startup_timeout.unwrap_or(timings.startup_timeout);
        timings.crash_window = self.crash_window.unwrap_or(timings.crash_window);
        timings.max_crashes = self.max_crashes.unwrap_or(timings.max_crashes);
        configuration.termination_message = Some(self.termination_message_path.clone());
        configuration
    }
}
