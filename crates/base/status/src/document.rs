//! The JSON document that `/statusz` serves and `pilothouse status` reads. It contains no secrets.
//!
//! A test generates `docs/reference/statusz.md` from the docstrings in this file, so write them for
//! operators.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use base_names::{Component, Serving};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::problem::Problem;

/// The lifecycle state of an instance. Services without a child process use only `Bootstrapping`,
/// `Waiting`, `Running`, `Asleep`, `Draining` and `Stopped`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum State {
    /// The instance is obtaining its certificates and keys.
    Bootstrapping,
    /// The supervisor is waiting for a dependency before it starts the child.
    Waiting,
    /// The child has started but has not been ready yet.
    Starting,
    /// The current child has been ready at least once. It may not be ready now.
    Running,
    /// The child has crashed or is being replaced. After a crash, the next start follows a backoff.
    Restarting,
    /// The control plane hibernates. The child is frozen, stopping or gone, and the instance counts as
    /// ready.
    Asleep,
    /// A stop was requested. The supervisor is delaying SIGTERM, or the child is shutting down.
    Draining,
    /// No child is running, and the supervisor will not start another.
    Stopped,
}

impl fmt::Display for State {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

/// The key in `details` that describes a pending restart and what it is waiting for.
pub const RESTART_DETAIL: &str = "restart";

/// The key in `details` under which the etcd leader's supervisor reports why etcd rejects writes.
pub const ALARM_DETAIL: &str = "alarm";

/// The key in `details` with the exit status and last error of a crashed child, until the next child
/// is ready.
pub const LAST_CRASH_DETAIL: &str = "lastCrash";

/// The key in `details` that says when and why the child last restarted. It stays after the recovery.
pub const LAST_RESTART_DETAIL: &str = "lastRestart";

/// Returns the value of [`LAST_RESTART_DETAIL`]. `at` must be in UTC.
pub fn describe_restart(at: OffsetDateTime, why: &str) -> String {
    format!("{}T{:02}:{:02}:{:02}Z: {why}", at.date(), at.hour(), at.minute(), at.second())
}

/// The key in `details` that says what keeps an API server awake.
pub const HIBERNATION_DETAIL: &str = "hibernation";

/// How a component loads a renewed certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ReloadBehavior {
    /// The child reloads the certificate within seconds.
    Reloads,
    /// The child reloads the certificate every five minutes (client-go).
    ReloadsLate,
    /// The supervisor must restart the child.
    NeedsRestart,
    /// Only Pilothouse uses the certificate. It rebuilds its client after a renewal.
    OwnClient,
}

/// The status of one certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct CertificateStatus {
    /// The certificate's profile, which determines its subject and usages.
    pub profile: String,
    /// The start of the validity period.
    #[serde(with = "time::serde::rfc3339")]
    #[cfg_attr(test, schemars(with = "String", extend("format" = "date-time")))]
    pub not_before: OffsetDateTime,
    /// The end of the validity period.
    #[serde(with = "time::serde::rfc3339")]
    #[cfg_attr(test, schemars(with = "String", extend("format" = "date-time")))]
    pub not_after: OffsetDateTime,
    /// When renewal is due.
    #[serde(with = "time::serde::rfc3339")]
    #[cfg_attr(test, schemars(with = "String", extend("format" = "date-time")))]
    pub renew_at: OffsetDateTime,
    /// How the component loads the renewed certificate.
    pub reload: ReloadBehavior,
    /// The error of the last renewal. Omitted if that renewal succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// The cause of `lastFailure`. Omitted if the cause affects only this certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_dependency: Option<RenewalDependency>,
}

/// Something that the renewals of all certificates of an instance need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum RenewalDependency {
    /// The certificate authority. It does not respond, or another server responds at its URL.
    CertificateAuthority,
    /// The directory in which the instance stores its certificates.
    RuntimeDirectory,
    /// A dependency of a newer version of Pilothouse.
    #[serde(other)]
    Unknown,
}

