//! The health, status and metrics endpoints of every supervisor and service.
//!
//! Tasks record their status in a [`StatusRegistry`]. A [`HealthServer`] serves it over plain HTTP,
//! and a [`HealthClient`] reads the status of other instances.

mod client;
mod document;
mod metrics;
#[cfg(test)]
mod reference_docs;
mod registry;
mod routes;
mod server;

pub use client::{HealthClient, HealthClientError};
pub use document::{
    AGENTS_DETAIL, ALARM_DETAIL, AuthorityInUse, BackupStatus, CertificateStatus, DRAINING_DETAIL,
    HIBERNATION_DETAIL, IDLE, LAST_CRASH_DETAIL, RESTART_DETAIL, ReloadBehavior, RotationStatus, SLOW_DETAIL,
    State, StatusDocument, VERSION_DETAIL, WAKE_PORT_DETAIL,
};
pub use registry::{MAX_READINESS_AGE, StatusRegistry};
pub use server::{BindError, HealthServer};
