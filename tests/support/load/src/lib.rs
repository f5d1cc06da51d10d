//! Generates load on an API server and checks what the clients observe.
//!
//! The report counts every failed request. It also lists lost writes, stale reads, missed or
//! duplicate watch events, and concurrent leaders. Clients retry only when the protocol asks them
//! to, and those retries are counted separately.

pub mod model;

mod disruption;
mod error;
mod report;
mod settings;
mod traffic;

pub use disruption::Disruption;
pub use error::DisruptionError;
pub use model::WorkSummary;
pub use report::{LoadSummary, Mark, Report};
pub use settings::{Mix, Settings};
pub use traffic::{SHUTTING_DOWN, ServerError};
