//! The error of a startup or recovery step.

use etcd_api::EtcdError;
use net::management_api::ManagementError;

use crate::record::RecordError;
use crate::volume::VolumeError;

/// A failed step. The supervisor reports it, then observes and plans again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error("cannot read the members' Pods from the management cluster: {}", .0.summary())]
    Management(ManagementError),
    #[error("no other member has a quorum any more")]
    NoQuorum,
    #[error("the rejoin lock is held by {0}")]
    LockHeld(String),
}
