//! The certificate-authority server, which is the only holder of the CA keys.
//!
//! It creates and rotates the CAs and shared keys, signs certificates for authenticated callers and
//! publishes trust bundles. The only CA key that it serves is the cluster-signing set, which
//! kube-controller-manager needs. Start with [`serve`].

mod backup;
mod csr;
mod directory_store;
mod generate;
mod import;
mod in_cluster;
pub mod inspect;
mod issuer;
mod key_set_id;
mod keys;
mod lifetimes;
mod rotation;
mod server;
mod service;
mod serving_certificate;
mod signer;
mod token_key;
mod trust_version;

pub use directory_store::{PublishError, StateError, publish_bundles};
pub use generate::GenerateError;
pub use import::{BundlePair, ImportError, ImportedKeys, PROVIDED_FILES, ServedNames};
pub use in_cluster::{AddressError, ExternalAddress, KeySource, ReleaseSettings};
pub use keys::{AuthorityKeys, Origin};
pub use lifetimes::{DurationError, LifetimeError, Lifetimes, whole_seconds};
pub use pki_authn::TokenVerification;
pub use rotation::{InvalidInstance, PlannedInstance, RotationSettings};
pub use server::{Directories, Environment, ServeError, ServerSettings, serve, serve_on};
pub use service::SigningService;
pub use signer::{IssueError, Signer};
