//! The error type of this crate.

use std::path::PathBuf;
use std::time::Duration;

/// A result with a [`ClusterError`].
pub type Result<T> = std::result::Result<T, ClusterError>;

/// An error in starting or operating a management cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The options are invalid, or the host lacks a requirement.
    #[error("{0}")]
    Options(String),
    /// The cluster does not exist.
    #[error("no management cluster runs in {}; start one with `cargo xtask management-cluster up`", directory.display())]
    Absent {
        /// The state directory.
        directory: PathBuf,
    },
    /// A node does not exist or is in the wrong state.
    #[error("{node} {problem}")]
    Node {
        /// The node's name.
        node: String,
        /// What is wrong.
        problem: String,
    },
    /// Reading or writing a state file failed.
    #[error(transparent)]
    File(#[from] base_fs::FileError),
    /// A system call on a path failed.
    #[error("cannot {what} {}", path.display())]
    Path {
        /// The operation, as a verb.
        what: &'static str,
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// A state file is damaged.
    #[error("{} is damaged; remove the cluster with `cargo xtask management-cluster down`", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: serde_json::Error,
    },
    /// A command could not be run.
    #[error("cannot run `{line}`")]
    Command {
        /// The command.
        line: String,
        /// The cause.
        #[source]
        source: base_process::CaptureError,
    },
    /// A command failed.
    #[error("`{line}` failed ({ending}): {text}")]
    Failed {
        /// The command.
        line: String,
        /// The exit status.
        ending: String,
        /// The end of the command's output.
        text: String,
    },
    /// A machine could not be started.
    #[error("cannot start the init process of {machine}")]
    Start {
        /// The machine's name.
        machine: String,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A machine's init does not respond.
    #[error("{machine} does not respond at {}; see {}", socket.display(), log.display())]
    NoResponse {
        /// The machine's name.
        machine: String,
        /// The control socket.
        socket: PathBuf,
        /// The log of init.
        log: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// A machine's init rejected a command.
    #[error("{machine} rejected `{request}`: {answer}")]
    Rejected {
        /// The machine's name.
        machine: String,
        /// The command.
        request: String,
        /// The error message from init.
        answer: String,
    },
    /// A process could not be identified.
    #[error(transparent)]
    Identity(#[from] base_process::IdentityError),
    /// A wait timed out.
    #[error("waited {timeout:?} for {what}; last seen: {last_seen}; logs are in {}", logs.display())]
    Timeout {
        /// The awaited condition.
        what: String,
        /// The timeout.
        timeout: Duration,
        /// The last result of the check.
        last_seen: String,
        /// The directory with the relevant logs.
        logs: PathBuf,
    },
    /// A request to the cluster's API failed.
    #[error("cannot {what} in the management cluster")]
    Api {
        /// The operation, as a verb phrase.
        what: String,
        /// The cause.
        #[source]
        source: Box<kube::Error>,
    },
}

impl ClusterError {
    pub(crate) fn path(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::Path { what, path, source }
    }
}
