//! The flags of `run`, `recover` and `snapshot`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use base_names::{Component, ports};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use etcd_driver::record::RecordStore;
use etcd_driver::{
    CREDENTIALS, DEFAULT_BUMP_REVISION, EtcdConfiguration, EtcdSupervisor, KnownMember, MemberSource,
    RecoverCommand, Snapshot, SnapshotCommand, StatefulSetMembers,
};
use etcd_planner::recovery::{RecoveryRequest, RecoverySource};
use etcd_planner::{
    DEFAULT_MIN_FREE_BYTES, DEFAULT_MIN_FREE_PERCENT, DEFAULT_SETTLE_TIME, DEFAULT_STABLE_PERIOD,
    DefragmentationPolicy, MIN_SETTLE_TIME, MIN_STABLE_PERIOD,
};
use supervisor_lifecycle::Configuration;
use supervisor_runtime::{Context, Credentials, ExtraCommand, FatalError, RuntimeError, SupervisedComponent};

/// The etcd-specific flags of `run`.
#[derive(Debug, Clone, Args)]
#[command(
    next_help_heading = "etcd member",
    group(ArgGroup::new("record").required(true).args(["cluster_record", "cluster_record_config_map"])),
    group(ArgGroup::new("members_from").required(true).args(["members", "stateful_set"]))
)]
pub(crate) struct EtcdArguments {
    /// Volume for etcd's data directory and the supervisor's own files
    #[arg(long, env = "PILOTHOUSE_DATA_DIRECTORY", value_name = "DIR")]
    data_directory: PathBuf,
    /// File that stores the cluster record, which prevents a second bootstrap. All members must
    /// share it
    #[arg(long, env = "PILOTHOUSE_CLUSTER_RECORD", value_name = "FILE")]
    cluster_record: Option<PathBuf>,
    /// Store the cluster record in this ConfigMap of the management cluster instead. It is created
    /// at bootstrap
    #[arg(long, env = "PILOTHOUSE_CLUSTER_RECORD_CONFIG_MAP", value_name = "NAME")]
    cluster_record_config_map: Option<String>,
    /// A member of the cluster. Repeat for every member, including this one. In the environment
    /// variable, separate members with `;`
    #[arg(
        long = "member",
        env = "PILOTHOUSE_MEMBER",
        value_name = "NAME=PEER_URL,CLIENT_URL",
        value_delimiter = ';',
        value_parser = member
    )]
    members: Vec<KnownMember>,
    /// Use the Pods of this StatefulSet in the management cluster as the members
    #[arg(long, env = "PILOTHOUSE_STATEFUL_SET", value_name = "NAME", requires = "peer_domain")]
    stateful_set: Option<String>,
    /// DNS name of the StatefulSet's headless Service. Members are reached at POD.DOMAIN
    #[arg(long, env = "PILOTHOUSE_PEER_DOMAIN", value_name = "DOMAIN", requires = "stateful_set")]
    peer_domain: Option<String>,
    /// Base URL of the health endpoints of another member's supervisor. Repeat for every other
    /// member
    #[arg(
        long,
        env = "PILOTHOUSE_PEER_HEALTH",
        value_name = "NAME=URL",
        value_delimiter = ',',
        conflicts_with = "stateful_set",
        value_parser = peer_health
    )]
    peer_health: Vec<(String, String)>,
    /// Address on which etcd listens. The peer and client ports come from this member's URLs
    #[arg(long, env = "PILOTHOUSE_LISTEN_ADDRESS", default_value = "127.0.0.1", value_name = "IP")]
    listen_address: IpAddr,
    /// Port for etcd's own /livez, /readyz and /metrics. Requires a client certificate
    #[arg(long, env = "PILOTHOUSE_HTTP_PORT", default_value_t = ports::ETCD_HTTP, value_name = "PORT")]
    http_port: u16,
    /// Database size at which etcd rejects writes [default: etcd's default, 2 GiB]
    #[arg(long, env = "PILOTHOUSE_QUOTA_BACKEND_BYTES", value_name = "BYTES")]
    quota_backend_bytes: Option<u64>,
    /// Time for which all other members must be healthy before a rolling update evicts the next
    /// Pod. This gives API servers time to resolve the address of the Pod that was just replaced.
    /// At least 8s
    #[arg(
        long,
        env = "PILOTHOUSE_UPDATE_SETTLE_TIME",
        default_value_t = DEFAULT_SETTLE_TIME.into(),
        value_parser = |text: &str| duration_of_at_least(MIN_SETTLE_TIME, text),
        value_name = "DURATION"
    )]
    update_settle_time: humantime::Duration,
    /// Whether to defragment members automatically, one at a time. A database that has reached its
    /// quota is always defragmented
    #[arg(long, env = "PILOTHOUSE_DEFRAGMENT", default_value = "auto", value_name = "WHEN")]
    defragment: Defragment,
    /// Minimum reclaimable share of a database that triggers defragmentation. Above 80% of the
    /// quota, 10% is enough
    #[arg(
        long,
        env = "PILOTHOUSE_DEFRAGMENT_MIN_FREE_PERCENT",
        default_value_t = DEFAULT_MIN_FREE_PERCENT,
        value_parser = clap::value_parser!(u8).range(1..100),
        value_name = "PERCENT"
    )]
    defragment_min_free_percent: u8,
    /// Minimum reclaimable space that triggers defragmentation. Ignored near the quota
    #[arg(
        long,
        env = "PILOTHOUSE_DEFRAGMENT_MIN_FREE_BYTES",
        default_value_t = DEFAULT_MIN_FREE_BYTES,
        value_name = "BYTES"
    )]
    defragment_min_free_bytes: u64,
    /// Time for which all members must be healthy before the next one is defragmented. At least 6s
    #[arg(
        long,
        env = "PILOTHOUSE_DEFRAGMENT_SETTLE_TIME",
        default_value_t = DEFAULT_STABLE_PERIOD.into(),
        value_parser = |text: &str| duration_of_at_least(MIN_STABLE_PERIOD, text),
        value_name = "DURATION"
    )]
    defragment_settle_time: humantime::Duration,
    /// Never bootstrap an empty cluster. Wait for `etcd-backup restore` or `recover --snapshot`
    /// instead. Has no effect once the cluster exists
    #[arg(long, env = "PILOTHOUSE_AWAIT_RESTORE")]
    await_restore: bool,
    /// Reject a snapshot whose first Service subnet is not this one
    #[arg(long, env = "PILOTHOUSE_RESTORE_SERVICE_SUBNET", value_name = "CIDR")]
    restore_service_subnet: Option<ipnet::IpNet>,
    /// Name of the API servers' KMS provider. With --await-restore, a snapshot with Secrets of any
    /// other KMS provider is rejected
    #[arg(long, env = "PILOTHOUSE_RESTORE_KMS_NAME", value_name = "NAME", requires = "await_restore")]
    restore_kms_name: Option<String>,
    /// Chart values as JSON. Reject the first snapshot unless it is from a cluster with the imported
    /// CA, and these values keep its kubeadm settings
    #[arg(long, env = "PILOTHOUSE_IMPORT_VALUES", value_name = "JSON", requires = "await_restore")]
    #[arg(value_parser = str::parse::<serde_json::Value>)]
    import_values: Option<serde_json::Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Defragment {
    Auto,
    Never,
}