/// The certificates of one CA that an instance uses, identified by their fingerprints.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct AuthorityInUse {
    /// The CA certificates in the loaded trust bundle.
    pub trusted: Vec<String>,
    /// The CA certificates that signed the instance's certificates. Lists both the old and the new
    /// signer while the child may not have loaded a renewed certificate yet.
    pub signed_by: Vec<String>,
}

/// The keys that a rotation replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum KeySet {
    /// The keys that sign service account tokens.
    ServiceAccount,
    /// The keys that encrypt Secrets in etcd.
    Encryption,
    /// All CAs, which rotate together.
    CertificateAuthorities,
    /// A key set that only a newer version of Pilothouse knows.
    #[serde(other)]
    Unknown,
}

/// The stage of a rotation. "Key" also means a CA here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum RotationPhase {
    /// One key is in use.
    Settled,
    /// The new key is trusted, and the old key is in use.
    Introduced,
    /// The new CA signs only for nodes.
    Rejoining,
    /// Instances switch to the new key.
    Used,
    /// No instance uses the old key.
    Retiring,
    /// The old CA has left the trust bundle.
    Dropped,
    /// A stage that only a newer version of Pilothouse knows. `inProgress` still applies.
    #[serde(other)]
    Unknown,
}

/// The progress of the rotation of one shared key set, or of the CAs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct RotationStatus {
    /// The keys that are rotated.
    pub key_set: KeySet,
    /// The sequence number of the key that currently signs or encrypts, as in
    /// `certificateAuthority.rotation`. This is not the same counter as `generation`.
    pub key: u64,
    /// The generation of the key set that the certificate authority distributes.
    pub generation: u64,
    /// Whether a new key is requested or an old key is still present.
    pub in_progress: bool,
    /// The current stage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<RotationPhase>,
    /// A description of the current stage.
    pub stage: String,
    /// The instances or the event that the rotation is waiting for. Omitted if it is not waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
}

/// The state of the continuous backup.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The folder in the store to which this cluster writes. Null until the store has responded.
    pub timeline: Option<String>,
    /// The recovery point objective: the age in seconds of the oldest change that is not stored
    /// yet, or 0 if all are. Renewals of Kubernetes Leases do not count. While etcd-backup cannot
    /// follow etcd, the time since the backup was last known to be complete.
    pub rpo_seconds: f64,
    /// The earliest restorable time. Null until the first base is stored.
    #[serde(with = "time::serde::rfc3339::option")]
    #[cfg_attr(test, schemars(with = "Option<String>", extend("format" = "date-time")))]
    pub earliest: Option<OffsetDateTime>,
    /// The latest restorable time.
    #[serde(with = "time::serde::rfc3339::option")]
    #[cfg_attr(test, schemars(with = "Option<String>", extend("format" = "date-time")))]
    pub latest: Option<OffsetDateTime>,
    /// The latest restorable etcd revision.
    pub latest_revision: Option<u64>,
    /// The number of periods between `earliest` and `latest` that cannot be restored.
    pub gaps: u32,
    /// When the newest base was taken.
    #[serde(with = "time::serde::rfc3339::option")]
    #[cfg_attr(test, schemars(with = "Option<String>", extend("format" = "date-time")))]
    pub last_base: Option<OffsetDateTime>,
    /// When a verification last found no damage. It lists all retained timelines, and reads back the new
    /// and changed objects and a 24th of the others.
    #[serde(with = "time::serde::rfc3339::option")]
    #[cfg_attr(test, schemars(with = "Option<String>", extend("format" = "date-time")))]
    pub last_verification: Option<OffsetDateTime>,
    /// The damage that a verification found. It is cleared by a clean one at least an hour later.
    pub verification_failure: Option<String>,
    /// The number of objects in all retained timelines that are excluded from restores.
    #[serde(default)]
    pub damaged_objects: u32,
    /// The error of a task that keeps failing, such as a base, retention or the clock check.
    pub failure: Option<String>,
    /// The number of objects that were uploaded since etcd-backup started.
    pub uploads: u64,
}

