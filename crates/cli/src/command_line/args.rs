//! The command line of `pilothouse`. The doc comments in this file are the text of `--help`.

mod selection;
mod up;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use backup::store::{StoreConfig, StoreUrl};
use base_telemetry::Unquoted;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use pki_certificates::RotationTarget;
use pki_certificates::identities::Person;

pub(crate) use self::selection::HostedArguments;
use self::selection::{
    ControlPlane, DownloadArguments, Management, Selection, own_directory, positive_duration, require_linux,
};
pub(crate) use self::up::UpArguments;
use crate::access::MIN_TTL;
use crate::commands::Rotation;
use crate::local::{Drill, NodeRequest};
use crate::restore::{RestoreRequest, SelectedState};

/// Run Kubernetes control planes on this machine, and manage those installed with Helm
///
/// Pilothouse runs the upstream etcd and Kubernetes binaries, issues their certificates and restarts
/// them when they fail. Start with `pilothouse up --detach`.
#[derive(Debug, Parser)]
#[command(
    name = "pilothouse",
    version = base_telemetry::VERSION,
    arg_required_else_help = true,
    max_term_width = 100
)]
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
  3    A control plane is unavailable or degraded (status, list), or the wait timed out (wait)
  4    A change is rejected or blocked (wait)
  69   A download host is unreachable (download)
  130  Interrupted";

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Start a control plane, creating it if necessary
    ///
    /// The first start downloads the official Kubernetes and etcd binaries, unless you set
    /// --components. Without --detach, the control plane runs until you press Ctrl-C.
    ///
    /// The settings are the values of the Helm chart. All values are saved, and those of a later start
    /// are merged over them. `--set KEY=null` resets a key or empties a list. --dry-run prints the values.
    Up(Box<UpArguments>),
    /// Print shell commands that set KUBECONFIG and PATH
    ///
    /// Run `eval "$(pilothouse env)"` to use kubectl and pilothouse in the current shell.
    ///
    /// For a Helm release, KUBECONFIG names a new, short-lived kubeconfig. Later commands with
    /// --namespace or --release in that shell still use the management cluster.
    Env {
        /// Time until the kubeconfig of a release expires. The minimum is 10m
        #[arg(
            long,
            value_name = "DURATION",
            default_value = "8h",
            requires = "hosted",
            value_parser = kubeconfig_ttl
        )]
        ttl: Duration,
        /// Name of the person who uses the kubeconfig of a release, for the audit log
        #[arg(long, value_name = "NAME", requires = "hosted")]
        person: Option<Person>,
        #[command(flatten)]
        plane: ControlPlane,
    },
    /// Show the version, health, nodes and backup state of all control planes
    ///
    /// Lists the local control planes that have no --state-dir, and the releases of the chart in the
    /// management cluster. Exits with 3 if any of them is unavailable, degraded or unknown. You need
    /// the permissions of `status`.
    ///
    /// If you may list persistentvolumeclaims or configmaps, a release whose state remains after an
    /// uninstall is shown as Uninstalled. It does not change the exit code.
    List(ListArguments),
    /// Wait until a change is complete
    ///
    /// All instances must be ready and up to date, old Pods must be gone, etcd must have its number of
    /// members, and manifests, revocations and rotations must be complete. Problems of the nodes and
    /// add-ons are only printed.
    ///
    /// After the timeout, the command prints what is outstanding and exits with 3. If the change is
    /// rejected, it exits with 4 without waiting that long. You need the permissions of `status`.
    Wait {
        /// Longest time to wait
        #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = positive_duration)]
        timeout: Duration,
        /// Do not wait for rotations of keys and CAs, which can take days
        #[arg(long)]
        ignore_rotations: bool,
        #[command(flatten)]
        plane: ControlPlane,
    },
    /// Show the health, the state of every replica, and each problem with its remedy
    ///
    /// Exits with 3 if the control plane is unavailable or degraded.
    ///
    /// Use --namespace for a control plane that was installed with Helm. This needs permission to list
    /// pods, deployments and statefulsets, and to get and create pods/portforward. The built-in role
    /// `edit` has these permissions.
    Status(StatusArguments),
    /// Print the admin kubeconfig, or issue a short-lived one
    ///
    /// The admin kubeconfig is valid for up to a year, so give people one with --ttl instead. To
    /// revoke both kinds, run `pilothouse rotate admin-kubeconfig`, or increase the Helm value
    /// certificateAuthority.rotation.adminKubeconfig. That revokes the kubeconfigs of all people.
    ///
    /// For a Helm release, you need permission to get the Secret RELEASE-kubeconfig. With --ttl, you
    /// also need to list pods, and to get and create pods/portforward. --emergency needs all of these,
    /// and permission to get the ConfigMap RELEASE-trust and to create serviceaccounts/token.
    Kubeconfig(KubeconfigArguments),
    /// Collect the status, Events and logs into an archive for a bug report
    ///
    /// No Secret, key or etcd data is read. Credentials in logs and Pod specs are redacted. The
    /// archive still contains names and addresses, so review it before you share it.
    Diagnose(DiagnoseArguments),
    /// Print the logs of a component or instance
    ///
    /// For a Helm release, you need permission to list pods and to get pods/log. --follow ends when the
    /// current containers have exited.
    Logs(LogsArguments),
    /// Print a `kubeadm join` command with a new, short-lived token
    ///
    /// Run the command as root on each machine that should become a node. The token works for any
    /// number of nodes until it expires. A local control plane needs `up --advertise-address`.
    ///
    /// The printed command first adds two variables to /etc/default/kubelet or /etc/sysconfig/kubelet,
    /// so that the kubelet notices a dead API server within 10 seconds.
    ///
    /// With a cloud controller manager, it also gives the kubelet --cloud-provider=external.
    ///
    /// For a Helm release, you need permission to get the Secret RELEASE-kubeconfig, to list pods, and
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
    /// The command starts the rotation and returns. `pilothouse wait` returns when it is complete.
    /// Components restart one replica at a time. An interrupted rotation resumes at the next start.
    ///
    /// For a Helm release, nothing is changed: the command prints the Helm value that starts the
    /// rotation. It needs the permissions of `status`.
    ///
    /// A CA rotation affects external clients. Give them the new kubeconfig or CA bundle within the
    /// overlap period (`certificateAuthority.rotation.certificateAuthorityOverlap`).
    /// Then give them new certificates
    /// within a second period of the same length.
    Rotate(RotateArguments),
    /// List, verify, create or test backups
    ///
    /// Without --store-url, the commands ask the running etcd-backup. For a Helm release, you need permission
    /// to list pods, and to get and create pods/exec.
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Take a control plane back in time, get one namespace back, or recover from lost volumes
    ///
    /// The command restores a copy from the control plane's backup, checks it, and shows what would
    /// change. With --yes, it then stops the API briefly, switches to the copy, and prints the command
    /// that undoes this. Services, addresses, keys and values stay as they are.
    ///
    /// With --only-namespace, the API keeps serving, and the command only creates missing objects.
    ///
    /// If the command is interrupted before it prints "Restored", run it again. For a Helm release, you need
    /// the `edit` role.
    Restore(RestoreArguments),
    /// Print the chart values that keep the settings of a kubeadm cluster
    ///
    /// Comments in the output name each setting that the values do not keep.
    /// Review the output before you use it.
    ImportValues {
        /// Output of `kubectl -n kube-system get configmap kubeadm-config kubelet-config kube-proxy
        /// --ignore-not-found -o yaml`
        file: PathBuf,
    },
    /// Stop the API of a Helm release for a move, and print the values that restore its last write
    ///
    /// The API servers and the backup stay stopped until you run `unfence`, even after a Helm upgrade.
    /// If the command is interrupted, run it again. You need the `edit` role in the namespace.
    #[command(mut_group("hosted", |hosted| hosted.required(true)))]
    Fence(HostedArguments),
    /// Start the API again after an aborted move or an interrupted restore
    ///
    /// Remove the target of a move first. Two control planes must not manage the same nodes.
    Unfence(ControlPlane),
    /// Stop a control plane and keep its data
    Down(DownArguments),
    /// Download the Kubernetes and etcd binaries and print their directory
    ///
    /// Each file is verified against its published SHA-256 checksum. Files are cached in
    /// `$PILOTHOUSE_CACHE/downloads`, by default `~/.cache/pilothouse/downloads`. Downloads use the
    /// proxy in `HTTPS_PROXY`, if it is set.
    Download(DownloadArguments),
    /// Wait for a signal, to keep a Pod running for `kubectl exec`
    #[command(hide = true)]
    Idle,
    /// Print a shell completion script
    ///
    /// For bash, run `source <(pilothouse completion bash)`.
    Completion {
        /// Shell to print the script for
        shell: clap_complete::Shell,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ListArguments {
    /// List the releases in all namespaces
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    pub(crate) all_namespaces: bool,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
    pub(crate) output: Output,
    #[command(flatten)]
    pub(crate) management: Management,
}

#[derive(Debug, Args)]
pub(crate) struct StatusArguments {
    /// Output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
    pub(crate) output: Output,
    /// Refresh every second, or every two seconds for a Helm release
    #[arg(short, long)]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) plane: ControlPlane,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Output {
    #[default]
    Table,
    Json,
}

#[derive(Debug, Args)]
pub(crate) struct KubeconfigArguments {
    /// Print the path of the file instead of its content
    #[arg(long, conflicts_with_all = ["ttl", "hosted"])]
    pub(crate) path: bool,
    /// Issue a new kubeconfig that expires after this time, such as 8h. The minimum is 10m
    #[arg(long, value_name = "DURATION", value_parser = kubeconfig_ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Name of the person who gets the kubeconfig, for the audit log. Requires --ttl
    #[arg(long, value_name = "NAME", requires = "ttl", conflicts_with_all = ["path", "emergency"])]
    pub(crate) person: Option<Person>,
    /// Issue a kubeconfig that nothing in the hosted cluster can block. It cannot be revoked, and
    /// expires after 1h by default
    #[arg(long, conflicts_with_all = ["ttl", "path"])]
    pub(crate) emergency: bool,
    #[command(flatten)]
    pub(crate) plane: ControlPlane,
}

#[derive(Debug, Args)]
pub(crate) struct DiagnoseArguments {
    /// File to write [default: pilothouse-NAME-TIME.tar.gz]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) plane: ControlPlane,
}

#[derive(Debug, Args)]
pub(crate) struct JoinArguments {
    /// Time until the token expires
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = positive_duration)]
    pub(crate) ttl: Duration,
    /// Print a script that gives a joined node the current CAs and new certificates, without a drain
    #[arg(long)]
    pub(crate) refresh: bool,
    #[command(flatten)]
    pub(crate) plane: ControlPlane,
}

