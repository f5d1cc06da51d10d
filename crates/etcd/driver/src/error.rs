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
    #[error("cannot take the rejoin lock: {0}")]
    Lock(EtcdError),
}

impl StepError {
    /// Whether etcd has denied the supervisor's request.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, Self::Etcd(error) | Self::Lock(error) if error.is_denied())
    }

    /// What the next attempt needs, phrased to follow "waiting for".
    pub(crate) fn waiting_for(&self) -> &'static str {
        match self {
            Self::Volume(_) => "a usable data volume",
            Self::Record(_) => "the cluster record",
            Self::Etcd(_) => "etcd to accept a change of its members",
            Self::Management(_) => "the management cluster",
            Self::NoQuorum => "a quorum of the other members",
            Self::LockHeld(_) => "another member to finish joining",
            Self::Lock(_) => "etcd to accept writes, so that this member can join",
        }
    }
}
