//! The errors of the commands for local and hosted control planes.

/// A command could not be carried out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error(transparent)]
    State(#[from] crate::local::StateError),
    #[error(transparent)]
    Hosted(#[from] crate::status::HostedError),
    #[error(transparent)]
    Access(#[from] crate::access::AccessError),
    #[error(transparent)]
    Health(#[from] net::health::HealthClientError),
    #[error(transparent)]
    File(#[from] base_fs::FileError),
    #[error(transparent)]
    Log(#[from] crate::local::LogError),
    #[error(transparent)]
    Rotate(#[from] crate::local::RotateError),
    #[error(transparent)]
    Revoke(#[from] crate::local::RevokeError),
    #[error(transparent)]
    Backup(#[from] crate::backup::BackupError),
    #[error(transparent)]
    BackupService(#[from] backup::service::control::Unreachable),
    #[error("cannot read {path}; `{up}` writes it during the first start")]
    NoKubeconfig { path: String, up: String, source: std::io::Error },
    #[error("this control plane has no backup; set the value backup.url, or read a store with --store-url")]
    NoBackup,
    #[error("no certificate authority reports the current sequence number; `{status}` shows why")]
    NoSequenceNumber { status: String },
    #[error("cannot read {0} of the logs")]
    MissingLogs(usize),
    #[error("neither XDG_STATE_HOME nor HOME is set; set one of them")]
    NoHome,
    #[error("timed out after {timeout:?}, waiting for:\n  {}", outstanding.join("\n  "))]
    Incomplete { timeout: std::time::Duration, outstanding: Vec<String> },
    #[error("the change cannot complete:\n\n{}", .0.trim_end())]
    Blocked(String),
}
