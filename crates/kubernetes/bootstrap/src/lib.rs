//! Manages what a hosted cluster needs and Kubernetes does not create: RBAC objects for the
//! components, and the endpoints of the `kubernetes` Service. Also re-encrypts Secrets after a key
//! rotation.
//!
//! For nodes, it adds kubeadm's objects, the add-ons and serving certificates, applies the operator's
//! manifests, and keeps Nodes ready while they cannot reach the API.

mod addons;
mod api_services;
mod bounded;
mod checks;
mod client_bindings;
mod control_plane;
mod endpoints;
mod events;
#[cfg(test)]
mod fake_api_server;
mod flow_control;
mod hibernation;
mod node_inputs;
mod nodes;
mod rbac;
mod reconcile;
mod reencryption;
mod retired_authority;
mod service;

pub use service::ClusterBootstrap;