/// The number of nodes in the hosted cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeCount {
    /// The nodes whose `Ready` condition is true.
    pub ready: usize,
    /// All nodes.
    pub total: usize,
}

/// The nodes that stopped sending heartbeats together, usually because they cannot reach the API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeOutage {
    /// The number of these nodes.
    pub unreachable: usize,
    /// How many of them the outage guard keeps ready.
    pub guarded: usize,
    /// The time in seconds until the guard ends for the last of them.
    pub seconds_left: u64,
}

/// The kernel has killed a child for lack of memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct OutOfMemory {
    /// When the child exited.
    #[serde(with = "time::serde::rfc3339")]
    #[cfg_attr(test, schemars(with = "String", extend("format" = "date-time")))]
    pub at: OffsetDateTime,
    /// The memory limit of its cgroup at that time, in bytes. Null if there was none.
    pub limit_bytes: Option<u64>,
}

impl OutOfMemory {
    /// How long a kill stays a problem. Twice the kubelet's longest backoff, so that a crash loop
    /// never looks healthy in between.
    pub const REPORTED_FOR: time::Duration = time::Duration::minutes(10);

    /// Returns whether the kill is still a problem.
    pub fn is_recent(&self, now: OffsetDateTime) -> bool {
        now - self.at < Self::REPORTED_FOR
    }
}

impl fmt::Display for OutOfMemory {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("out of memory")?;
        self.limit_bytes.map_or(Ok(()), |bytes| write!(formatter, " with a limit of {}Mi", bytes >> 20))
    }
}

/// The nodes that a CA rotation waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodesOnOldAuthority {
    /// The fingerprint of the new cluster CA.
    pub new_authority: String,
    /// The number of nodes that have not moved to the new CA.
    pub count: usize,
    /// The names of the first few of those nodes, for a status message.
    pub names: String,
}

