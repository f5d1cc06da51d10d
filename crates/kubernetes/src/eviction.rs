//! Evicts API server and konnectivity Pods from a dead node of the management cluster (ADR 56).
//!
//! An eviction removes a Pod from all of its Services at once. Kubernetes alone needs about 50 s.

mod monitor;
mod observe;
mod planner;

pub use monitor::Monitor;
