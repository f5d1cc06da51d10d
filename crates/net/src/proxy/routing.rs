//! The inputs and the result of a proxy's decision. No I/O.

use std::fmt;
use std::net::SocketAddr;

/// The result of probing a backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackendState {
    /// The backend is serving.
    Serving,
    /// The backend is serving, and has reported that it is slow.
    Slow,
    /// The backend is serving, and the other backends only forward requests to it.
    Leader,
    /// The backend responds, but is not serving for the given reason.
    NotServing(String),
    /// The backend does not respond. Contains the error.
    Unresponsive(String),
}

impl BackendState {
    pub(crate) fn serves(&self) -> bool {
        matches!(self, Self::Serving | Self::Slow | Self::Leader)
    }
}

/// Completes a sentence that begins with the backend's address.
impl fmt::Display for BackendState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Serving => formatter.write_str("is serving"),
            Self::Slow => formatter.write_str("is serving slowly"),
            Self::Leader => formatter.write_str("is the leader"),
            Self::NotServing(why) => write!(formatter, "is not serving: {why}"),
            Self::Unresponsive(why) => write!(formatter, "is unresponsive: {why}"),
        }
    }
}

/// Where new connections go, and which open connections are closed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Routing {
    /// All backends.
    pub known: Vec<SocketAddr>,
    /// The backends that new connections may use.
    pub usable: Vec<SocketAddr>,
    /// The usable backend that new calls should prefer.
    pub preference: Preference,
    /// The backends whose open connections are closed.
    pub lost: Vec<SocketAddr>,
    /// Whether the usable backends are known to be serving, rather than a last resort. This may be
    /// the only field that changes when the first backend starts serving, and waiters depend on it.
    pub serving: bool,
    /// Whether requests may be waiting for a backend: one that is in use fails, or its probe is late.
    pub stalled: bool,
}

/// The preferred backend for a new call to etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Preference {
    /// All usable backends are equal.
    #[default]
    Any,
    /// The current leader.
    Leader(SocketAddr),
    /// Wait for the next leader. Followers might forward requests to the leader that is gone.
    NextLeader,
}
