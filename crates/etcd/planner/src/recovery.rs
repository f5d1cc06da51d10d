//! Plans the manual recovery from a permanently lost majority: whether it is allowed, what may be
//! lost, and which steps it takes. The operator must name the lost members. No I/O.

mod credentials;
mod report;
mod revision;
mod steps;
#[cfg(test)]
mod tests;
mod validation;

pub use credentials::CredentialUpdate;
pub use report::report;
pub use revision::{DEFAULT_BUMP_REVISION, first_revision};
use serde::{Deserialize, Serialize};
pub use steps::{Phase, RecordState, RecoveryProgress, RecoveryStep, Verdict, next_recovery_step};
pub use validation::{Rejection, validate};

pub use self::steps::RecoverySource;
use crate::ClusterId;
use crate::observation::{Data, PeerVolume};
use crate::quorum::has_quorum;

/// An operator's request for a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryRequest {
    /// The data that the new cluster starts with.
    pub source: RecoverySource,
    /// The members that the operator declares permanently lost.
    pub lost: Vec<String>,
    /// The members whose data the operator discards, even if it is newer.
    pub discard_data: Vec<String>,
}

/// How recent a member's data is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The cluster ID. Positions in different clusters cannot be compared.
    pub cluster: ClusterId,
    /// The revision of the member's store.
    pub revision: i64,
    /// The applied raft index. `None` if etcd does not respond and the revision was read from disk.
    pub applied: Option<u64>,
}

/// The state against which a request is validated. It must be at most a few seconds old.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryView {
    /// The name of the local member, which received the request.
    pub me: String,
    /// The state of the local data directory.
    pub data: Data,
    /// Whether the local member serves with quorum.
    pub serves: bool,
    /// The local member's position, if known.
    pub position: Option<Position>,
    /// All other members that are desired or that the local member lists as voters.
    pub others: Vec<OtherMember>,
    /// The state of the cluster record.
    pub record: RecordState,
    /// The version of etcdutl, or why it is unavailable.
    pub etcdutl: Result<String, String>,
    /// The content of the snapshot file, or why it is invalid. `None` if no file was given.
    pub snapshot: Option<Result<SnapshotContent, String>>,
    /// Says why the member's etcd cannot read the snapshot, if their versions do not fit.
    pub version_mismatch: Option<String>,
    /// Describes the shortage if the volume cannot hold a second copy of the data.
    pub space_shortage: Option<String>,
}

/// The observed state of another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherMember {
    /// The member name.
    pub name: String,
    /// The state of the member's volume.
    pub report: PeerVolume,
    /// Whether the member's etcd responds.
    pub etcd_answers: bool,
    /// Whether the member serves with quorum.
    pub serves: bool,
    /// The member's position, if its etcd reported one.
    pub position: Option<Position>,
}

/// A summary of a snapshot file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotContent {
    /// The revision at which it was taken.
    pub revision: i64,
    /// The number of keys, including old revisions.
    pub keys: u64,
    /// The file size. It is 0 for a staged backup, whose keys and bytes are not counted.
    pub bytes: u64,
    /// The version of the etcd that wrote it. `None` before etcd 3.6.
    pub version: Option<String>,
}

impl RecoveryView {
    /// Whether the members with data would form a quorum if all their data is intact.
    fn has_data_of_a_quorum(&self) -> bool {
        let others = self.others.iter().filter(|other| other.has_data()).count();
        has_quorum(others + usize::from(self.data == Data::Present), self.others.len() + 1)
    }
}

impl OtherMember {
    /// Whether the member is known to have data: its supervisor says so, or its etcd responds.
    fn has_data(&self) -> bool {
        self.report == PeerVolume::Data || self.etcd_answers
    }
}