impl SupervisedComponent for EtcdArguments {
    const COMPONENT: Component = Component::Etcd;
    const ABOUT: &'static str =
        "Runs one etcd member. Bootstraps or joins the cluster, and protects the quorum during shutdown";
    type Supervised = EtcdSupervisor;

    fn credentials(&self) -> Credentials {
        CREDENTIALS
    }

    fn policy(&self) -> Configuration {
        EtcdConfiguration::policy()
    }

    fn supervised(self, context: Context) -> Result<EtcdSupervisor, RuntimeError> {
        let configuration = EtcdConfiguration {
            cluster_record: self.cluster_record(&context)?,
            members: self.member_source(&context)?,
            data_directory: self.data_directory,
            listen_address: self.listen_address,
            http_port: self.http_port,
            await_restore: self.await_restore,
            restore_service_subnet: self.restore_service_subnet.map(|subnet| subnet.trunc().to_string()),
            restore_kms_name: self.restore_kms_name,
            import_values: self.import_values,
            quota_backend_bytes: self.quota_backend_bytes,
            update_settle_time: self.update_settle_time.into(),
            defragmentation: (self.defragment == Defragment::Auto).then(|| DefragmentationPolicy {
                free_percent: self.defragment_min_free_percent,
                free_bytes: self.defragment_min_free_bytes,
                stable_period: self.defragment_settle_time.into(),
            }),
        };
        EtcdSupervisor::new(configuration, context)
    }
}

