//! The errors of `pilothouse restore`.

use backup::service::in_place::NotStored;
use supervisor_runtime::channel::ChannelError;

use super::rules::Rejection;

/// A step of a restore has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    Command(#[from] crate::commands::CommandError),
    #[error(transparent)]
    Management(#[from] crate::backup::BackupError),
    #[error(transparent)]
    Dependents(#[from] crate::backup::DependentsError),
    #[error(transparent)]
    State(#[from] crate::local::StateError),
    #[error(transparent)]
    File(#[from] base_fs::FileError),
    #[error(transparent)]
    Config(#[from] supervisor_runtime::config::ConfigError),
    #[error("cannot read the settings record")]
    Settings(#[from] supervisor_runtime::records::NotSettings),
    #[error(
        "the settings record is missing, so the API servers could not start again; to rebuild it, run \
         `pilothouse down` and `pilothouse up`, or delete the empty ConfigMap of a release"
    )]
    NoSettings,
    #[error(transparent)]
    Keys(#[from] pki_authority::ImportError),
    #[error(transparent)]
    EncryptionKeys(#[from] supervisor_flags::EncryptionKeyError),
    #[error("cannot open the current keys; pass an identity whose public key is in backup.recipients")]
    Identity(#[from] pki_age::AgeError),
    #[error(
        "cannot open the keys of that state; add an identity whose public key was in backup.recipients at that \
         time to the identity file, or choose another state"
    )]
    TargetKeys(#[source] pki_age::AgeError),
    #[error("{instance}")]
    Instance { instance: String, source: ChannelError },
    #[error("cannot connect to {0}, or the connection was closed; check `pilothouse status`, and try again")]
    Unreachable(String),
    #[error(
        "the control plane has no running {0}; it must have the value backup.url, and must not be stopped or \
         paused"
    )]
    NotRunning(base_names::Component),
    #[error("cannot stop {0}; run the command as the user who started the control plane")]
    Stop(String),
    #[error(
        "the release is fenced for a move; if no copy of it runs elsewhere, run `pilothouse unfence` first"
    )]
    Moved,
    #[error("an interrupted restore has stopped the API servers; add --yes to continue, or run `{0}`")]
    Interrupted(String),
    #[error("the keys, version or settings of the API servers have changed meanwhile; run the command again")]
    KeysChanged,
    #[error(
        "cannot store the current state (repair the backup, or add --discard-data to restore without an undo)"
    )]
    NoUndo(#[source] NotStored),
    #[error("the etcd members do not agree on the current cluster yet")]
    Undecided,
    #[error("the etcd member has aborted the restore; run the command again")]
    Aborted,
    #[error("the API servers are still stopped (run the command again, or run `{unfence}`)")]
    StillFenced { unfence: String, source: Box<Self> },
    #[error("the data was not changed")]
    Unchanged(#[source] Box<Self>),
    #[error("the data is restored, but the control plane is not healthy yet")]
    Unhealthy(#[source] Box<Self>),
}

impl RestoreError {
    pub(super) fn is_busy(&self) -> bool {
        matches!(self, Self::Instance { source: ChannelError::Busy, .. })
    }

    pub(super) fn unchanged(self) -> Self {
        Self::Unchanged(Box::new(self))
    }
}
