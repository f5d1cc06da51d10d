//! The steps from which the startup planner chooses.

use crate::MemberId;

/// The next startup step. After any step except `Start*`, `Wait*` and `Fail`, observe and plan
/// again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Query the peers, then plan again with the result.
    QueryPeers,
    /// Delete the volume's ID and identity, create the data directory, and write a new random ID.
    /// In this order, an interrupted preparation is repeated.
    PrepareVolume,
    /// Write a new random ID to a volume that has data.
    WriteVolumeId,
    /// Create the record with all desired members as initial members, unless it exists.
    CreateRecord,
    /// Re-create a lost record, with all desired members marked as started.
    RewriteRecord,
    /// Write the local member's entry with its volume ID, marked as not started.
    WriteRecordEntry,
    /// Delete the files of a start that never participated in the cluster.
    ClearLeftovers,
    /// Rename the data directory. Keep only the latest quarantined directory and the data of
    /// abandoned clusters. For [`QuarantineReason::Corrupt`], record that this was done.
    QuarantineData(QuarantineReason),
    /// Try to take the rejoin lock, which lets one member rejoin at a time.
    TakeRejoinLock,
    /// Release the rejoin lock.
    ReleaseRejoinLock,
    /// Remove the local member's old entry from the cluster.
    RemoveSelf(MemberId),
    /// Add the local member as a learner, and write its new identity to the volume.
    AddSelfAsLearner,
    /// Start with cluster state `new`, using the record's initial members and token.
    StartNew,
    /// Start with the existing data.
    StartExisting,
    /// Delete the identity, which is valid for one start only. Then start without data, with
    /// cluster state `existing` and these members (name, peer URL), which include the local member.
    StartJoining(Vec<(String, String)>),
    /// Wait, because another process runs as the local member. Then plan again.
    WaitForDuplicate,
    /// Wait, then plan again.
    Wait {
        /// Completes "waiting for ...".
        waiting_for: String,
        /// The observed state, and what an operator can do if it persists.
        detail: String,
    },
    /// Fail with a configuration error.
    Fail {
        /// What is wrong.
        problem: String,
        /// What the operator can do.
        remedy: String,
    },
}

/// Why data is quarantined. The planner never deletes data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuarantineReason {
    /// The cluster no longer lists the member that owns the data.
    Removed,
    /// etcd keeps crashing and reports damaged data, and a healthy quorum can provide a new copy.
    Corrupt,
    /// A recovery has replaced the data's cluster. Serving the data would create a second cluster.
    Abandoned,
}

pub(super) fn wait(waiting_for: impl Into<String>, detail: impl Into<String>) -> Step {
    Step::Wait { waiting_for: waiting_for.into(), detail: detail.into() }
}