#[derive(Debug, Args)]
pub(crate) struct LogsArguments {
    /// A component (etcd), an instance (etcd-0), or `pilothouse` for the log of `up` itself
    #[arg(value_name = "COMPONENT|INSTANCE")]
    pub(crate) target: String,
    /// Keep printing new lines
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Print only the last COUNT lines of each log [default: all lines]
    #[arg(long, value_name = "COUNT")]
    pub(crate) tail: Option<usize>,
    #[command(flatten)]
    pub(crate) plane: ControlPlane,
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
    #[arg(value_name = "DIR")]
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
    pub(crate) keys: Keys,
    #[command(flatten)]
    pub(crate) plane: ControlPlane,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Keys {
    /// The key that signs service account tokens. The old key stays trusted for the time set by
    /// `certificateAuthority.rotation.serviceAccountKeyOverlap`
    ServiceAccountKey,
    /// The key that encrypts Secrets in etcd. All Secrets are re-encrypted before the old key is
    /// removed
    EncryptionKey,
    /// The cluster, etcd, etcd peer, front proxy and internal CAs
    CertificateAuthorities,
    /// The admin kubeconfig. All earlier ones lose their permissions
    AdminKubeconfig,
}

impl Keys {
    pub(crate) const fn rotation(self) -> Rotation {
        match self {
            Self::ServiceAccountKey => Rotation::Staged(RotationTarget::ServiceAccount),
            Self::EncryptionKey => Rotation::Staged(RotationTarget::Encryption),
            Self::CertificateAuthorities => Rotation::Staged(RotationTarget::CertificateAuthorities),
            Self::AdminKubeconfig => Rotation::AdminKubeconfig,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Show the restorable periods and their gaps
    #[command(mut_arg("store_url", |url| url.requires("identity")))]
    List {
        /// Output format
        #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
        output: Output,
        /// File with the age identity that decrypts the backup
        #[arg(
            long,
            value_name = "FILE",
            requires = "store_url",
            value_parser = Unquoted(pki_age::identity_path)
        )]
        identity: Option<PathBuf>,
        #[command(flatten)]
        store: DirectStore,
        #[command(flatten)]
        plane: ControlPlane,
    },
    /// Read every object back, and exit with 1 if one is damaged or missing
    ///
    /// The running etcd-backup checks its current timeline, and excludes damaged objects from
    /// restores. With --store-url, nothing is changed, and the check includes that your identity opens
    /// the key bundles.
    #[command(mut_arg("store_url", |url| url.requires("identity")))]
    Verify {
        /// File with the age identity that decrypts the backup
        #[arg(
            long,
            value_name = "FILE",
            requires = "store_url",
            value_parser = Unquoted(pki_age::identity_path)
        )]
        identity: Option<PathBuf>,
        /// Cluster name or timeline ID. Required if the store holds several clusters
        #[arg(long, value_name = "NAME", requires = "store_url")]
        cluster: Option<String>,
        #[command(flatten)]
        store: DirectStore,
        #[command(flatten)]
        plane: ControlPlane,
    },
    /// Take a base (full snapshot) now, and wait until it is stored and verified
    Create(ControlPlane),
    /// Restore a backup into a temporary etcd, decrypt every Secret and report the content
    ///
    /// Exits with 1 if the restore fails or an object cannot be decrypted. The store is only read, and
    /// no API server or controller starts. The data and keys are in $TMPDIR until the command exits.
    #[command(mut_arg("store_url", |url| {
        url.required(true).conflicts_with(clap::builder::Resettable::Reset)
    }))]
    Drill(Box<DrillArguments>),
}

