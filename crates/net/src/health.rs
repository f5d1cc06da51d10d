//! The health, status and metrics endpoints of every supervisor and service.
//!
//! Tasks record their status in a [`StatusRegistry`]. A [`HealthServer`] serves it over plain HTTP,
//! and a [`HealthClient`] reads the status of other instances.

mod client;
mod derived;
mod document;
mod metrics;
mod outcome;
mod problem;
#[cfg(test)]
mod reference_docs;
mod registry;
mod routes;
mod server;
mod tracker;
mod validity;

pub use client::{HealthClient, HealthClientError};
pub use document::{
    ALARM_DETAIL, AuthorityInUse, BackupStatus, CertificateStatus, HIBERNATION_DETAIL, KeySet,
    LAST_CRASH_DETAIL, LAST_RESTART_DETAIL, NodeCount, NodeOutage, NodesOnOldAuthority, OutOfMemory,
    RESTART_DETAIL, ReloadBehavior, RenewalDependency, RotationPhase, RotationStatus, Signals, State,
    StatusDocument, describe_restart,
};
pub use outcome::ProbeOutcome;
pub use problem::{Effect, OnWait, Problem, Reason};
pub use registry::{READY, SLOW_INTERVAL, StatusRegistry};
pub use server::{BindError, HealthServer};
pub use validity::ValidityError;