impl EtcdArguments {
    fn cluster_record(&self, context: &Context) -> Result<RecordStore, RuntimeError> {
        Ok(match &self.cluster_record_config_map {
            Some(name) => RecordStore::config_map(context.management.api()?, name),
            // clap requires one of the two flags.
            None => RecordStore::file(self.cluster_record.clone().unwrap_or_default()),
        })
    }

    fn member_source(&self, context: &Context) -> Result<MemberSource, RuntimeError> {
        if let Some((name, peer_domain)) = self.stateful_set.clone().zip(self.peer_domain.clone()) {
            let api = context.management.api()?;
            return Ok(MemberSource::StatefulSet(StatefulSetMembers { api, name, peer_domain }));
        }
        let with_health = |member: &KnownMember| {
            let health = self.peer_health.iter().find(|(name, _)| *name == member.name);
            KnownMember { health_url: health.map(|(_, url)| url.clone()), ..member.clone() }
        };
        Ok(MemberSource::Listed(self.members.iter().map(with_health).collect()))
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum EtcdCommand {
    /// Create a new cluster from one member or a snapshot after a majority is permanently lost
    ///
    /// Run this command in the Pod, or on the machine, of the member that starts the new cluster.
    /// That member's supervisor must be running. Without --yes, the command only prints the plan and
    /// what may be lost. It is rejected while the cluster has a quorum, or while a member that is
    /// not named with --lost could still come back.
    Recover(Recover),
    /// Write a snapshot of the local etcd member to stdout
    ///
    /// The format is that of `etcdctl snapshot save`. The exit code is 0 only if the snapshot is
    /// complete. The snapshot holds all cluster data, so protect the file. To back up a Pod, run:
    ///
    /// (umask 077; kubectl exec POD -- /pilothouse/etcd-supervisor snapshot > backup.db)
    Snapshot(Save),
}

#[derive(Debug, Args)]
pub(crate) struct Save {
    /// Directory with the running supervisor's certificates
    #[arg(long, env = "PILOTHOUSE_RUNTIME_DIRECTORY", default_value = "/run/pilothouse", value_name = "DIR")]
    runtime_directory: PathBuf,
    /// Client URL of the member
    #[arg(long, default_value = "https://127.0.0.1:2379", value_name = "URL")]
    endpoint: String,
}

#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// Volume of the member that becomes the new cluster
    #[arg(long, env = "PILOTHOUSE_DATA_DIRECTORY", default_value = "/var/lib/etcd", value_name = "DIR")]
    data_directory: PathBuf,
    /// A member whose data is permanently lost. Repeat for each member that reports no data, except
    /// this one
    #[arg(long, value_name = "NAME")]
    lost: Vec<String>,
    /// A member whose data is newer or damaged and should be discarded. Can be repeated
    #[arg(long, value_name = "NAME")]
    discard_data: Vec<String>,
    /// Restore this snapshot instead of the member's own data. Use `-` to read it from stdin
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
    /// Start an empty cluster. Use this when all volumes are lost and there is no snapshot
    #[arg(long, conflicts_with = "snapshot")]
    force_new_empty_cluster: bool,
    /// Least number of revisions to skip. It must cover all writes that are lost. Unless it is 0,
    /// the new revision is also at least the Unix time in microseconds
    #[arg(long, default_value_t = DEFAULT_BUMP_REVISION, value_name = "COUNT")]
    bump_revision: u64,
    /// Carry out the recovery instead of only printing the plan
    #[arg(long)]
    yes: bool,
}

impl ExtraCommand for EtcdCommand {
    async fn execute(self) -> Result<u8, FatalError> {
        Ok(match self {
            Self::Recover(recover) => recover.command().execute().await,
            Self::Snapshot(Save { runtime_directory, endpoint }) => {
                SnapshotCommand { runtime_directory, endpoint }.execute().await
            }
        })
    }
}

impl Recover {
    fn command(self) -> RecoverCommand {
        let source = match (&self.snapshot, self.force_new_empty_cluster) {
            (Some(_), _) => RecoverySource::Snapshot,
            (None, true) => RecoverySource::Nothing,
            (None, false) => RecoverySource::OwnData,
        };
        let snapshot = self
            .snapshot
            .map(|path| if path.as_os_str() == "-" { Snapshot::StandardInput } else { Snapshot::File(path) });
        RecoverCommand {
            data_directory: self.data_directory,
            request: RecoveryRequest { source, lost: self.lost, discard_data: self.discard_data },
            snapshot,
            bump_revision: self.bump_revision,
            confirmed: self.yes,
        }
    }
}

/// An invalid flag value. clap adds the flag and the value to the message.
#[derive(Debug, thiserror::Error)]
enum InvalidValue {
    #[error("expected {0}")]
    Format(&'static str),
    #[error("{url} is not of the form {scheme}://HOST:PORT")]
    Url { url: String, scheme: &'static str },
    #[error(transparent)]
    Duration(#[from] humantime::DurationError),
    #[error("must be at least {0}")]
    TooShort(humantime::Duration),
}

fn duration_of_at_least(minimum: Duration, text: &str) -> Result<humantime::Duration, InvalidValue> {
    let duration: humantime::Duration = text.parse()?;
    if *duration < minimum { Err(InvalidValue::TooShort(minimum.into())) } else { Ok(duration) }
}

fn member(text: &str) -> Result<KnownMember, InvalidValue> {
    let parts = text.split_once('=').and_then(|(name, urls)| Some((name, urls.split_once(',')?)));
    let Some((name, (peer_url, client_url))) = parts else {
        return Err(InvalidValue::Format("NAME=PEER_URL,CLIENT_URL"));
    };
    for url in [peer_url, client_url] {
        let has_port = url.strip_prefix("https://").is_some_and(|rest| rest.contains(':'));
        if !has_port {
            return Err(InvalidValue::Url { url: url.to_owned(), scheme: "https" });
        }
    }
    Ok(KnownMember {
        name: name.to_owned(),
        peer_url: peer_url.to_owned(),
        client_url: client_url.to_owned(),
        health_url: None,
    })
}

fn peer_health(text: &str) -> Result<(String, String), InvalidValue> {
    let (name, url) = text.split_once('=').ok_or(InvalidValue::Format("NAME=URL"))?;
    if !url.starts_with("http://") {
        return Err(InvalidValue::Url { url: url.to_owned(), scheme: "http" });
    }
    Ok((name.to_owned(), url.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_unitless_durations_are_rejected() {
        assert_eq!(*duration_of_at_least(MIN_SETTLE_TIME, "8s").unwrap(), Duration::from_secs(8));
        assert_eq!(
            duration_of_at_least(MIN_SETTLE_TIME, "7s").unwrap_err().to_string(),
            "must be at least 8s"
        );
        duration_of_at_least(MIN_SETTLE_TIME, "30").unwrap_err();
    }

    #[test]
    fn parses_members_and_health_urls() {
        let read = member("etcd-0=https://127.0.0.1:2380,https://127.0.0.1:2379").unwrap();
        assert_eq!((read.name.as_str(), read.client_url.as_str()), ("etcd-0", "https://127.0.0.1:2379"));
        for wrong in
            ["etcd-0", "etcd-0=https://a:1", "etcd-0=http://a:1,https://a:2", "etcd-0=https://a,https://a:2"]
        {
            member(wrong).unwrap_err();
        }
        assert_eq!(peer_health("etcd-1=http://a:1").unwrap().1, "http://a:1");
        peer_health("etcd-1=https://a:1").unwrap_err();
    }
}
