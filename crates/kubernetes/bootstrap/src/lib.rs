//! Manages what a hosted cluster needs and Kubernetes does not create: RBAC objects for the
//! components, and the endpoints of the `kubernetes` Service. Also re-encrypts Secrets after a key
//! rotation.
//!
//! [`NodeSupport`] adds what nodes need: kubeadm's objects, the add-ons and serving certificates.

mod addons;
mod advertised;
mod desired;
mod drift;
mod encrypted_resources;
mod endpoint_source;
mod endpoints;
#[cfg(test)]
mod fake_api_server;
mod hibernation;
mod kubeadm;
mod node;
mod node_monitor;
mod node_objects;
mod node_settings;
mod node_support;
mod reconcile;
mod reconcile_loop;
mod reencryption;
mod roles;
mod serving_policy;
mod signing_request;
mod subset;

pub use advertised::{Advertised, HostPort, HostPortError};
pub use desired::{Desired, HostedObjects, Resource};
pub use endpoint_source::{EndpointService, EndpointSource};
pub use endpoints::{ApiServerAddress, ApiServerAddressError};
pub use hibernation::while_awake;
pub use node_objects::Network;
pub use node_settings::{NodeSettings, NodeSettingsError};
pub use node_support::{NodeSupport, VersionSource};
pub use reconcile::{Outcome, ReconcileError, Reconciler};
pub use reconcile_loop::reconcile_forever;
pub use reencryption::Reencryptor;
