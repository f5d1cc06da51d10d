//! Checks that a supervisor runs against upstream components.
//!
//! - [`preflight`]: before the child starts.
//! - [`health`] and [`memory`]: while the child runs.
//! - [`api_servers`]: against the API servers that the child depends on.

pub mod api_servers;
pub mod body;
pub mod health;
pub mod memory;
pub mod preflight;
pub(crate) mod skew;
