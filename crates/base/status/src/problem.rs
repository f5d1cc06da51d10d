//! What an instance reports when something needs attention. No I/O.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The most characters of a message or remedy. A message can quote a tenant's text.
const MAX_CHARS: usize = 1000;

/// Something that needs attention. A problem never makes a Pod unready by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// The kind of problem.
    pub reason: Reason,
    /// What is wrong, and with which object.
    pub message: String,
    /// What the operator can do. Empty if the problem ends by itself.
    pub remedy: String,
    /// The condition of the control plane that the problem changes.
    pub effect: Effect,
    /// What `pilothouse wait` does while the problem exists.
    pub on_wait: OnWait,
    /// The other instances that the problem is about. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub about: Vec<String>,
}

/// What a problem means for the control plane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Effect {
    /// Clients cannot read and write through the API.
    Unavailable,
    /// A change is being applied.
    Progressing,
    /// The cluster works. No condition changes.
    Notice,
    /// A part of the cluster does not work, or is at risk. An unknown effect counts as this one.
    #[serde(other)]
    Degraded,
}

/// What `pilothouse wait` does about a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum OnWait {
    /// It prints the problem, and does not wait for it.
    Report,
    /// It fails before its timeout, because the change cannot complete without the operator.
    Fail,
    /// It waits until the problem is gone. An unknown value counts as this one.
    #[serde(other)]
    Wait,
}