/// The facts on which other processes act. A reader ignores unknown fields, and takes a missing field
/// as false or null.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts in a fixed format")]
pub struct Signals {
    /// The format version, currently 1. It rises when the type or meaning of a signal changes, or the
    /// meaning of `keyGenerations` or `authorities`. A reader ignores all three if it does not know the version
    /// ([design](../design/settings.md#signals)).
    pub version: u32,
    /// Whether the instance is the leader. Null if the component has no leader or it is unknown.
    pub leader: Option<bool>,
    /// The Kubernetes version of the child, such as `1.37.2`. During emulation, the emulated version.
    pub kubernetes_version: Option<String>,
    /// The version of the child's binary. Omitted unless the child emulates an older version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binary_version: Option<String>,
    /// Whether the child has crashed or hung, and no later child has been ready.
    pub crashed: bool,
    /// Whether the child has arguments besides those of the supervisor. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_extra_arguments: bool,
    /// Whether the last crash was the exit of a controller that had lost its leader Lease. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lost_lease: bool,
    /// Whether a controller waits for the expiry of a leader Lease that it has never seen renewed, as after a
    /// restore. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_lease_expiry: bool,
    /// Whether the child's live heap is near the memory limit of its container. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub near_memory_limit: bool,
    /// The last time that the kernel killed a child of this supervisor for lack of memory.
    pub out_of_memory: Option<OutOfMemory>,
    /// Whether the supervisor will restart the child to load new certificates, keys or a memory
    /// limit. Stays true during the restart.
    pub restart_pending: bool,
    /// Whether the other replicas must postpone planned restarts. Used only without
    /// `state.restartLock`.
    pub claims_restart: bool,
    /// Whether an alarm makes etcd reject writes. Only the leader reports it.
    pub rejects_writes: bool,
    /// Whether that alarm is `NOSPACE`. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub exceeds_quota: bool,
    /// The number of etcd members, including learners. Valid only while `leader` is true.
    pub members: Option<usize>,
    /// The number of voting etcd members. Valid only while `leader` is true.
    pub voters: Option<usize>,
    /// Whether an etcd member has no data to restore, or has rejected it.
    pub awaits_restore: bool,
    /// Whether an etcd member has rejected the content of the data to restore, so that another attempt with
    /// the same values fails too. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub snapshot_rejected: bool,
    /// Whether an etcd member is working on a recovery or a restore. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub recovering: bool,
    /// Whether the child misses its liveness probes while it is running or waiting for a CPU.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub busy: bool,
    /// How well an API server or an etcd member serves. Omitted for other components.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serving: Option<Serving>,
    /// Whether an API server has not responded for 9 s, and stays ready because no other one serves. Omitted
    /// if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unresponsive: bool,
    /// Whether the instance works, but gets no response from a quorum of etcd. An API server reports it while
    /// it stays ready, so that requests wait for etcd's only member. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_etcd: bool,
    /// Whether a defragmentation keeps an etcd member from serving. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub defragmenting: bool,
    /// When an instance in the state `Running` stopped being ready. Omitted while it is ready.
    #[serde(skip_serializing_if = "Option::is_none", with = "time::serde::rfc3339::option")]
    #[cfg_attr(test, schemars(with = "Option<String>", extend("format" = "date-time")))]
    pub unready_since: Option<OffsetDateTime>,
    /// The addresses of the etcd members that an API server's proxy can use. An adopted API server omits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usable_etcd_members: Option<Vec<IpAddr>>,
    /// Whether a rotation waits for this API server's scan of etcd for objects that need the old
    /// encryption key. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub scans_for_old_key: bool,
    /// How many objects of the largest size etcd's quota has room for. An API server reports it only
    /// while a rotation re-encrypts objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewritable_objects: Option<u32>,
    /// The SHA-256 of the key ID that an API server's KMS plugin has last named as its current one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kms_key_hash: Option<String>,
    /// Whether hibernation is on and nothing keeps this API server awake.
    pub idle: bool,
    /// Whether the child is frozen. The state is `Asleep`, and `pid` is set.
    pub frozen: bool,
    /// The port on which a connection wakes an API server.
    pub wake_port: Option<u16>,
    /// The number of agents that are connected to a konnectivity server.
    pub agents: Option<u32>,
    /// Whether a konnectivity server must get no new tunnels.
    pub draining: bool,
    /// The nodes of the hosted cluster. Only cluster-bootstrap reports them.
    pub nodes: Option<NodeCount>,
    /// How many of those nodes have joined in the last 5 minutes, and still report their status.
    pub new_nodes: usize,
    /// Set while most nodes send no heartbeats. Only cluster-bootstrap reports it.
    pub node_outage: Option<NodeOutage>,
    /// The progress of the nodes during a CA rotation. Only cluster-bootstrap reports it.
    pub nodes_on_old_authority: Option<NodesOnOldAuthority>,
}

impl Signals {
    /// The version that this release writes and reads.
    pub const VERSION: u32 = 1;

    /// Returns false if the instance wrote another version. No signal is set in that case.
    pub fn are_known(&self) -> bool {
        self.version == Self::VERSION
    }

    /// Returns whether the child's recent probes were late or have failed.
    pub fn is_slow(&self) -> bool {
        self.serving.is_some_and(|it| it < Serving::Promptly)
    }

    /// Accepts any value, because a reader could take an unreadable document for a dead instance.
    fn read<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        Ok(Self::deserialize(value).ok().filter(Self::are_known).unwrap_or_default())
    }
}

