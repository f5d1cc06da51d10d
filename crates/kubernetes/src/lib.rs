//! Supervision of the Kubernetes components, and the objects that a hosted cluster needs.

pub mod apiserver;
pub mod bootstrap;
pub mod controllers;
pub mod eviction;
pub mod konnectivity;