/// The kind of a problem. Likely causes come before their effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Reason {
    /// The value `paused` is set, so the control plane runs no Pods.
    Paused,
    /// etcd has raised an alarm, because it exceeded its quota or its members' data differs. Or a write
    /// to an external etcd fails.
    EtcdRejectsWrites,
    /// A node of the management cluster that runs Pods of the control plane is not ready.
    ManagementNodeNotReady,
    /// The disk of an etcd member flushes slowly, or not at all.
    EtcdDiskSlow,
    /// An API server works, but responds too slowly because of its load or a lack of CPU time.
    APIServerOverloaded,
    /// A new control plane does not start empty, because its store has a backup with the same name.
    EarlierBackupFound,
    /// A new control plane cannot restore its backup, or the restore needs a decision.
    RestoreFailing,
    /// etcd has no quorum or has not started yet, or an external etcd does not respond.
    EtcdUnavailable,
    /// No API server is ready and responds, or `pilothouse up` is not running.
    APIServerUnavailable,
    /// A new Pod does not start because of a changed or mistyped value. The old Pods keep serving.
    ChangeRejected,
    /// An object in etcd needs an encryption key or KMS plugin that an API server does not have, or the
    /// plugin fails to decrypt it.
    EncryptionKeyMissing,
    /// An API server passes its health checks, but cannot read objects from etcd. Its caches may be stale.
    APIServerStorageFailing,
    /// An update is not applied, because replacing a Pod would delete data.
    UpdateBlocked,
    /// The data directory of a running etcd member was deleted.
    EtcdDataDeleted,
    /// The volume claim of an etcd member is being deleted. The volume lasts only as long as the Pod.
    EtcdClaimDeleted,
    /// An etcd member cannot reach its volume.
    EtcdVolumeLost,
    /// A majority of the etcd members has lost its data, or an external etcd no longer has this control plane's.
    EtcdDataLost,
    /// An etcd member does not start, because its volume holds etcd data that the supervisor does not manage.
    EtcdForeignData,
    /// etcd denies the requests of a supervisor, or rejects its certificate. A restart does not help.
    EtcdAccessDenied,
    /// An etcd member without data cannot join, because a downgrade of etcd is enabled, or because another
    /// process still runs as that member.
    EtcdJoinBlocked,
    /// A downgrade of etcd is enabled. Until it ends, a member that loses its data cannot rejoin.
    EtcdDowngradeEnabled,
    /// The failure of one node would cost etcd its quorum. This is only a notice if
    /// `spreadOverNodes` is `None` for etcd.
    EtcdMembersShareNode,
    /// An etcd member needs a defragmentation that has failed or cannot finish.
    DefragmentationFailed,
    /// A Pod does not respond, and cannot be evicted.
    EvictionBlocked,
    /// A certificate or key file is invalid, or a server rejects the credentials of an instance.
    CredentialsRejected,
    /// The kernel has killed a process for lack of memory in the last 10 minutes.
    OutOfMemory,
    /// The live heap of a process takes half of its memory limit or more.
    MemoryNearLimit,
    /// In the last 10 minutes, a kubelet has evicted a Pod within an hour of its creation.
    PodsEvicted,
    /// An instance cannot connect to the API of the hosted cluster or of the management cluster.
    ConnectionFailed,
    /// A replica has crashed, does not respond or is no longer ready, or its start takes too long.
    InstanceNotReady,
    /// The hosted cluster denies requests of the control plane, for example by RBAC or an admission webhook.
    RequestsDenied,
    /// No replica of a controller manager or the scheduler leads, or a replica cannot read the leader Lease.
    NoLeader,
    /// A step of a change has not advanced for 2 minutes.
    Stalled,
    /// An API server still uses its previous encryption keys.
    ConfigurationNotLoaded,
    /// A Secret or record of the control plane cannot be read or written.
    StateNotStored,
    /// A certificate or CA is due for renewal, and is not renewed.
    CertificateNotRenewed,
    /// An object cannot be encrypted with the new key, so a rotation cannot finish.
    ReencryptionFailed,
    /// Aggregated API servers may still trust a retired CA, so a rotation cannot finish.
    RetiredCATrusted,
    /// A revoked scoped kubeconfig may still have its roles.
    RevocationBlocked,
    /// The cluster had a backup, and a change of values has ended it without consent.
    BackupEnded,
    /// A value protects less than before, without consent. Pilothouse deletes nothing because of it.
    ProtectionRemoved,
    /// A setting protects nothing, such as an encrypted resource that does not exist. This is only a notice
    /// if a CRD can still add the resource.
    ProtectionIneffective,
    /// The backup has failed its verification.
    BackupDamaged,
    /// A task of the backup keeps failing.
    BackupFailing,
    /// The control plane is paused, and etcd-backup has not confirmed that it stored the last write.
    BackupIncomplete,
    /// The store has a newer timeline with the name of this control plane, as after a rehearsed restore.
    BackupAmbiguous,
    /// Another server responds at a host name of the control plane.
    HostNameTaken,
    /// An API server has not reached an issuer in `apiServer.jwtAuthenticators` since it started.
    OIDCIssuerUnreachable,
    /// Most nodes have stopped sending heartbeats, while the API's address fails or the control plane is
    /// asleep. Their Nodes can still be `Ready`.
    NodesUnreachable,
    /// No konnectivity agent is ready, and a new one must pass a fail-closed webhook that needs an agent.
    WebhookBlocksTunnel,
    /// The add-ons or kubeadm's objects are not applied, or nodes have no usable address. A DNS name that
    /// does not resolve is only a notice while cluster-bootstrap is ready.
    NodeObjectsFailed,
    /// A manifest cannot be read or applied.
    ManifestFailed,
    /// A Node is not ready.
    NodesNotReady,
    /// A restore has removed Nodes whose machines may still run. A CA rotation waits for them.
    NodesMissing,
    /// The cluster has nodes, and CoreDNS has no ready Pod.
    DNSUnavailable,
    /// An add-on lacks ready Pods.
    AddonNotReady,
    /// The cluster has ready nodes, and no konnectivity agent is connected.
    NoKonnectivityAgent,
    /// The API server cannot call a fail-closed webhook for Pods or replica sets. This is only a notice if the
    /// webhook responds with an error, or has no node to run on yet.
    WebhookUnavailable,
    /// The outage guard or the checks of the nodes and add-ons fail.
    NodesNotMonitored,
    /// A kubelet's certificate request is not approved or not recorded.
    KubeletCertificatePending,
    /// A kubelet is newer than the control plane.
    KubeletTooNew,
    /// A scoped kubeconfig lacks one of its roles.
    KubeconfigNotBound,
    /// The objects of Cluster API are missing, wrong or cannot be updated. A missing Cluster is only a
    /// notice while there are no nodes.
    ClusterAPIFailed,
    /// Instances are being started, replaced or removed.
    RollingOut,
    /// etcd does not report its desired number of voting members.
    EtcdMembersChanging,
    /// A volume of etcd does not have the size or the class of `etcd.storage` yet. This is only a notice for a
    /// volume that no change is waiting for.
    EtcdVolumesOutdated,
    /// A child has to restart to load new certificates, keys or a memory limit.
    RestartPending,
    /// Manifests, add-ons or routes are being applied or checked.
    ApplyingObjects,
    /// The revocation of a kubeconfig is not applied or backed up yet. A new cluster-bootstrap Pod also reports this
    /// until it has checked the bindings.
    RevocationPending,
    /// A rotation of keys or CAs is running. `wait --ignore-rotations` does not wait for it.
    RotationInProgress,
    /// A Node is less than 5 minutes old, and it or its add-ons are not ready yet.
    NodesJoining,
    /// An API server has recently queued or rejected requests, because clients sent too many at once.
    ClientsThrottled,
    /// An aggregated API does not respond, so namespaces cannot be deleted.
    APIServiceUnavailable,
    /// A setting applies only after the next rotation. A restore can bring back objects from before it.
    RotationNeeded,
    /// The components emulate the previous Kubernetes version.
    EmulatingVersion,
    /// Clients have requested APIs that a later Kubernetes version removes.
    DeprecatedAPIsInUse,
    /// If all konnectivity agents stop, a fail-closed webhook will block the new ones.
    WebhookCanBlockTunnel,
    /// In the last 24 hours, an etcd member has replaced its damaged data. Its disk may be failing.
    EtcdDataRepaired,
    /// One CA signs the certificates of etcd's peers and of its clients, so a client can act as a member.
    EtcdPeerCAShared,
    /// A supervisor cannot release its leader Lease.
    SlowFailover,
    /// The cluster uses konnectivity, and has no nodes.
    NoNodes,
    /// A reason of a newer version of Pilothouse.
    #[serde(other)]
    Unknown,
}

