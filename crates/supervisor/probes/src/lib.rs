//! Preflight checks and health probes for upstream components.

pub mod api_servers;
pub mod health;
pub mod preflight;
