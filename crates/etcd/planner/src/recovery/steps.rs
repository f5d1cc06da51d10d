//! The steps of an allowed recovery.
//!
//! Each step depends only on the volume and the cluster record, so a recovery resumes after a
//! crash. Updating the record is the commit point: before it the recovery can be abandoned, and
//! after it the recovery must finish.

use serde::{Deserialize, Serialize};

use crate::observation::Data;

/// The data that the new cluster starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RecoverySource {
    /// The local member's data.
    OwnData,
    /// A snapshot file.
    Snapshot,
    /// No data: all members bootstrap an empty cluster.
    Nothing,
}

/// The progress of a recovery. It is stored on the volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// The request was allowed, and nothing has changed yet.
    Requested,
    /// The new data directory exists next to the old one.
    Built,
    /// The record names the new cluster.
    Switched,
}

/// The state of the cluster record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordState {
    /// No record exists.
    Absent,
    /// The record was read.
    Present {
        /// The nonce of the last recovery that updated the record.
        recovery: Option<String>,
    },
    /// It cannot be read, for this reason.
    Unreadable(String),
}

/// Whether the recovery is allowed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The request has not been validated in this round.
    Unchecked,
    /// The request is valid.
    Allowed,
    /// The request is rejected for this reason.
    Rejected(String),
}

/// All that the next step depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryProgress {
    /// The unique ID of this recovery.
    pub nonce: String,
    /// The data that the new cluster starts with.
    pub source: RecoverySource,
    /// The stored progress.
    pub phase: Phase,
    /// The recovery nonce that the record held when this recovery was allowed.
    pub previous: Option<String>,
    /// The current state of the record.
    pub record: RecordState,
    /// The state of the data directory.
    pub data: Data,
    /// Whether the new data directory exists.
    pub built: bool,
    /// Whether etcd has replayed its log into the database, or failed to, since the supervisor
    /// started.
    pub replayed: bool,
    /// Whether the recovery is still allowed.
    pub verdict: Verdict,
}

/// The next recovery step. After any step except `LetEtcdReplay`, `Abandon` and `Finish`, observe
/// and plan again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecoveryStep {
    /// Query all members and validate the request again.
    Validate,
    /// Return to [`Phase::Requested`], delete the new data directory, and start etcd on the old
    /// data once more, so that all committed log entries reach the database.
    LetEtcdReplay,
    /// Build the new data directory from scratch, then store [`Phase::Built`].
    Build,
    /// Switch the record to the new cluster, if it still holds the previous nonce.
    SwitchRecord,
    /// Store [`Phase::Switched`].
    MarkSwitched,
    /// Quarantine the old data directory.
    QuarantineData,
    /// Delete the old identity and move the new data directory into place.
    InstallData,
    /// Try again later. The record is unreadable and may already hold this recovery's nonce.
    Wait(String),
    /// Delete the recovery marker, then the new data directory. Nothing else has changed.
    Abandon(String),
    /// Delete the recovery marker. The recovery is complete.
    Finish,
}

/// Decides the next step.
pub fn next_recovery_step(now: &RecoveryProgress) -> RecoveryStep {
    let is_committed =
        matches!(&now.record, RecordState::Present { recovery } if recovery.as_ref() == Some(&now.nonce));
    match now.phase {
        Phase::Switched => after_the_switch(now),
        // The record was switched, but the phase was not stored yet.
        _ if is_committed => RecoveryStep::MarkSwitched,
        Phase::Requested | Phase::Built => before_the_switch(now),
    }
}

/// Plans the steps after the commit point, which move the new data into place.
fn after_the_switch(now: &RecoveryProgress) -> RecoveryStep {
    if now.source == RecoverySource::Nothing {
        return RecoveryStep::Finish;
    }
    match (now.built, now.data) {
        // The new data directory is already in place.
        (false, _) => RecoveryStep::Finish,
        (true, Data::NoDirectory) => RecoveryStep::InstallData,
        (true, _) => RecoveryStep::QuarantineData,
    }
}

/// Plans the steps up to the commit point. The recovery can still be abandoned.
fn before_the_switch(now: &RecoveryProgress) -> RecoveryStep {
    match &now.record {
        // The update may have succeeded even though its response was lost.
        RecordState::Unreadable(why) if now.phase == Phase::Built => return RecoveryStep::Wait(why.clone()),
        RecordState::Present { recovery } if *recovery != now.previous => {
            return RecoveryStep::Abandon("another recovery finished first".to_owned());
        }
        _ => {}
    }

    // The new cluster is built from etcd's database, which may still lack committed log entries.
    if now.source == RecoverySource::OwnData && !now.replayed && now.data == Data::Present {
        return RecoveryStep::LetEtcdReplay;
    }

    match &now.verdict {
        Verdict::Unchecked => return RecoveryStep::Validate,
        Verdict::Rejected(why) => return RecoveryStep::Abandon(why.clone()),
        Verdict::Allowed => {}
    }

    let nothing_to_build = now.source == RecoverySource::Nothing;
    if now.phase == Phase::Built && (now.built || nothing_to_build) {
        RecoveryStep::SwitchRecord
    } else {
        RecoveryStep::Build
    }
}
