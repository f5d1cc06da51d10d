//! The input of the startup planner: the state of the volume, the cluster record and the peers.

use std::time::Duration;

use crate::{ClusterId, MemberId};

/// A member that should exist according to the supervisor's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredMember {
    /// The instance name.
    pub name: String,
    /// The URL for peer traffic.
    pub peer_url: String,
    /// The URL for gRPC clients.
    pub client_url: String,
}

/// Everything that the supervisor observed in one planning round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// The local member's name.
    pub me: String,
    /// All desired members, including the local member.
    pub desired: Vec<DesiredMember>,
    /// The local volume.
    pub volume: Volume,
    /// The cluster record, which is stored outside the volumes.
    pub record: Record,
    /// The peers' state, or `None` if they were not queried in this round.
    pub live: Option<LiveView>,
    /// The cluster in which the local member holds the rejoin lock. The lock is not valid in any
    /// other cluster, such as one that was bootstrapped again after losing all data.
    pub rejoin_lock: Option<ClusterId>,
    /// Recent crashes of the local etcd.
    pub crashes: Crashes,
    /// Whether another process runs as the local member. See [`NameOwner::shows_duplicate`].
    pub has_duplicate: bool,
}

/// What answers at the addresses of a member whose supervisor has no data and runs no etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameOwner {
    /// An etcd with the listed member ID, or a supervisor that has the member's name and data.
    AnotherProcess,
    /// The supervisor that asks.
    ThisSupervisor,
    /// Neither of them.
    Unknown,
}

impl NameOwner {
    /// Returns whether another process runs as the member, given the previous result.
    ///
    /// A duplicate that stops answering may only be restarting. It is gone once its address leads to
    /// this supervisor.
    pub fn shows_duplicate(self, had_duplicate: bool) -> bool {
        match self {
            Self::AnotherProcess => true,
            Self::ThisSupervisor => false,
            Self::Unknown => had_duplicate,
        }
    }
}

/// The state of the local volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// The random ID that a supervisor wrote to the volume. `None` for a new or wiped volume.
    pub id: Option<String>,
    /// The state of etcd's data directory.
    pub data: Data,
    /// The owner of the data, once its IDs are known.
    pub identity: Option<Identity>,
    /// Whether the volume is too full to start receiving a new copy of the data.
    pub full: bool,
}

/// The state of the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// The directory does not exist. It is created before the volume ID is written, so if the
    /// volume has an ID, the directory was deleted.
    NoDirectory,
    /// An empty directory.
    Empty,
    /// Files without a write-ahead log: etcd exited before it participated in the cluster.
    Leftovers,
    /// A write-ahead log exists: the member has participated in the cluster.
    Present,
}

/// The member that owns the data on a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The instance name of the member.
    pub name: String,
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The member ID.
    pub member: MemberId,
}

/// The parts of the cluster record that concern the local member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// No record exists.
    Absent,
    /// The record was read.
    Present {
        /// The name and peer URL of each member that bootstraps the cluster.
        initial_members: Vec<(String, String)>,
        /// The local member's entry.
        mine: Option<RecordEntry>,
        /// The current cluster's ID, once a member has recorded it.
        cluster: Option<ClusterId>,
        /// Clusters that a recovery has abandoned.
        abandoned: Vec<ClusterId>,
    },
    /// The record cannot be read. The text gives the reason and a remedy.
    Unreadable(String),
}

/// A member's entry in the cluster record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordEntry {
    /// The ID of the member's volume, if known.
    pub volume_id: Option<String>,
    /// Whether the member has ever served.
    pub started: bool,
}

/// The result of querying the peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveView {
    /// The member list from a linearizable read, or `None` if no peer has quorum.
    pub quorum: Option<Quorum>,
    /// All other desired members, plus surplus members that still exist. A surplus member may hold
    /// data that the local member needs.
    pub peers: Vec<PeerView>,
}

/// The result of a linearizable member list request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    /// The cluster that answered.
    pub cluster: ClusterId,
    /// The cluster's members.
    pub members: Vec<ListedMember>,
}

/// A member as etcd lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedMember {
    /// The member ID.
    pub id: MemberId,
    /// The member name. Empty for a member that was added but never started.
    pub name: String,
    /// The URLs for peer traffic.
    pub peer_urls: Vec<String>,
    /// The URLs for clients. Empty until the member has started.
    pub client_urls: Vec<String>,
    /// Whether the member has published its client URLs, which proves that it has run. A name does
    /// not prove this, because initial members have one from the start.
    pub started: bool,
    /// Whether the member is a learner.
    pub learner: bool,
}

/// The observed state of one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerView {
    /// The member name.
    pub name: String,
    /// Whether the peer's etcd responds, with or without quorum.
    pub etcd_answers: bool,
    /// The state of the peer's volume.
    pub report: PeerVolume,
}

/// The state of a peer's volume, as reported by its supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerVolume {
    /// The supervisor's address is not configured.
    NoEndpoint,
    /// The supervisor did not respond, or has not inspected its volume yet.
    Unresponsive,
    /// The volume has no data.
    Empty,
    /// The volume has data.
    Data,
}

/// Crashes of the local etcd since it last served.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Crashes {
    /// The number of consecutive crashes.
    pub count: u32,
    /// The time since the last crash.
    pub since_last: Duration,
    /// Whether the data was already quarantined because of these crashes.
    pub data_was_quarantined: bool,
    /// The exit status and the error of the last crash.
    pub last_exit: String,
}

impl Volume {
    /// Whether the volume has data that no supervisor has started yet. A supervisor writes the volume's ID
    /// before its first start.
    pub fn is_taken_over(&self) -> bool {
        self.data == Data::Present && self.id.is_none() && self.identity.is_none()
    }
}

impl ListedMember {
    /// Whether this entry belongs to the desired member, by peer URL or by name.
    pub fn matches(&self, desired: &DesiredMember) -> bool {
        self.peer_urls.contains(&desired.peer_url) || self.name == desired.name
    }
}

impl Quorum {
    /// The number of voting members.
    pub fn voters(&self) -> usize {
        self.members.iter().filter(|member| !member.learner).count()
    }
}