/// The status of an instance and its child process.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct StatusDocument {
    /// The instance name, which is also its hostname.
    pub name: String,
    /// The component that the instance runs, such as `etcd` or `kube-apiserver`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub component: Component,
    /// The Pilothouse version.
    pub version: String,
    /// The lifecycle state.
    pub state: State,
    /// Why the instance is in this state. During a wait, it names the dependency.
    pub reason: String,
    /// When the instance entered this state.
    #[serde(with = "time::serde::rfc3339")]
    #[cfg_attr(test, schemars(with = "String", extend("format" = "date-time")))]
    pub since: OffsetDateTime,
    /// The latest result of the current wait or probe, such as a connection error.
    pub last_observation: Option<String>,
    /// Whether the instance is ready now. `/readyz` reports the same.
    pub ready: bool,
    /// Why the instance is not ready. Empty while it is ready.
    pub not_ready_reason: String,
    /// The child's process ID. Null while no child is running.
    pub pid: Option<u32>,
    /// The supervisor's process ID.
    pub supervisor_pid: u32,
    /// The number of child restarts since the supervisor started.
    pub restarts: u32,
    /// With hibernation, the number of client connections that were closed because the API server
    /// was not ready within 9 s.
    #[serde(default)]
    pub wake_timeouts: u32,
    /// The instance's certificates. The certificate authority also lists its CAs, such as
    /// `ca-cluster`.
    pub certificates: Vec<CertificateStatus>,
    /// For each name in `credentials.files` whose files are not used, the file, its problem and the
    /// remedy. The child keeps the last valid copies. Omitted if empty.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rejected_files: BTreeMap<String, String>,
    /// For each set of shared keys, the generation that the instance has loaded.
    pub key_generations: BTreeMap<String, u64>,
    /// For each CA, the CA certificates that the instance uses. The map key is the CA's name, or
    /// `CA/CONSUMER` if the consumer is not the child, as in `cluster/kubeconfig`. A CA that
    /// comes from files is listed as `files/CA`, and no rotation waits for it. Omitted if empty.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub authorities: BTreeMap<String, AuthorityInUse>,
    /// The rotations of shared keys and CAs. Only the certificate authority reports them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rotations: Vec<RotationStatus>,
    /// The state of the backup. Only etcd-backup reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// What needs attention, in addition to what the other fields imply. See
    /// [Conditions](conditions.md). Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// The facts on which other instances and `pilothouse` base their decisions.
    #[serde(default, deserialize_with = "Signals::read")]
    pub signals: Signals,
    /// Component-specific text for people, such as the etcd member ID. Keys and wording can change
    /// in any release.
    pub details: BTreeMap<String, String>,
    /// A versioned document through which the replicas of a component coordinate. Only etcd has
    /// one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<BTreeMap<String, serde_json::Value>>"))]
    pub peer: Option<serde_json::Value>,
}

impl StatusDocument {
    /// Returns the fingerprints in the loaded trust bundle of a CA, whatever its source is.
    pub fn trusted(&self, authority: &str) -> Option<&Vec<String>> {
        let in_use =
            self.authorities.get(authority).or_else(|| self.authorities.get(&format!("files/{authority}")));
        in_use.map(|in_use| &in_use.trusted)
    }

    /// Returns whether the instance is ready, and is not asleep, waking or holding its requests.
    pub fn is_serving(&self) -> bool {
        self.ready
            && !self.holds_requests()
            && !matches!(self.state, State::Asleep | State::Waiting | State::Starting)
    }

    /// Returns whether an API server is ready only so that its requests wait for etcd's only member.
    pub fn holds_requests(&self) -> bool {
        self.ready && self.component == Component::KubeApiserver && self.signals.awaits_etcd
    }

    /// Returns whether the instance serves at least as well as `least`. Unknown signals never count.
    pub fn serves(&self, least: Serving) -> bool {
        self.is_serving() && self.signals.are_known() && self.signals.serving.is_none_or(|it| it >= least)
    }

    /// Returns whether the instance is known to work and to reach etcd's quorum, however slowly.
    pub fn is_working(&self) -> bool {
        self.serves(Serving::Slowly)
    }

    /// Returns whether the instance works, and has not been slow recently.
    pub fn is_responsive(&self) -> bool {
        self.serves(Serving::Promptly)
    }

    /// Returns whether another replica may rely on this one during a planned restart. A slow or sleeping
    /// instance counts, and so does one with unknown signals, because a rotation must not wait forever.
    pub fn can_take_over(&self) -> bool {
        self.ready && self.signals.serving != Some(Serving::No)
    }
}