#[derive(Debug, Args)]
struct PointInTime {
    /// Restore the state at this time, such as 2026-12-24T18:30:00Z [default: the latest state]
    #[arg(long, value_name = "TIME", value_parser = supervisor_runtime::config::parse_time)]
    time: Option<time::OffsetDateTime>,
    /// Restore the state at this etcd revision
    #[arg(long, value_name = "NUMBER", conflicts_with = "time")]
    revision: Option<i64>,
}

impl PointInTime {
    fn target(&self) -> backup::store::Target {
        backup::restore::target(self.time, self.revision)
    }
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArguments {
    /// File with the age identity that decrypts the backup
    #[arg(long, value_name = "FILE", value_parser = Unquoted(pki_age::identity_path))]
    identity: PathBuf,
    #[command(flatten)]
    point: PointInTime,
    /// Timeline from `backup list`. Required if several timelines hold the state, or another installation wrote it
    #[arg(long, value_name = "ID")]
    timeline: Option<String>,
    /// Create only the missing objects of this namespace of the hosted cluster. Needs --time or --revision
    #[arg(
        long,
        value_name = "NAMESPACE",
        value_parser = namespace_name,
        requires = "PointInTime",
        conflicts_with = "discard_data"
    )]
    pub(crate) only_namespace: Option<String>,
    /// Restore even if the current state cannot be backed up. You then cannot undo the restore
    #[arg(long)]
    discard_data: bool,
    /// Confirm that the KMS still has a key other than its current one. Can be repeated
    #[arg(long = "kms-key-id", value_name = "ID")]
    kms_key_ids: Vec<String>,
    /// Restore the data instead of only showing what would change
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    pub(crate) plane: ControlPlane,
}

