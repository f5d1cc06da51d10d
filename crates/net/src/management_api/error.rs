//! Errors from the management cluster's API.

use std::path::PathBuf;

use crate::failure::Failure;
use crate::tls::TlsError;

/// The action of an eviction.
pub(crate) const EVICT: &str = "evict";

/// A request to the management cluster could not be sent, or was rejected.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum ManagementError {
    /// Neither the flag nor the environment names an API server.
    #[error("cannot find the management cluster's API server outside a Pod; set management.url")]
    NoServer,
    /// The credentials directory is incomplete.
    #[error(
        "cannot read the Pod's namespace from {}; mount a projected volume with token, ca.crt and \
         namespace there, or set management.credentialsDirectory",
        path.display()
    )]
    Namespace {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The client cannot be created.
    #[error(transparent)]
    Client(#[from] TlsError),
    /// The request failed.
    #[error("cannot {action} {object}")]
    Call {
        /// The verb, such as "read", "create" or "replace".
        action: &'static str,
        /// The object's kind, namespace and name.
        object: String,
        #[source]
        source: Box<kube::Error>,
    },
    /// The API server did not respond in time.
    #[error("cannot {action} {object}: no answer within {limit:?}")]
    Timeout {
        /// The verb, such as "read", "create" or "replace".
        action: &'static str,
        /// The object's kind, namespace and name.
        object: String,
        limit: std::time::Duration,
    },
    /// The request was not sent, because the previous ones failed.
    #[error("cannot {action} {object}")]
    BackingOff {
        /// The verb, such as "read", "create" or "replace".
        action: &'static str,
        /// The object's kind, namespace and name.
        object: String,
        /// The last failure.
        #[source]
        source: Box<Failure>,
    },
}

impl ManagementError {
    /// Returns whether an RBAC permission is missing (403).
    pub fn is_forbidden(&self) -> bool {
        self.code() == Some(403)
    }

    /// Returns whether authorization, admission or validation has turned the request down (400, 403 or 422).
    pub fn is_rejection(&self) -> bool {
        matches!(self.code(), Some(400 | 403 | 422))
    }

    /// Returns whether another client has changed or created the object (409).
    pub fn is_conflict(&self) -> bool {
        self.code() == Some(409)
    }

    /// Returns whether the token is invalid (401), as after deletion of its ServiceAccount or Pod.
    pub fn is_unauthorized(&self) -> bool {
        self.code() == Some(401)
    }

    /// Returns whether the object does not exist (404).
    pub fn is_not_found(&self) -> bool {
        self.code() == Some(404)
    }

    /// Returns whether the request can be retried later (429), as with an exhausted disruption
    /// budget.
    pub(crate) fn is_too_many_requests(&self) -> bool {
        self.code() == Some(429)
    }

    /// Returns a short text for status reports: the API server's message, or the connection error.
    pub fn summary(&self) -> String {
        match self {
            Self::Call { source, .. } => match source.as_ref() {
                kube::Error::Api(status) => describe_status(status),
                // kube's message only repeats its cause.
                kube::Error::Service(cause) => base_telemetry::error_chain(cause.as_ref()),
                other => base_telemetry::error_chain(other),
            },
            Self::BackingOff { source, .. } => source.to_string(),
            other => base_telemetry::error_chain(other),
        }
    }

    /// Returns the failure whose message is the [summary](Self::summary).
    pub fn failure(&self) -> Failure {
        Failure::caused_by(self, self.summary())
    }

    /// Returns whether the API server is unreachable or overloaded.
    pub(crate) fn is_outage(&self) -> bool {
        match self {
            // A rejected eviction is never an outage: a disruption budget also responds with 429.
            Self::Call { action: EVICT, .. } if self.code().is_some() => false,
            _ => self.code().is_none_or(|code| code == 429 || code >= 500),
        }
    }

    /// Returns the HTTP status of the rejection, or `None` if the API server has not responded with
    /// one.
    fn code(&self) -> Option<u16> {
        let Self::Call { source, .. } = self else { return None };
        let kube::Error::Api(status) = source.as_ref() else { return None };
        Some(status.code)
    }
}

/// Returns the code and the message, followed by the causes that the message does not include.
fn describe_status(status: &kube::core::Status) -> String {
    let mut text = format!("{} {}", status.code, status.message);
    for cause in status.details.iter().flat_map(|details| &details.causes) {
        if !status.message.contains(&cause.message) {
            text.push(' ');
            text.push_str(&cause.message);
        }
    }
    text
}