impl Reason {
    /// Returns whether problems of this kind have so many causes that their remedy can only be general. The
    /// instance's log then has more.
    pub fn has_open_cause(self) -> bool {
        matches!(
            self,
            Self::APIServerStorageFailing
                | Self::CertificateNotRenewed
                | Self::ClusterAPIFailed
                | Self::ConnectionFailed
                | Self::CredentialsRejected
                | Self::NodesNotMonitored
                | Self::ReencryptionFailed
                | Self::StateNotStored
        )
    }

    /// Returns what a problem of this kind means for the conditions and for `pilothouse wait`. That
    /// command does not wait for problems that a tenant can cause, unless they block the operator's
    /// change or leave the controllers without a leader
    /// (`docs/design/supervisors.md#problems-and-conditions`).
    fn consequences(self) -> (Effect, OnWait) {
        match self {
            Self::Paused => (Effect::Unavailable, OnWait::Report),
            Self::EarlierBackupFound => (Effect::Unavailable, OnWait::Fail),
            // The download is repeated, and a corrected value reaches it only with the next etcd Pod.
            Self::RestoreFailing => (Effect::Unavailable, OnWait::Wait),
            Self::EtcdRejectsWrites | Self::EtcdUnavailable | Self::APIServerUnavailable => {
                (Effect::Unavailable, OnWait::Wait)
            }
            Self::ChangeRejected | Self::UpdateBlocked | Self::BackupEnded | Self::ProtectionRemoved => {
                (Effect::Degraded, OnWait::Fail)
            }
            Self::ManagementNodeNotReady
            | Self::EtcdDataDeleted
            | Self::EtcdVolumeLost
            | Self::EtcdDataLost
            | Self::EtcdForeignData
            | Self::EtcdAccessDenied
            | Self::EtcdJoinBlocked
            | Self::EvictionBlocked
            | Self::CredentialsRejected
            | Self::PodsEvicted
            | Self::ConnectionFailed
            | Self::InstanceNotReady
            | Self::NoLeader
            | Self::Stalled
            | Self::ConfigurationNotLoaded
            | Self::StateNotStored
            | Self::RevocationBlocked
            | Self::HostNameTaken
            | Self::OIDCIssuerUnreachable
            | Self::ManifestFailed
            | Self::Unknown => (Effect::Degraded, OnWait::Wait),
            Self::RequestsDenied
            | Self::EtcdDiskSlow
            | Self::APIServerOverloaded
            | Self::APIServerStorageFailing
            | Self::OutOfMemory
            | Self::MemoryNearLimit
            | Self::EtcdClaimDeleted
            | Self::EtcdMembersShareNode
            | Self::EtcdDowngradeEnabled
            | Self::DefragmentationFailed
            | Self::CertificateNotRenewed
            | Self::EncryptionKeyMissing
            | Self::ReencryptionFailed
            | Self::RetiredCATrusted
            | Self::ProtectionIneffective
            | Self::BackupDamaged
            | Self::BackupFailing
            | Self::BackupIncomplete
            | Self::BackupAmbiguous
            | Self::NodesUnreachable
            | Self::WebhookBlocksTunnel
            | Self::NodeObjectsFailed
            | Self::NodesNotReady
            | Self::NodesMissing
            | Self::DNSUnavailable
            | Self::AddonNotReady
            | Self::NoKonnectivityAgent
            | Self::WebhookUnavailable
            | Self::NodesNotMonitored
            | Self::KubeletCertificatePending
            | Self::KubeletTooNew
            | Self::KubeconfigNotBound
            | Self::ClusterAPIFailed => (Effect::Degraded, OnWait::Report),
            Self::RollingOut
            | Self::EtcdMembersChanging
            | Self::EtcdVolumesOutdated
            | Self::RestartPending
            | Self::ApplyingObjects
            | Self::RevocationPending
            | Self::RotationInProgress => (Effect::Progressing, OnWait::Wait),
            Self::NodesJoining => (Effect::Progressing, OnWait::Report),
            Self::ClientsThrottled
            | Self::APIServiceUnavailable
            | Self::RotationNeeded
            | Self::EmulatingVersion
            | Self::DeprecatedAPIsInUse
            | Self::WebhookCanBlockTunnel
            | Self::EtcdDataRepaired
            | Self::EtcdPeerCAShared
            | Self::SlowFailover
            | Self::NoNodes => (Effect::Notice, OnWait::Report),
        }
    }
}

