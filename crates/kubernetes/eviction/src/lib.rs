//! Evicts API server and konnectivity Pods from a dead node of the management cluster
//! (`docs/design/management-cluster.md#dead-nodes`).
//!
//! An eviction removes a Pod from all of its Services at once. Kubernetes alone needs about 50 s.
//! [`StrandedPods`] replaces the etcd Pods that a wrong template keeps from starting.

mod denial;
mod monitor;
mod observe;
mod planner;
mod stranded;

pub use monitor::Monitor;
pub use stranded::StrandedPods;
