//! Version skew rules: whether a version may start, given the versions that ran before and the
//! versions that are serving now. No I/O.

mod api_server;
mod controller;
mod default_version;
mod etcd;
#[cfg(test)]
mod property_tests;

pub use api_server::{api_server, declared_version, version_to_record};
pub use controller::controller;
pub use default_version::default_version;
pub use etcd::etcd_member;

/// The name and version of a serving API server.
pub type Serving = (String, crate::Release);

/// Whether a binary may start. The texts are status messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SkewCheck {
    /// The binary may start.
    Allowed,
    /// The binary has to wait for an upgrade that is in progress.
    Wait(String),
    /// The operator has to act, as the text says. The result can still change with the other
    /// versions.
    Rejected(String),
}

impl SkewCheck {
    /// Returns this result, or `next` if this one allows the start.
    #[must_use]
    pub fn and(self, next: Self) -> Self {
        if self == Self::Allowed { next } else { self }
    }
}