impl Effect {
    /// Returns whether something is broken or at risk, as opposed to progress and notices.
    pub fn is_fault(self) -> bool {
        matches!(self, Self::Unavailable | Self::Degraded)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

impl Problem {
    /// Creates a problem with the consequences of its reason. Write both texts like error messages:
    /// in lower case, and without a final period. Each is cut to one line of 1,000 characters.
    pub fn new(reason: Reason, message: impl AsRef<str>, remedy: impl AsRef<str>) -> Self {
        let (effect, on_wait) = reason.consequences();
        Self {
            reason,
            message: one_line(message.as_ref()),
            remedy: one_line(remedy.as_ref()),
            effect,
            on_wait,
            about: Vec::new(),
        }
    }

    /// Names the other instances that the problem is about.
    #[must_use]
    pub fn about(self, instances: Vec<String>) -> Self {
        Self { about: instances, ..self }
    }

    /// Creates a [`Reason::ChangeRejected`] from an error message that has no separate remedy.
    pub fn rejected(why: &str) -> Self {
        Self::new(Reason::ChangeRejected, why, "correct the value, or undo the change")
    }
}

/// Cuts `text` to [`MAX_CHARS`], and replaces line breaks and other control characters with spaces.
fn one_line(text: &str) -> String {
    // A cut could separate a password from the `@` by which it is recognized.
    let hidden = base_telemetry::hide_passwords(text);
    format!("{hidden:.MAX_CHARS$}").replace(char::is_control, " ")
}
