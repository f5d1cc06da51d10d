//! Manages what a hosted cluster needs and Kubernetes does not create: RBAC objects for the
//! components, and the endpoints of the `kubernetes` Service. Also re-encrypts Secrets after a key
//! rotation.
//!
//! For nodes, it adds kubeadm's objects, the add-ons and serving certificates.

mod addons;
mod control_plane;
mod endpoints;
#[cfg(test)]
mod fake_api_server;
mod hibernation;
mod node_inputs;
mod nodes;
mod rbac;
mod reconcile;
mod reencryption;
mod service;

pub use service::ClusterBootstrap;
