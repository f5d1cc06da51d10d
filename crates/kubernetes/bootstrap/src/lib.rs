//! Manages what a hosted cluster needs and Kubernetes does not create: RBAC objects for the
//! components, and the endpoints of the `kubernetes` Service. Also re-encrypts Secrets after a key
//! rotation.

mod desired;
mod endpoint_source;
mod endpoints;
#[cfg(test)]
mod fake_api_server;
mod reconcile;
mod reconcile_loop;
mod reencryption;
mod roles;
mod subset;

pub use desired::{Desired, HostedObjects, Resource};
pub use endpoint_source::{EndpointService, EndpointSource};
pub use endpoints::{ApiServerAddress, ApiServerAddressError};
pub use reconcile::{Outcome, ReconcileError, Reconciler};
pub use reconcile_loop::reconcile_forever;
pub use reencryption::Reencryptor;
