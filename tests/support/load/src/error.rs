//! Errors that prevent a run from producing a report.

use std::time::Duration;

use crate::traffic::{Failure, Server, ServerError};

/// An error that prevents a run from producing a report.
#[derive(Debug, thiserror::Error)]
pub enum DisruptionError {
    /// The kubeconfig or a server address is invalid.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// A setup or verification request did not succeed before the timeout.
    #[error("cannot {what} at {server}: {kind}: {message}")]
    Check {
        /// The operation that failed.
        what: &'static str,
        /// The first server address.
        server: String,
        /// The kind of failure.
        kind: String,
        /// The error message.
        message: String,
    },
    /// Some watches were not established before the timeout.
    #[error("only {begun} of {wanted} watches at {server} started within {time_limit:?}: {last}")]
    Watches {
        /// The number of established watches.
        begun: usize,
        /// The number of configured watches.
        wanted: usize,
        /// The first server address.
        server: String,
        /// The timeout.
        time_limit: Duration,
        /// The last failure.
        last: String,
    },
    /// A task of the load generator panicked.
    #[error("a task of the load generator panicked")]
    Task(#[source] tokio::task::JoinError),
}

impl DisruptionError {
    pub(crate) fn check(what: &'static str, server: &Server, failure: &Failure) -> Self {
        Self::Check {
            what,
            server: server.addresses()[0].clone(),
            kind: failure.kind.clone(),
            message: failure.message.clone(),
        }
    }
}