/// Rejects a name that could select other keys in etcd than those of one namespace.
fn namespace_name(text: &str) -> Result<String, String> {
    if !base_names::is_dns_label(text) {
        return Err(
            "use the name of one namespace, which has lower-case letters, digits and dashes".to_owned()
        );
    }
    Ok(text.to_owned())
}

impl RestoreArguments {
    pub(crate) fn request(&self) -> RestoreRequest {
        RestoreRequest {
            state: SelectedState { timeline: self.timeline.clone(), target: self.point.target() },
            identity_file: self.identity.clone(),
            discard_data: self.discard_data,
            kms_key_ids: self.kms_key_ids.clone(),
            confirmed: self.yes,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct DrillArguments {
    /// File with the age identity that decrypts the backup
    #[arg(long, value_name = "FILE", value_parser = Unquoted(pki_age::identity_path))]
    identity: PathBuf,
    /// Cluster name or timeline ID. Required if the store holds several clusters
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    point: PointInTime,
    /// Name of the cluster's KMS provider [default: the name that the backup has recorded]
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
    pub(crate) fn drill(self) -> Result<Drill> {
        require_linux("`backup drill`", "here, use `backup verify`")?;

        let (components, download) = if let Some(directory) = self.components {
            (std::path::absolute(directory)?, None)
        } else {
            let download = self.download.download()?;
            (download.directory(), Some(download))
        };
        let supervisors = self.supervisors.or_else(own_directory);

        Ok(Drill {
            source: backup::restore::Source {
                store: self.store.config().context("set --store-url")?,
                identity_file: self.identity,
                cluster: self.cluster,
                target: self.point.target(),
            },
            kms_name: self.kms_name,
            components,
            download,
            supervisors: supervisors.context("cannot locate the pilothouse binary; set --supervisors")?,
            timeout: self.timeout,
        })
    }
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Store")]
pub(crate) struct DirectStore {
    /// Read this store directly: a directory, or an s3, gs or az URL
    #[arg(
        long,
        value_name = "URL",
        conflicts_with = "hosted",
        value_parser = Unquoted(str::parse::<StoreUrl>)
    )]
    store_url: Option<StoreUrl>,
    /// Directory with one file per credential, named like the provider's environment variable
    /// [default: read the environment variables]
    #[arg(long, value_name = "DIR", requires = "store_url")]
    credentials: Option<PathBuf>,
    /// PEM file with CA certificates of the store, in addition to the public CAs
    #[arg(long, value_name = "FILE", requires = "store_url")]
    ca_file: Option<PathBuf>,
}

impl DirectStore {
    /// Returns `None` without `--store-url`.
    pub(crate) fn config(self) -> Option<StoreConfig> {
        Some(StoreConfig { url: self.store_url?, credentials: self.credentials, ca_file: self.ca_file })
    }
}

#[derive(Debug, Args)]
pub(crate) struct DownArguments {
    /// Also delete the state directory, with all cluster data, certificates and keys. A backup
    /// remains, and the command prints how to delete it
    #[arg(long)]
    pub(crate) purge: bool,
    #[command(flatten)]
    pub(crate) selection: Selection,
}

fn kubeconfig_ttl(text: &str) -> Result<Duration> {
    let duration = positive_duration(text)?;
    anyhow::ensure!(duration >= MIN_TTL, "Kubernetes signs certificates for at least 10m");
    Ok(duration)
}

impl CommandLine {
    /// Parses the arguments of this process. Exits on a usage error.
    pub(crate) fn read() -> Self {
        let mut command = Self::command();
        let parsed = command.try_get_matches_from_mut(std::env::args_os());
        let matches = parsed.unwrap_or_else(|error| base_telemetry::hide_passwords_in_usage(error).exit());
        if let Some((hosted, local)) = conflicting_flags(&matches) {
            let message = format!(
                "--{hosted} selects a control plane in a management cluster and {local} a local one; \
                 use only one of them"
            );
            // An error of the subcommand shows the usage of that subcommand.
            let subcommand = command.find_subcommand_mut(matches.subcommand_name().unwrap_or_default());
            subcommand.unwrap_or(&mut Self::command()).error(ErrorKind::ArgumentConflict, message).exit();
        }
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }
}

/// Returns a flag that selects a hosted control plane and one that selects a local one, if both are given.
/// Environment variables do not conflict, because they are also set for other commands.
fn conflicting_flags(matches: &ArgMatches) -> Option<(&'static str, &'static str)> {
    let (_, subcommand) = matches.subcommand()?;
    // `backup` has its flags on a second level of subcommands.
    let given = subcommand.subcommand().map_or(subcommand, |(_, nested)| nested);

    let hosted = selection::HOSTED_FLAGS.into_iter().find(|id| is_on_command_line(given, id))?;
    if is_on_command_line(given, "name") {
        Some((hosted, "--name"))
    } else if is_on_command_line(given, "state_dir") {
        Some((hosted, "--state-dir"))
    } else {
        None
    }
}

fn is_on_command_line(given: &ArgMatches, id: &str) -> bool {
    // Not every subcommand has every flag, and `value_source` requires a known ID.
    given.try_contains_id(id).is_ok() && given.value_source(id) == Some(ValueSource::CommandLine)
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
