//! The supervisors of the Kubernetes components. Each binary uses one of these modules:
//!
//! - [`apiserver`]: the supervisor of kube-apiserver.
//! - [`controllers`]: the supervisor of the controller managers and the scheduler.
//! - [`konnectivity`]: the supervisor of the konnectivity server.

pub mod apiserver;
pub mod controllers;
pub mod konnectivity;

#[cfg(test)]
mod faults;
mod memory;
mod rejection;
