//! The messages between `pilothouse restore` and an etcd supervisor
//! (`docs/design/backup.md#restore-in-place`).
//!
//! The supervisor first sends a [`MemberState`]. It then responds to each [`Request`], which must come in
//! the order of their definition. Nothing is replaced before [`Request::Commit`]. The restore of one
//! namespace ends with [`Request::Namespace`] instead.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::staging::Summary;

/// A member does not write the cluster record later than this after [`Request::Commit`].
pub const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// How much data an instance collects before it sends a chunk. Each chunk costs a round trip between the
/// command and the management cluster.
pub const CHUNK_BYTES: usize = 2 << 20;

/// The state of a member that has no unfinished recovery and no data of a replaced cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberState {
    /// The number of desired members, or of the voters if a scale-down has not removed them yet.
    pub members: usize,
    /// The minor version of its etcd, such as `3.7`.
    pub version: Option<String>,
    /// Whether the member serves with a quorum.
    pub serves: bool,
    /// Whether its volume has data.
    pub has_data: bool,
    /// The ID of the last recovery or restore, from the cluster record.
    pub recovery: Option<String>,
}

/// What a restore is about to send.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Transfer {
    /// The content of the snapshot.
    pub summary: Summary,
    /// The size of the snapshot.
    pub snapshot_bytes: u64,
}

/// A request to an etcd supervisor.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Request {
    /// Check the version and the free space.
    Begin {
        /// What follows.
        transfer: Transfer,
        /// Whether older quarantined data may be deleted to make space.
        may_reclaim: bool,
    },
    /// Append the data to the snapshot. Empty data ends the snapshot, and starts a private etcd on it.
    Snapshot,
    /// Apply the changes in the data to the private etcd. Also allowed between the reads.
    Apply,
    /// Respond with the next objects of the running cluster, or with empty data at their end.
    ReadCurrent,
    /// Like [`Self::ReadCurrent`], for the private etcd.
    ReadRestored,
    /// A step in the restore of one namespace.
    Namespace(NamespaceRequest),
    /// Stop the private etcd, and sync its data.
    Finish,
    /// Replace the cluster with the restored data.
    Commit {
        /// The ID under which the cluster record lists this restore.
        id: String,
        /// Whether the command knows that etcd serves. If not, it has not tried to store the last write,
        /// and the commit fails if a member serves.
        may_serve: bool,
    },
}

/// A request for the restore of one namespace. The requests can come in any order.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum NamespaceRequest {
    /// Respond with the next [entries](crate::Entry) after the key in the data, or with none at their end.
    Scan {
        /// The database to read.
        source: Source,
        /// The value of `--etcd-prefix`.
        prefix: String,
        /// `None` selects the cluster-scoped objects.
        namespace: Option<String>,
    },
    /// Respond with the states of the first entries in the data.
    LookUp {
        /// The database to read.
        source: Source,
    },
    /// Respond with the bytes that the running cluster has left of its quota, if it has one.
    Room,
    /// Write the entries in the data to the running cluster, unless one of their keys has changed. Respond
    /// with the revision of the write, if there was one.
    Write,
}

/// One of the two databases of a restore.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// The private etcd.
    Restored,
    /// The running cluster.
    Current,
}
