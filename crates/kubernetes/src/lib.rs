//! Supervision of the Kubernetes components, and the objects that a hosted cluster needs.
//!
//! - [`apiserver`]: the supervisor of kube-apiserver.
//! - [`controllers`]: the supervisor of the controller managers and the scheduler.
//! - [`konnectivity`]: the supervisor of the konnectivity server.
//! - [`bootstrap`]: the cluster-bootstrap service.
//! - [`eviction`]: eviction of Pods from a dead node, which the certificate authority runs.
//!
//! Each binary uses one of these modules.

pub mod apiserver;
pub mod bootstrap;
pub mod controllers;
pub mod eviction;
pub mod konnectivity;

#[cfg(test)]
mod faults;
mod memory;
